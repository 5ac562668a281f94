/** Follows "Upgrade Conclave" on one host, on PostgreSQL and with replicas, to a release that changes the queue. */

// @slow @node-only @long

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { command, POLL_MS, PROJECT, Running } from "./cluster.ts";
import { NEXT_VERSION, NextRelease, PRESENT_VERSION } from "./next-release.ts";
import { Program } from "./program.ts";
import type { Settings } from "./programs/upgraded-program.ts";

const test = suite("end-to-end: deployed releases");
const getPostgres = sharedPostgres(test);

const CONCLAVE = "src/tools/cli/main.ts";
const LONG = { timeoutMs: 400_000 };

/** Returns the settings of the process with a number, for the data with a name. */
type GetSettings = (folder: string, data: string, number: number) => Settings;

class Application {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-releases-"));
  readonly next = new NextRelease(this.folder);
  /** By their numbers, the oldest first. */
  readonly running = new Map<number, Program>();
  readonly #getSettings: GetSettings;
  readonly #launched: Program[] = [];
  #mails = 0;

  constructor(getSettings: GetSettings) {
    this.#getSettings = getSettings;
    afterTest(() => {
      for (const program of this.#launched) void program.kill("SIGKILL");
      rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 });
    });
  }

  get oldest(): Program {
    return [...this.running.values()][0] as Program;
  }

  launch(release: string, number = this.#launched.length, restore?: string): Program {
    const settings = { ...this.#getSettings(this.folder, restore ? "restored" : "data", number), restore };
    const file = path.join(release, "test/end-to-end/programs/upgraded-program.ts");
    const program = new Program(`process ${number}`, file, settings);
    this.#launched.push(program);
    return program;
  }

  async start(release: string, number = this.#launched.length): Promise<number> {
    const program = this.launch(release, number);
    this.running.set(number, program);
    await program.event("started");
    return number;
  }

  async stop(number: number): Promise<void> {
    const program = this.running.get(number) as Program;
    this.running.delete(number);
    await program.call("close");
    await program.kill("SIGKILL");
  }

  /** Replaces one process after the other, and checks the old rule while the releases overlap. */
  async deploy(release: string): Promise<void> {
    for (const number of [...this.running.keys()]) {
      await this.start(release);
      await this.stop(number);
      await this.check(PRESENT_VERSION);
    }
  }

  async killAll(): Promise<void> {
    await Promise.all([...this.running.values()].map((program) => program.kill("SIGKILL")));
  }

  async restartAll(release: string): Promise<void> {
    await Promise.all([...this.running.keys()].map((number) => this.start(release, number)));
  }

  /** Checks in each process that all mails are still completed, and that jobs follow the rule of this version. */
  async check(version: number): Promise<void> {
    for (const program of this.running.values()) {
      assert.is(await program.call("countMails"), this.#mails++);
      await program.call("getVersions"); // A request for the status lets the leader look for an activation.
      assert.is(await program.call("work"), version === NEXT_VERSION ? 4 : 5);
    }
  }

  async untilActivated(): Promise<void> {
    while (!(await this.oldest.call<number[]>("getVersions")).includes(NEXT_VERSION)) await sleep(POLL_MS);
  }
}

async function checkRejected(program: Running): Promise<void> {
  await program.exited;
  assert.match(program.errors, /^DATA_TOO_NEW .*Install the newer release again/m);
}

async function upgrade(count: number, getSettings: GetSettings): Promise<void> {
  const app = new Application(getSettings);
  const { next } = app;
  const backup = path.join(app.folder, "backup");
  await Promise.all(Array.from({ length: count }, () => app.start(PROJECT)));
  await app.check(PRESENT_VERSION);
  await app.oldest.call("backUp", backup);
  await app.check(PRESENT_VERSION);

  // The next release replays the log of a crash by the old rule. Then the team rolls back, and deploys it again.
  await app.killAll();
  await app.restartAll(next.root);
  await app.check(PRESENT_VERSION);
  await app.deploy(PROJECT);
  await app.deploy(next.root);

  // One old process keeps the version, although a new process leads.
  const straggler = await app.start(PROJECT);
  next.hasDelayPassed = true;
  await app.check(PRESENT_VERSION);
  await app.stop(straggler);
  await app.untilActivated();
  await app.check(NEXT_VERSION);

  // A late rollback fails at its first process, with and without new processes, and leaves the data as it is.
  await checkRejected(app.launch(PROJECT));
  await app.check(NEXT_VERSION);
  await app.killAll();
  await checkRejected(app.launch(PROJECT, [...app.running.keys()][0]));
  await app.restartAll(next.root);
  await app.check(NEXT_VERSION);

  // The remedy of that error works, and `inspect` tells which backup it needs.
  await app.oldest.call("backUp", `${backup}-late`);
  await checkRejected(new Running(...command(path.join(PROJECT, CONCLAVE), "inspect", `${backup}-late`)));
  await app.killAll();
  const restored = app.launch(PROJECT, 0, backup);
  await restored.event("started");
  assert.is(await restored.call("countMails"), count);
}

const onOneHost: GetSettings = (folder, data) => ({ oneHost: true, dataDir: path.join(folder, data) });

test.slow(
  "on one host, an upgrade keeps all jobs, and can be rolled back until it is activated",
  () => upgrade(1, onOneHost),
  LONG,
);

test.full(
  "on PostgreSQL, an upgrade keeps all jobs, and can be rolled back until it is activated",
  async () => {
    const { url } = await getPostgres();
    await upgrade(2, (_, schema) => ({ database: url, schema }));
  },
  LONG,
);

test.full(
  "with replicas, an upgrade keeps all jobs, and can be rolled back until it is activated",
  async () => {
    const discover = (await freePorts(14)).map((port) => `127.0.0.1:${port}`);
    await upgrade(3, (folder, data, number) => {
      const dataDir = path.join(folder, `${data}-${number}`);
      return { discover, url: `ws://${discover[number]}`, dataDir, isFounder: number === 0 };
    });
  },
  LONG,
);

test.slow(
  "a command of the next release does not activate its version while the program is down",
  async () => {
    const app = new Application(onOneHost);
    await app.stop(await app.start(PROJECT));
    app.next.hasDelayPassed = true;
    const conclave = path.join(app.next.root, CONCLAVE);
    const put = new Running(
      ...command(conclave, "client", "--data-dir", path.join(app.folder, "data"), "put", "a", "1"),
    );
    assert.is((await put.exited).code, 0, put.errors);
    await app.start(PROJECT);
    await app.check(PRESENT_VERSION);
  },
  LONG,
);

test.run();
