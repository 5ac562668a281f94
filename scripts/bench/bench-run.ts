/**
 * Starts the clusters, processes and clients of a benchmark, and stops all of them, also after an error or an
 * interruption.
 */

import { mkdtempSync } from "node:fs";
import { rm } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import type { Client } from "../../src/client.ts";
import { readConfig } from "../../src/config/index.ts";
import { connectToCluster } from "../../src/tools/cli/processes/connect.ts";
import { Ceiling, type CeilingOptions } from "./ceiling.ts";
import { BenchCluster } from "./cluster.ts";
import type { LoadJob } from "./job.ts";
import { LoadProcess } from "./load-process.ts";

interface Stoppable {
  stop(): Promise<void>;
}

export class BenchRun {
  /** A temporary folder for all data. */
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bench-"));
  /** Shows what the benchmark is doing now. */
  readonly show: (text: string) => void;
  readonly #started = new Set<Stoppable>();
  /** Rejects when anything fails. The current measurement races against this promise, and so ends. */
  readonly #failure: Promise<never>;
  #reject: (error: Error) => void = () => {};
  #isClosed = false;
  #folders = 0;

  constructor(show: (text: string) => void) {
    this.show = show;
    this.#failure = new Promise((_, reject) => {
      this.#reject = reject;
    });
    this.#failure.catch(() => {}); // `#with` handles it.
  }

  /** Starts a cluster for the duration of `use`. */
  withCluster<Result>(nodes: number, use: (cluster: BenchCluster) => Promise<Result>): Promise<Result> {
    const cluster = new BenchCluster({ nodes, folder: this.#newFolder(), onFailure: (error) => this.fail(error) });
    return this.#with(cluster, async () => {
      await cluster.start();
      return use(cluster);
    });
  }

  /**
   * Starts a load process for the duration of `use`.
   *
   * @param title the text that `show` displays
   */
  withLoad<Result>(job: LoadJob, title: string, use: (load: LoadProcess) => Promise<Result>): Promise<Result> {
    return this.withLoads([job], title, ([load]) => {
      if (load === undefined) throw new Error("there is no load process");
      return use(load);
    });
  }

  /** Starts several load processes for the duration of `use`. */
  withLoads<Result>(
    jobs: readonly LoadJob[],
    title: string,
    use: (loads: readonly LoadProcess[]) => Promise<Result>,
  ): Promise<Result> {
    this.#assertOpen();
    this.show(title);
    const progress = jobs.map(() => 0);
    const loads = jobs.map(
      (job, i) =>
        new LoadProcess(job, {
          onProgress: (count) => {
            progress[i] = count;
            this.show(`${title}: ${progress.reduce((sum, each) => sum + each, 0).toLocaleString("en-US")}`);
          },
          onFailure: (error) => this.fail(error),
        }),
    );
    const stop = async (): Promise<void> => void (await Promise.all(loads.map((load) => load.stop())));
    return this.#with({ stop }, () => use(loads));
  }

  /** Connects a client for the duration of `use`. */
  async withClient<Result>({ config }: BenchCluster, use: (client: Client) => Promise<Result>): Promise<Result> {
    const client = await connectToCluster(await readConfig(config));
    return this.#with({ stop: () => client.close() }, () => use(client));
  }

  runCeiling(options: Omit<CeilingOptions, "folder">) {
    this.show("the ceiling");
    const ceiling = new Ceiling({ ...options, folder: this.#newFolder() });
    return this.#with(ceiling, () => ceiling.run());
  }

  /** Ends the current measurement with this error. */
  fail(error: Error): void {
    this.#reject(error);
  }

  /** Stops everything that is still running, and removes the folder. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.fail(new Error("The benchmark was stopped."));
    await Promise.all([...this.#started].map((one) => one.stop()));
    await rm(this.folder, { recursive: true, force: true });
  }

  async #with<Result>(one: Stoppable, use: () => Promise<Result>): Promise<Result> {
    this.#assertOpen();
    this.#started.add(one);
    try {
      return await Promise.race([use(), this.#failure]);
    } finally {
      await one.stop();
      this.#started.delete(one);
    }
  }

  #assertOpen(): void {
    if (this.#isClosed) throw new Error("The benchmark was stopped.");
  }

  #newFolder(): string {
    return path.join(this.folder, String(++this.#folders));
  }
}
