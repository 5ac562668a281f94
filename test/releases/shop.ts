/** Runs the program in `shop` as the processes of a deployment, each with the package of some release. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import type { NodeStatus } from "../../src/transport/protocol/node.ts";
import { command, POLL_MS, Running } from "../end-to-end/cluster.ts";
import { Program } from "../end-to-end/program.ts";
import { afterTest } from "../support/suite.ts";
import { projectOf } from "./packages.ts";

/** The names under which `fill` stores data: before the backup and its snapshot, and after them. */
export const NAMES = ["early", "late"] as const;
/** All delays of the shop have passed after this time. */
const FINISH_MS = 20 * 86_400_000;

export interface Deployment {
  /** The number of processes that have to run. */
  readonly size: number;
  /** Returns the options of `join` for a process. Each value of `data` names other storage. */
  settingsOf(folder: string, data: string, number: number): object;
}

export const ONE_HOST: Deployment = {
  size: 1,
  settingsOf: (folder, data) => ({ oneHost: true, dataDir: path.join(folder, data) }),
};

export async function threeNodes(): Promise<Deployment> {
  const peers = Object.fromEntries((await freePorts(3)).map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
  return { size: 3, settingsOf: (folder, data, i) => ({ id: `n${i}`, peers, dataDir: path.join(folder, data) }) };
}

export const inPostgres = (database: string): Deployment => ({
  size: 1,
  settingsOf: (folder, data) => ({ database, schema: `${data}_${folder.slice(-6).toLowerCase()}` }),
});

export class Shop {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-shop-"));
  readonly backup = path.join(this.folder, "shop.backup");
  readonly deployment: Deployment;
  /** The running processes, by their numbers. */
  readonly running = new Map<number, Program>();
  /** The name of the storage, and the backup from which it starts. */
  source: { readonly data: string; readonly restore?: string } = { data: "data" };
  readonly #launched: Program[] = [];
  #laterMs = 0;

  constructor(deployment: Deployment) {
    this.deployment = deployment;
    afterTest(() => {
      for (const program of this.#launched) void program.kill("SIGKILL");
      rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 });
    });
  }

  /** Calls a function of the oldest process. */
  call<T = unknown>(name: string, args?: unknown): Promise<T> {
    return ([...this.running.values()][0] as Program).call(name, args);
  }

  /** @param commit undefined for the current package */
  async launch(commit: string | undefined, number = 0): Promise<Program> {
    const project = await projectOf(commit);
    const { data, restore } = this.source;
    // The thread of a node would have the real clock, because it gets no `--import`.
    const thread = this.#laterMs === 0 ? undefined : false;
    const settings = { ...this.deployment.settingsOf(this.folder, data, number), restore, thread };
    const clock = `--import=${pathToFileURL(path.join(project, "later-clock.mjs"))}`;
    const env = { NODE_OPTIONS: clock, LATER_MS: `${this.#laterMs}` };
    const program = new Program(`process ${number}`, path.join(project, "main.mjs"), settings, env);
    this.#launched.push(program);
    return program;
  }

  async start(commit: string | undefined, number: number): Promise<Program> {
    const program = await this.launch(commit, number);
    this.running.set(number, program);
    await program.event("started");
    return program;
  }

  async startAll(commit?: string): Promise<void> {
    await Promise.all(Array.from({ length: this.deployment.size }, (_, number) => this.start(commit, number)));
  }

  async stop(number: number, how: "close" | "kill"): Promise<void> {
    const program = this.running.get(number) as Program;
    this.running.delete(number);
    if (how === "close") await program.call("close");
    await program.kill("SIGKILL");
  }

  async stopAll(how: "close" | "kill"): Promise<void> {
    await Promise.all([...this.running.keys()].map((number) => this.stop(number, how)));
  }

  /** Stores the data of `NAMES`, with the backup in between. Returns their descriptions. */
  async fill(options: { readonly holdsWork: boolean; readonly isUnreleased?: boolean }): Promise<unknown[]> {
    await this.call("store", { name: NAMES[0], ...options });
    await this.call("backUp", this.backup);
    await this.call("store", { name: NAMES[1], ...options });
    return Promise.all(NAMES.map((name) => this.call("describe", name)));
  }

  /** Checks the data against its descriptions. A later release may describe more fields. */
  async check(descriptions: readonly unknown[]): Promise<void> {
    for (const [i, expected] of descriptions.entries()) {
      assert.equal(withFieldsOf(expected, await this.call("describe", NAMES[i])), expected);
    }
  }

  async untilAll(isReached: (status: NodeStatus) => boolean): Promise<void> {
    while (!(await this.call<NodeStatus[]>("status")).every(isReached)) await sleep(POLL_MS);
  }

  /**
   * Checks the data in the running processes of the current package, and again after the newest version is activated.
   * Then lets the delays pass, and finishes all work.
   */
  async activateAndFinish(descriptions: readonly unknown[], { isRestored = false } = {}): Promise<void> {
    const isActivated = ({ clusterVersion }: NodeStatus): boolean => clusterVersion === CLUSTER_VERSIONS.highest;
    await this.check(descriptions);
    await this.untilAll((status) => isActivated(status) || typeof status.activationAt === "number");
    this.source = { data: this.source.data };
    await this.#restartAfter(DEFAULT_LIMITS.activationDelayMs);
    await this.untilAll(isActivated);
    await this.#restartAfter(0);
    await this.check(descriptions);
    await this.#restartAfter(FINISH_MS);
    await Promise.all(descriptions.map((_, i) => this.call("finish", { name: NAMES[i], isRestored })));
  }

  async #restartAfter(ms: number): Promise<void> {
    await this.stopAll("close");
    this.#laterMs += ms;
    await this.startAll();
  }
}

/** Runs the command `conclave` of a commit, or of the current package, to its end. */
export async function runConclave(commit: string | undefined, ...args: readonly string[]): Promise<Running> {
  const running = new Running(...command(path.join(await projectOf(commit), "node_modules/.bin/conclave"), ...args));
  await running.exited;
  return running;
}

/** Returns a value without the fields that `expected` lacks. */
function withFieldsOf(expected: unknown, value: unknown): unknown {
  if (Array.isArray(value) && Array.isArray(expected)) return value.map((one, i) => withFieldsOf(expected[i], one));
  if (!isObject(value) || !isObject(expected)) return value;
  return Object.fromEntries(Object.keys(expected).map((key) => [key, withFieldsOf(expected[key], value[key])]));
}

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
