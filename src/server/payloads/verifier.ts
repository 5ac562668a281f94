/**
 * Reads all payload files slowly in the background. A follower never reads its payloads otherwise, so damage could stay
 * hidden until all copies of a payload have some.
 */

import { hasCode } from "../../base/errors.ts";
import type { PayloadFileInfo } from "../../storage/index.ts";
import type { NodeContext } from "../context.ts";

const READ_BYTES = 256 * 1024;
/** Together with `READ_BYTES`, this gives about 1 MB per second. */
const PAUSE_MS = 250;
/** The first pass begins this long after the start, so that it does not compete with the replay. */
const FIRST_PASS_MS = 60_000;

type VerifierContext = Pick<NodeContext, "limits" | "store" | "timers" | "fail">;

export class PayloadVerifier {
  readonly #context: VerifierContext;
  /** The files that the current pass has not finished, and the offset in the last of them. */
  #files: PayloadFileInfo[] = [];
  #offset = 0;

  constructor(context: VerifierContext) {
    this.#context = context;
  }

  start(delayMs = Math.min(FIRST_PASS_MS, this.#context.limits.verifyPayloadsAfterMs)): void {
    const { store, timers } = this.#context;
    timers.setTimer(delayMs, () => {
      this.#files = [...store.payloads.current.files];
      void this.#step();
    });
  }

  async #step(): Promise<void> {
    const { limits, store, timers, fail } = this.#context;
    const file = this.#files.at(-1);
    if (file === undefined) return this.start(limits.verifyPayloadsAfterMs);
    try {
      const records =
        store.payloads.has(file.name) && (await store.payloads.readRecords(file, this.#offset, READ_BYTES));
      this.#offset = records === false ? file.bytes : this.#offset + records.byteLength;
    } catch (error) {
      if (hasCode(error, "DATA_LOCKED")) return fail(error);
      this.#offset = file.bytes; // The store has either reported the file, or read all of it without an error.
    }
    if (this.#offset === file.bytes) {
      this.#files.pop();
      this.#offset = 0;
    }
    timers.setTimer(PAUSE_MS, () => void this.#step());
  }
}
