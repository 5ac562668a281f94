/**
 * Reads backups. One node takes a snapshot after the call, and sends it part by part. Lost parts are requested
 * again. If the node fails, another one takes over with a snapshot of its own.
 */

import { ConclaveError, hasCode } from "../platform/errors.ts";
import { linkAbort } from "../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { NodeAnswer } from "../transport/protocol/node.ts";
import { closedError, endReason, invalidResponse } from "./errors.ts";
import type { LeaderTracker, NodeRef } from "./leader-tracker.ts";
import { type BackupOptions, RETRY_DELAY_MS } from "./options.ts";
import { sleep } from "./sleep.ts";

export interface BackupsOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
}

/** A part of a backup. Each part continues the one before, except that a part with offset 0 starts the file again. */
export interface BackupPart {
  readonly bytes: Uint8Array;
  /** The position of `bytes` in the file. */
  readonly offset: number;
  /** The size of the whole file, in bytes. */
  readonly total: number;
  /** The index of the last log entry that the backup includes. */
  readonly index: number;
  /** The URL of the node that sent the part. */
  readonly url: string;
}

/** The longest time without progress. Taking a snapshot of a large state takes longest. */
const STALL_MS_MAX = 60_000;
const PART_TIMEOUT_MS = 10_000;
/** How often a part is requested before another node is tried. */
const ATTEMPTS_MAX = 5;
const RETRY_DELAY_MS_MAX = 1_000;

/** A snapshot that a node keeps for this client. */
interface KeptSnapshot {
  readonly node: NodeRef;
  readonly url: string;
  readonly index: number;
  readonly total: number;
  /** The header of the backup file. */
  readonly origin: Uint8Array;
}

/** One call of `read`. */
interface BackupCall {
  /** The id of the only node to read from; null for any. */
  readonly wanted: string | null;
  readonly signal: AbortSignal;
  readonly stallMs: number;
  /** The backup fails if there is no progress until then. */
  deadlineMs: number;
  /** Why the last node rejected a request. */
  rejection: ConclaveError | null;
  /** No part has arrived since the last snapshot was taken, so another one does not count as progress. */
  awaitsPart: boolean;
}

type ChunksAnswer = Extract<NodeAnswer, { type: "chunks" }>;

export class Backups {
  readonly #options: BackupsOptions;
  readonly #open = new Set<AbortController>();
  #isClosed = false;

  constructor(options: BackupsOptions) {
    this.#options = options;
  }

  async *read({ node, signal, timeoutMs = STALL_MS_MAX }: BackupOptions): AsyncGenerator<BackupPart, void, undefined> {
    const controller = new AbortController();
    const ended = linkAbort(controller, signal);
    const backup: BackupCall = {
      wanted: node ?? null,
      signal: ended,
      stallMs: timeoutMs,
      deadlineMs: this.#nowMs + timeoutMs,
      rejection: null,
      awaitsPart: false,
    };
    this.#open.add(controller);
    try {
      if (this.#isClosed) throw closedError();
      while (!(yield* this.#readFromAnyNode(backup))) await this.#sleep(backup, RETRY_DELAY_MS_MAX);
    } catch (error) {
      throw endReason(error, ended);
    } finally {
      this.#open.delete(controller);
      controller.abort();
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const controller of this.#open) controller.abort(closedError());
  }

  get #nowMs(): number {
    return this.#options.environment.clock.nowMs();
  }

  /** Tries one node after the other, beginning with the leader. Returns true once a backup is complete. */
  async *#readFromAnyNode(backup: BackupCall): AsyncGenerator<BackupPart, boolean, undefined> {
    for (const [url] of this.#options.leaderTracker.candidates(backup.wanted)) {
      const snapshot = await this.#takeSnapshot(url, backup);
      if (snapshot === null) continue;
      try {
        if (yield* this.#readSnapshot(snapshot, backup)) return true;
      } finally {
        snapshot.node.tell({ type: "release-snapshot", index: snapshot.index });
      }
    }
    return false;
  }

  /** Returns null if the node can't take a snapshot now. */
  async #takeSnapshot(url: string, backup: BackupCall): Promise<KeptSnapshot | null> {
    const node = this.#options.leaderTracker.node(url);
    try {
      const options = this.#askOptions(backup, Number.POSITIVE_INFINITY);
      const answer = await node.ask({ type: "take-snapshot" }, options);
      if (answer.type !== "snapshot") throw invalidResponse();
      if (!backup.awaitsPart) this.#madeProgress(backup);
      backup.awaitsPart = true;
      return { node, url, ...answer };
    } catch (error) {
      this.#recordError(error, backup);
      return null;
    }
  }

  /** Returns false if the node can't send the rest. */
  async *#readSnapshot(snapshot: KeptSnapshot, backup: BackupCall): AsyncGenerator<BackupPart, boolean, undefined> {
    const { origin, index, url } = snapshot;
    const total = origin.byteLength + snapshot.total;
    let offset = 0;
    let source: string | null = null;
    while (offset < snapshot.total) {
      const part = await this.#readChunks(snapshot, offset, backup);
      if (part === null || (source !== null && part.source !== source)) return false;
      const bytes = offset === 0 ? concat(origin, part.bytes) : part.bytes;
      yield { bytes, offset: offset === 0 ? 0 : origin.byteLength + offset, total, index, url };
      this.#madeProgress(backup);
      backup.awaitsPart = false;
      ({ source } = part);
      offset += part.bytes.byteLength;
    }
    return true;
  }

  /** Returns null if the node can't send this part. */
  async #readChunks(
    { node, index, total }: KeptSnapshot,
    offset: number,
    backup: BackupCall,
  ): Promise<ChunksAnswer | null> {
    for (let attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
      try {
        const options = this.#askOptions(backup, PART_TIMEOUT_MS);
        const answer = await node.ask({ type: "read-snapshot", index, offset }, options);
        if (answer.type === "chunks" && isNextPart(answer, offset, total)) return answer;
        throw invalidResponse();
      } catch (error) {
        this.#recordError(error, backup);
        if (!hasCode(error, "UNREACHABLE", "TIMEOUT", "BUSY")) return null;
        if (attempt < ATTEMPTS_MAX) await this.#sleep(backup, RETRY_DELAY_MS * 2 ** attempt);
      }
    }
    return null;
  }

  #madeProgress(backup: BackupCall): void {
    backup.deadlineMs = this.#nowMs + backup.stallMs;
    backup.rejection = null;
  }

  /** @throws the error if it ends the backup */
  #recordError(error: unknown, backup: BackupCall): void {
    if (backup.signal.aborted || !(error instanceof ConclaveError)) throw error;
    if (hasCode(error, "FORBIDDEN", "ANSWER_TOO_LARGE")) throw error; // Every other node would answer the same.
    if (!hasCode(error, "UNREACHABLE", "TIMEOUT", "NOT_LEADER", "UNKNOWN_ACTOR", "COMPACTED")) backup.rejection = error;
  }

  #askOptions({ deadlineMs, signal }: BackupCall, timeoutMsMax: number) {
    return { timeoutMs: Math.max(0, Math.min(timeoutMsMax, deadlineMs - this.#nowMs)), signal };
  }

  /** @throws ConclaveError if the backup has made no progress for too long, or was aborted */
  async #sleep({ signal, deadlineMs, stallMs, rejection }: BackupCall, delayMs: number): Promise<void> {
    const { environment, leaderTracker } = this.#options;
    const leftMs = Math.max(0, deadlineMs - this.#nowMs);
    await sleep(environment, Math.min(leftMs, delayMs * (0.5 + environment.random.next() / 2)), signal);
    // After a later request, a node would keep a snapshot that is never read.
    if (this.#nowMs >= deadlineMs) throw rejection ?? leaderTracker.timeoutError(stallMs);
  }
}

/** The chunks continue the snapshot at `offset`, and stay within its announced size. */
function isNextPart({ bytes, next, total }: ChunksAnswer, offset: number, announced: number): boolean {
  const end = offset + bytes.byteLength;
  return total === announced && bytes.byteLength > 0 && end === (next ?? total) && end <= total;
}

function concat(first: Uint8Array, second: Uint8Array): Uint8Array {
  const whole = new Uint8Array(first.byteLength + second.byteLength);
  whole.set(first);
  whole.set(second, first.byteLength);
  return whole;
}
