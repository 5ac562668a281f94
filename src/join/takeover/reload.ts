/** Lets the singletons and workers of a reloaded module replace those of its earlier loads. */

import type { Client, LeaderContext, QueueOptions } from "../../client.ts";
import type { ElectOptions } from "../../features/lock/client.ts";
import { ELECT_OPTIONS } from "../../features/lock/client.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import { linkAbort } from "../../platform/runtime/async/abort.ts";

interface Work {
  readonly name: string;
  readonly load: number;
  stop(): void;
}

/**
 * Wraps `runSingleton` and `queue.work` of a client for hot reload. Each call first stops the singleton or workers of
 * the same name that were started before the latest call of `join`.
 *
 * @param getLoad returns how often `join` has returned this client
 */
export function replaceEarlierWork(client: Client, getLoad: () => number): void {
  const running = new Set<Work>();
  /**
   * Stops older work of this name, and registers the new work. Returns a function to call when the new work has ended.
   */
  const add = (name: string, stop: () => void): (() => void) => {
    const work = { name, load: getLoad(), stop };
    if (work.load > 1) {
      for (const old of running) if (old.name === name && old.load < work.load && running.delete(old)) old.stop();
    }
    running.add(work);
    return () => void running.delete(work);
  };

  const runSingleton = client.runSingleton.bind(client);
  client.runSingleton = async <T>(
    name: string,
    run: (context: LeaderContext) => Promise<T> | T,
    options: ElectOptions = {},
  ): Promise<T | undefined> => {
    checkOptions("runSingleton", options, ELECT_OPTIONS);
    const ended = new AbortController();
    let isReplaced = false;
    const remove = add(`singleton ${name}`, () => {
      isReplaced = true;
      ended.abort(new ConclaveError("RELEASED", `A later call of runSingleton has replaced "${name}".`));
    });
    try {
      return await runSingleton(name, run, { ...options, signal: linkAbort(ended, options.signal) });
    } catch (error) {
      if (isReplaced) return undefined; // A replaced singleton resolves without an error, as it does after `close`.
      throw error;
    } finally {
      remove();
      ended.abort();
    }
  };

  const getQueue = client.queue.bind(client);
  client.queue = <T>(name: string, options?: QueueOptions) => {
    const queue = getQueue<T>(name, options);
    const work = queue.work.bind(queue);
    queue.work = (run, workOptions) => {
      const worker = work(run, workOptions);
      const close = worker.close.bind(worker);
      const remove = add(`worker ${name}`, () => void close());
      worker.close = (closeOptions) => close(closeOptions).then(remove);
      return worker;
    };
    return queue;
  };
}
