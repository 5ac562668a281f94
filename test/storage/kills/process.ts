/** Stands for a process that can be killed between any two changes of its storage, in real or virtual time. */

import type { DriverClient } from "../../../src/backends/postgres/driver.ts";
import { standardClock } from "../../../src/base/async/clock.ts";
import type { Clock, Disk, DiskFile } from "../../../src/base/environment.ts";
import { kindOf, textOf } from "../../backends/postgres/simulation/database.ts";

const forever = (): Promise<never> => new Promise(() => {});

/** After `kill`, no timer fires, and no operation starts or returns. So no code of the process can clean up. */
export class KillableProcess {
  /** Called before each change of the storage. If it throws, or kills the process, the change does not happen. */
  onStep: (step: string) => void = () => {};
  /** The functions that release the timers, files, locks and connections, as the operating system would. */
  readonly releases = new Set<() => unknown>();
  readonly #running = new Set<Promise<unknown>>();
  #killing: Promise<void> | null = null;

  readonly clock: Clock = {
    ...standardClock,
    defer: (run) => standardClock.defer(() => this.#killing ?? run()),
    setTimer: (delayMs, fire) => {
      const timer = standardClock.setTimer(delayMs, () => this.releases.delete(cancel) && (this.#killing ?? fire()));
      const cancel = (): void => void (this.releases.delete(cancel) && timer.cancel());
      this.releases.add(cancel);
      return { cancel };
    },
  };

  /** Resolves when the operations in progress have ended, and everything is released. */
  kill(): Promise<void> {
    this.#killing ??= Promise.allSettled(this.#running).then(async () => {
      await Promise.allSettled([...this.releases].map((release) => release()));
    });
    return this.#killing;
  }

  useDisk(disk: Disk): Disk {
    return {
      makeFolder: (path) => this.#run(null, () => disk.makeFolder(path)),
      list: (path) => this.#run(null, () => disk.list(path)),
      open: (path, mode) =>
        this.#run(mode === "create" ? `create ${path}` : null, async () =>
          this.#useFile(await disk.open(path, mode), path),
        ),
      rename: (from, to) => this.#run(`rename ${from}`, () => disk.rename(from, to)),
      remove: (path) => this.#run(`remove ${path}`, () => disk.remove(path)),
      syncFolder: (path) => this.#run(`sync ${path}`, () => disk.syncFolder(path)),
      lock: (path) =>
        this.#run(null, async () => {
          const lock = await disk.lock(path);
          return { ...lock, release: this.#hold(() => lock.release()) };
        }),
    };
  }

  /** Changes a connection to the database. Heartbeats are not steps, because they change no data. */
  useConnection(client: DriverClient): void {
    const [connect, query] = [client.connect.bind(client), client.query.bind(client)];
    client.end = this.#hold(client.end.bind(client));
    client.connect = () => this.#run(null, connect);
    client.query = (statement, values) => {
      const text = textOf(statement);
      const kind = kindOf(text) ?? /CREATE TABLE|settings VALUES/.exec(text)?.[0] ?? "renew";
      return this.#run(kind === "renew" ? null : `${kind} ${values?.slice(4, 6)}`, () => query(statement, values));
    };
  }

  #useFile(file: DiskFile, path: string): DiskFile {
    return {
      size: () => this.#run(null, () => file.size()),
      read: (offset, length) => this.#run(null, () => file.read(offset, length)),
      write: (offset, chunks) => this.#run(`write ${path}`, () => file.write(offset, chunks)),
      truncate: (length) => this.#run(`truncate ${path}`, () => file.truncate(length)),
      sync: (expectedPath) => this.#run(`sync ${path}`, () => file.sync(expectedPath)),
      close: this.#hold(() => file.close()),
    };
  }

  /** Returns the function with which the process itself releases something that a kill would release. */
  #hold<T>(release: () => Promise<T>): () => Promise<T> {
    this.releases.add(release);
    return () => this.#run(null, () => release().finally(() => this.releases.delete(release)));
  }

  async #run<T>(step: string | null, operation: () => Promise<T>): Promise<T> {
    if (step !== null && this.#killing === null) this.onStep(step);
    if (this.#killing !== null) return forever();
    const result = operation();
    this.#running.add(result);
    await result.catch(() => {});
    this.#running.delete(result);
    return this.#killing === null ? result : forever();
  }
}
