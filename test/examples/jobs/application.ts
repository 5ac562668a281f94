/** The web and worker processes of scripts/examples/jobs, in two versions. */

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { command, POLL_MS, PROJECT, Running } from "../../end-to-end/cluster.ts";

export const EXAMPLE = path.join(PROJECT, "scripts", "examples", "jobs");
/** Version 2 adds this kind of job, whose result has the pages in reverse order. */
export const NEW_KIND = "reversed";

export type Version = 1 | 2;

export interface Instance {
  readonly name: string;
  readonly role: "web" | "worker";
  readonly version: Version;
  readonly port: number;
  readonly running: Running;
}

export const originOf = ({ port }: Instance): string => `http://127.0.0.1:${port}`;

function replace(source: string, pattern: RegExp, replacement: string): string {
  assert.match(source, pattern);
  return source.replace(pattern, replacement);
}

/** Copies the example. Apart from the paths of imports, only tasks.mjs differs. */
function writeRelease(folder: string, version: Version, renderPage: string): void {
  mkdirSync(folder);
  for (const file of readdirSync(EXAMPLE)) {
    let source = readFileSync(path.join(EXAMPLE, file), "utf8")
      .replace('"../../../src/', `"${pathToFileURL(PROJECT)}/src/`)
      .replace('"fastify"', `"${import.meta.resolve("fastify")}"`);
    if (file === "tasks.mjs") {
      source = replace(source, /(?<=const renderPage = ).*/, `${renderPage};`);
      if (version === 2) source += `tasks.${NEW_KIND} = async (job) => (await tasks.report(job)).reverse();\n`;
    }
    writeFileSync(path.join(folder, file), source);
  }
}

export class Application {
  /** The processes that are ready, and that the test has not ended. */
  readonly instances = new Set<Instance>();
  /** Rejects when a process ends by itself, or fails to stop. */
  readonly crashed: Promise<never>;
  readonly #started: Instance[] = [];
  readonly #folder: string;
  readonly #env: Readonly<Record<string, string>>;
  #onCrash = (_error: Error): void => {};

  constructor(folder: string, env: Readonly<Record<string, string>>, renderPage: string) {
    this.#folder = folder;
    this.#env = env;
    this.crashed = new Promise((_, reject) => {
      this.#onCrash = reject;
    });
    writeFileSync(path.join(folder, "package.json"), "{}"); // Without it, Deno does not look into node_modules.
    for (const version of [1, 2] as const) writeRelease(path.join(folder, `v${version}`), version, renderPage);
  }

  /** Everything that the processes have written to stderr. */
  get errors(): string {
    return this.#started.map(({ name, running }) => running.errors && `${name}: ${running.errors}`).join("");
  }

  all(role: Instance["role"]): Instance[] {
    return [...this.instances].filter((instance) => instance.role === role);
  }

  /** Resolves when the process is ready. */
  async start(role: Instance["role"], version: Version, givenPort?: number): Promise<Instance> {
    const [port = 0] = role === "web" && givenPort === undefined ? await freePorts(1) : [givenPort];
    const name = `${role}-${this.#started.length + 1}-v${version}`;
    const env = { ...this.#env, NAME: name, PORT: String(port) };
    const running = new Running(...command(path.join(`v${version}`, "main.mjs"), role), env, this.#folder);
    const instance = { name, role, version, port, running };
    this.#started.push(instance);
    await running.text(/http:|waiting for jobs/);
    this.instances.add(instance);
    void running.exited.then(() => this.instances.has(instance) && this.#onCrash(new Error(`${name} has ended`)));
    return instance;
  }

  async kill(instance: Instance): Promise<void> {
    this.instances.delete(instance);
    await instance.running.kill("SIGKILL");
  }

  /** Sends SIGTERM, and expects a clean end. */
  async stop(instance: Instance): Promise<void> {
    this.instances.delete(instance);
    await instance.running.kill("SIGTERM");
    assert.equal(await instance.running.exited, { code: 0, signal: null }, instance.name);
  }

  /** Starts a web process on the port of another one, as soon as that no longer listens. */
  async replaceWeb(web: Instance, version: Version): Promise<void> {
    this.stop(web).catch(this.#onCrash);
    await web.running.text(/stopping/);
    const isListening = (): Promise<boolean> => fetch(originOf(web), { method: "HEAD" }).then(Boolean, () => false);
    while (await isListening()) await sleep(POLL_MS);
    await this.start("web", version, web.port);
  }

  /** Stops all processes, and waits also for those that are stopping already. */
  async stopAll(): Promise<void> {
    await Promise.all([...this.instances].map((instance) => this.stop(instance)));
    await Promise.all(this.#started.map(({ running }) => running.exited));
  }

  async close(): Promise<void> {
    await Promise.all(this.#started.map((instance) => this.kill(instance)));
  }
}
