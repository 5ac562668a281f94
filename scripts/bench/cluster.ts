/** The cluster that the benchmark measures: real processes, with their data in a temporary folder. */

import { mkdirSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import type { LogEntry } from "../../src/tools/cli/output/log.ts";
import { Supervisor } from "../../src/tools/cli/processes/supervisor.ts";
import { failed, interrupted } from "./failure.ts";
import { freePorts } from "./ports.ts";

export interface BenchClusterOptions {
  readonly nodes: number;
  /** The folder for configuration and data, which is created, and removed at the end. */
  readonly folder: string;
  /** Called if a process ends unexpectedly. */
  readonly onFailure: (error: Error) => void;
}

/** The name of the directory's process. */
export const DIRECTORY = "directory";

export class BenchCluster {
  /** The file with the configuration. */
  readonly config: string;
  readonly ids: readonly string[];
  readonly #options: BenchClusterOptions;
  readonly #supervisor: Supervisor;
  #lastError = "";
  #isStopped = false;

  constructor(options: BenchClusterOptions) {
    this.#options = options;
    this.config = path.join(options.folder, "cluster.config.json");
    this.ids = Array.from({ length: options.nodes }, (_, i) => `n${i + 1}`);
    this.#supervisor = new Supervisor((entry) => this.#onLog(entry));
  }

  /** @throws ConclaveError; Error after `stop` */
  async start(): Promise<void> {
    const { folder, nodes } = this.#options;
    const [directory, ...urls] = (await freePorts(nodes + 1)).map((port) => `ws://127.0.0.1:${port}`);
    this.#assertNotStopped();
    const members = this.ids.map((id, i) => ({ id, url: urls[i] }));
    mkdirSync(folder, { recursive: true });
    const timing = { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 }; // The nodes have processes of their own.
    const config = { cluster: "bench", directories: [{ url: directory }], nodes: members, ...timing };
    writeFileSync(this.config, JSON.stringify(config));
    const common = ["--config", this.config];
    const data = ["--data-dir", path.join(folder, "data")];
    await Promise.all([
      this.#supervisor.start(DIRECTORY, "directory", common),
      ...this.ids.map((id) => this.#supervisor.start(id, "node", [...common, ...data, "--id", id])),
    ]);
  }

  /** Null while the process does not run. */
  pid(name: string): number | null {
    return this.#supervisor.pid(name);
  }

  /** Sends SIGKILL. @throws ConclaveError if the node does not run */
  kill(id: string): Promise<void> {
    return this.#supervisor.kill(id);
  }

  /** Starts a node again after `kill`. @throws ConclaveError; Error after `stop` */
  async restart(id: string): Promise<void> {
    this.#assertNotStopped();
    await this.#supervisor.restart(id);
  }

  /** Kills all processes, because their data is not needed, and removes the folder. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    const running = this.#supervisor.names.filter((name) => this.pid(name) !== null);
    await Promise.all(running.map((name) => this.#supervisor.kill(name)));
    await rm(this.#options.folder, { recursive: true, force: true });
  }

  #assertNotStopped(): void {
    if (this.#isStopped) throw new Error("The cluster was stopped.");
  }

  #onLog({ event }: LogEntry): void {
    if (event.type === "failed") this.#lastError = `: ${event.error}`;
    if (event.type !== "child-exited") return;
    const { child, exitCode, signal, expected } = event;
    const how = signal === null ? `has ended with exit code ${exitCode}` : `was killed by ${signal}`;
    if (this.#supervisor.wasInterrupted) this.#options.onFailure(interrupted());
    else if (!expected) this.#options.onFailure(failed(`${child} ${how}${this.#lastError}`));
  }
}
