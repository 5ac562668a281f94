/** A program that writes while it holds a lock. It reports each write, which the test then passes to a store. */

import { readFile } from "node:fs/promises";
import { connect, type Lock } from "../../../src/client.ts";
import { blockUntilExists, fail, readSettings, report, serveCalls } from "./common.ts";

export interface LockHolderSettings {
  readonly nodes: readonly string[];
  readonly ttlMs: number;
}

const WRITE_INTERVAL_MS = 20;

const { nodes, ttlMs } = readSettings<LockHolderSettings>();
const client = await connect({ nodes, timeoutMs: 60_000 }).catch(fail);
/** Blocks the event loop before the next write until this file exists. */
let gate: string | null = null;
/** Delays the next write until this promise resolves. */
let pause: PromiseWithResolvers<void> | null = null;

/** Writes repeatedly until the lock's signal is aborted. */
async function writeWhileHeld(lock: Lock): Promise<void> {
  while (!lock.signal.aborted) {
    if (gate !== null) blockBeforeWrite(lock, gate);
    gate = null;
    report("write", { token: lock.fencingToken });
    await new Promise((resolve) => setTimeout(resolve, WRITE_INTERVAL_MS));
    if (pause !== null) report("waiting");
    await pause?.promise;
  }
  report("stopped", { token: lock.fencingToken, reason: lock.signal.reason.code });
}

/** Blocks between the check of the signal and the write. Callbacks of each kind then read the signal. */
function blockBeforeWrite(lock: Lock, file: string): void {
  const readSignal = (callback: string) => (): void =>
    report("signal-read", { callback, isAborted: lock.signal.aborted });
  setTimeout(readSignal("a timer"), 0);
  setImmediate(readSignal("an immediate"));
  process.stdin.once("data", readSignal("a socket"));
  void readFile(import.meta.filename).then(readSignal("a file"));
  report("blocked-before-write");
  blockUntilExists(file);
}

serveCalls({
  /** Acquires the lock, and starts to write. */
  async lock() {
    const lock = await client.lock("the books", { ttlMs });
    report("acquired", { token: lock.fencingToken });
    void writeWhileHeld(lock);
    return lock.fencingToken;
  },
  blockBeforeWrite(file: string) {
    gate = file;
  },
  pauseWriting() {
    pause = Promise.withResolvers();
  },
  resumeWriting() {
    pause?.resolve();
    pause = null;
  },
});
report("ready");
