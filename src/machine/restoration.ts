/**
 * Restores a backup, whose pieces arrive through the log. They are loaded beside the machine's state, and replace it in
 * the last step. The loaded part belongs to the replicated state, so restoring continues after a restart or a change of
 * the leader.
 */

import { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import { hasCode, messageOf } from "../platform/errors.ts";
import { decodeStep, type RestorationStep, type StepRejection } from "../transport/protocol/restore-steps.ts";
import type { StateLoader, StateMachine } from "./machine.ts";
import { takeFirstPiece } from "./snapshot-iterator.ts";

/** The progress of restoring a backup, as a snapshot of the replica contains it. */
export interface SavedRestoration {
  readonly head: Uint8Array;
  readonly pieces: Iterable<Uint8Array>;
}

export interface RestorationSnapshot extends SavedRestoration {
  /** Can be iterated once. */
  readonly pieces: IterableIterator<Uint8Array>;
}

/** The loaded part of a backup. */
interface LoadedBackup {
  /** The client session that restores the backup. If it ends, restoring is abandoned. */
  readonly session: number;
  readonly force: boolean;
  /** The elapsed time in the backup. */
  readonly elapsedMs: number;
  readonly loader: StateLoader;
  /** The number of complete pieces. */
  pieces: number;
  /** The parts of the next piece that have arrived. */
  parts: Uint8Array[];
}

const NOT_EMPTY: StepRejection = {
  code: "NOT_EMPTY",
  message: "The cluster contains data, which the backup would replace. Restore into a new cluster, or use --force.",
};
const UNSUPPORTED: StepRejection = {
  code: "INVALID_ARGUMENT",
  message: "The state machine of this cluster can't be restored from a backup.",
};
const ABANDONED: StepRejection = {
  code: "RESTORE_ABANDONED",
  message: "Another backup is being restored, or the client's session has expired. The data has not changed.",
};

/** Restores at most one backup at a time. */
export class Restoration {
  readonly #machine: StateMachine;
  readonly #onRestored: (elapsedMs: number) => void;
  #loaded: LoadedBackup | null = null;

  /** @param onRestored receives the elapsed time in the backup when its state has replaced that of the machine */
  constructor(machine: StateMachine, onRestored: (elapsedMs: number) => void) {
    this.#machine = machine;
    this.#onRestored = onRestored;
  }

  /** Checks a step before it is proposed. @throws ConclaveError `MACHINE_MISSING`; RangeError, TypeError if it is invalid */
  check(bytes: Uint8Array): void {
    const step = decodeStep(bytes);
    if (step.type === "piece") this.#machine.checkBackup?.(step.bytes);
  }

  /**
   * Applies one step. Returns null on success. After an error, the client has to start again with `begin`.
   *
   * @throws ConclaveError `MACHINE_MISSING` if this program can't read the backup, which others may be able to
   */
  apply(session: number, bytes: Uint8Array): StepRejection | null {
    let step: RestorationStep;
    try {
      step = decodeStep(bytes);
    } catch (error) {
      return { code: "INVALID_ARGUMENT", message: messageOf(error) };
    }
    if (step.type === "begin") return this.#begin(session, step);
    const loaded = this.#loaded;
    if (loaded?.session !== session) return ABANDONED;
    const rejection = this.#continue(loaded, step);
    if (rejection !== null) this.#loaded = null;
    return rejection;
  }

  /** Abandons restoring if it belongs to this session. */
  sessionEnded(session: number): void {
    if (this.#loaded?.session === session) this.#loaded = null;
  }

  /** Returns the current progress, or null if no backup is being restored. */
  snapshot(): RestorationSnapshot | null {
    if (this.#loaded === null) return null;
    const { session, force, elapsedMs, pieces, parts, loader } = this.#loaded;
    const head = new ByteWriter(64)
      .u53(session)
      .u8(force ? 1 : 0)
      .u53(elapsedMs)
      .u53(pieces);
    for (const part of parts) head.raw(part);
    return { head: head.finish(), pieces: takeFirstPiece(loader.snapshot()) };
  }

  /**
   * Restores the progress in a snapshot, after the machine was restored from the same one.
   *
   * @throws RangeError, or any error of the machine, if the snapshot is invalid
   */
  resume({ head, pieces: loadedPieces }: SavedRestoration): void {
    const loader = this.#machine.loadBackup?.();
    if (loader === undefined) throw new RangeError("this state machine can't be restored from a backup");
    const reader = new ByteReader(head);
    const [session, force, elapsedMs, pieces] = [reader.u53(), reader.u8() === 1, reader.u53(), reader.u53()];
    const parts = reader.remaining === 0 ? [] : [reader.raw(reader.remaining).slice()];
    for (const piece of loadedPieces) loader.add(piece);
    this.#loaded = { session, force, elapsedMs, loader, pieces, parts };
  }

  #begin(session: number, { force, elapsedMs }: RestorationStep & { type: "begin" }): StepRejection | null {
    if (!force && !this.#isEmpty) return NOT_EMPTY;
    const loader = this.#machine.loadBackup?.();
    if (loader === undefined) return UNSUPPORTED;
    this.#loaded = { session, force, elapsedMs, loader, pieces: 0, parts: [] };
    return null;
  }

  #continue(loaded: LoadedBackup, step: Exclude<RestorationStep, { type: "begin" }>): StepRejection | null {
    switch (step.type) {
      case "part":
        loaded.parts.push(step.bytes.slice());
        return null;
      case "piece":
        return this.#addPiece(loaded, step.bytes);
      case "end":
        return this.#finish(loaded, step.pieces);
      case "abandon":
        this.#loaded = null;
        return null;
    }
  }

  #addPiece(loaded: LoadedBackup, bytes: Uint8Array): StepRejection | null {
    const piece = loaded.parts.length === 0 ? bytes : concatenate([...loaded.parts, bytes]);
    loaded.parts = [];
    loaded.pieces++;
    try {
      loaded.loader.add(piece);
      return null;
    } catch (error) {
      if (hasCode(error, "MACHINE_MISSING")) throw error;
      return invalidBackup(messageOf(error));
    }
  }

  #finish({ force, elapsedMs, pieces, parts, loader }: LoadedBackup, expected: number): StepRejection | null {
    if (pieces !== expected || parts.length > 0) return invalidBackup(`${pieces} of ${expected} pieces arrived`);
    // Other clients may have written data since the first step.
    if (!force && !this.#isEmpty) return NOT_EMPTY;
    try {
      loader.finish()();
    } catch (error) {
      return invalidBackup(messageOf(error));
    }
    this.#onRestored(elapsedMs);
    this.#loaded = null;
    return null;
  }

  get #isEmpty(): boolean {
    return this.#machine.isEmpty?.() === true;
  }
}

const invalidBackup = (why: string): StepRejection => ({
  code: "DATA_CORRUPT",
  message: `The backup is damaged, or comes from a cluster with another state machine: ${why}.`,
});

function concatenate(parts: readonly Uint8Array[]): Uint8Array {
  const whole = new ByteWriter(parts.reduce((sum, { byteLength }) => sum + byteLength, 0));
  for (const part of parts) whole.raw(part);
  return whole.finish();
}
