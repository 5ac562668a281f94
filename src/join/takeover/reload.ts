/** Lets the singletons and workers of a reloaded module replace those of its earlier loads. */

import { linkAbort } from "../../base/async/abort.ts";
import { ConclaveError } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { Reloads } from "../../features/reloads.ts";
import { readOptionalVariable } from "../../os/process/permissions.ts";

const REPLACED =
  'is stopped, because a second call of `join` counts as a hot reload. Set NODE_ENV to "production" to keep it ' +
  'running, or to "development" to hide this warning.';

interface Work {
  readonly name: string;
  readonly load: number;
  stop(): void;
}

export class RunningWork implements Reloads {
  readonly #running = new Set<Work>();
  /** The number of calls of `join`. */
  #load = 0;

  /** Marks all running work as replaceable. Each call of `join` calls this, except in production. */
  startLoad(): void {
    this.#load++;
  }

  async runSingleton<T>(
    name: string,
    signal: AbortSignal | undefined,
    run: (signal: AbortSignal) => Promise<T | undefined>,
  ): Promise<T | undefined> {
    const ended = new AbortController();
    let isReplaced = false;
    const remove = this.#add(`singleton "${name}"`, () => {
      isReplaced = true;
      ended.abort(new ConclaveError("RELEASED", `A later call of runSingleton has replaced "${name}".`));
    });
    try {
      return await run(linkAbort(ended, signal));
    } catch (error) {
      if (isReplaced) return undefined; // A replaced singleton resolves without an error, as it does after `close`.
      throw error;
    } finally {
      remove();
      ended.abort();
    }
  }

  addWorker(queue: string, stop: () => void): () => void {
    return this.#add(`worker of the queue "${queue}"`, stop);
  }

  /** Stops older work of this name, and registers the new work. Returns a function that removes the new work. */
  #add(name: string, stop: () => void): () => void {
    const running = this.#running;
    const work = { name, load: this.#load, stop };
    if (work.load > 1) {
      for (const old of running) {
        if (old.name !== name || old.load === work.load) continue;
        running.delete(old);
        old.stop();
        // A program can run in production without NODE_ENV.
        if (readOptionalVariable("NODE_ENV") !== "development")
          warn("work-replaced", `The earlier ${name} ${REPLACED}`);
      }
    }
    running.add(work);
    return () => void running.delete(work);
  }
}
