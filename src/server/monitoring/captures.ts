/**
 * Records the inputs of the core for `conclave record`, while it reads them. Each connection can have one capture. A reader that is
 * too slow, or disconnected, loses its capture.
 */

import { Digest } from "../../machine/index.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";
import { busy, ConclaveError } from "../../platform/errors.ts";
import { captureInput, captureRaft, type Raft, type RaftInput } from "../../raft/index.ts";
import type { Peer } from "../../transport/mailbox/index.ts";
import { encodeCaptureRecord } from "../../transport/protocol/capture.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import { VERSION } from "../version.ts";

const MAX_CAPTURES = 2;
const RETRY_MS = 1_000;
/** The memory that the unread records of one capture may take. */
const MAX_UNREAD_BYTES = 16 * 1024 * 1024;
/** The memory that a record takes beside its content. */
const RECORD_OVERHEAD_BYTES = 100;
const MAX_ANSWER_BYTES = 1024 * 1024;

interface Capture {
  /** Oldest first. */
  readonly unread: Uint8Array[];
  unreadBytes: number;
}

type CapturesContext = Pick<NodeContext, "clock" | "raft" | "actor" | "recorder">;

export class Captures {
  readonly #context: CapturesContext;
  /** By connection; null is this process. */
  readonly #captures = new Map<Peer | null, Capture>();

  constructor(context: CapturesContext) {
    this.#context = context;
  }

  /** Starts a capture with the present state. It replaces the one that this connection has. @throws ConclaveError `BUSY` */
  start(peer: Peer | null): NodeAnswer {
    const { clock, raft, actor, recorder } = this.#context;
    this.#captures.delete(peer);
    if (this.#captures.size >= MAX_CAPTURES) {
      throw busy(`${MAX_CAPTURES} other processes record this node, which is the maximum.`, RETRY_MS);
    }
    const capture: Capture = { unread: [], unreadBytes: 0 };
    const start = {
      type: "start",
      node: raft.config.id,
      version: VERSION,
      startedMs: recorder.startedMs,
      timeMs: clock.timeMs(),
      nowMs: clock.nowMs(),
      raft: captureRaft(raft),
    } as const;
    add(capture, encodeCaptureRecord(start));
    this.#captures.set(peer, capture);
    if (peer !== null) actor.watch(peer);
    return this.read(peer, false);
  }

  /** Returns the next records. @throws ConclaveError `COMPACTED` if this connection has no capture */
  read(peer: Peer | null, withDigest: boolean): NodeAnswer {
    const capture = this.#captures.get(peer);
    if (capture === undefined) {
      throw new ConclaveError("COMPACTED", "The capture has ended, because it was not read in time. Start a new one.");
    }
    if (withDigest) add(capture, encodeCaptureRecord({ type: "digest", digest: digestOf(this.#context.raft) }));
    let bytes = 0;
    const end = capture.unread.findIndex((record, i) => {
      bytes += record.byteLength;
      return bytes > MAX_ANSWER_BYTES && i > 0;
    });
    const records = capture.unread.splice(0, end === -1 ? Infinity : end);
    for (const record of records) capture.unreadBytes -= memoryOf(record);
    return { type: "capture", records, hasMore: end !== -1 };
  }

  /** Called before every step. Does not throw: an error would stop the node. */
  addStep(inputs: readonly RaftInput[], nowMs: number): void {
    if (this.#captures.size === 0) return;
    let record: Uint8Array;
    try {
      record = encodeCaptureRecord({ type: "step", nowMs, inputs: inputs.map(captureInput) });
    } catch {
      this.#captures.clear(); // For example, a client in this process has requested a transfer to an invalid name.
      return;
    }
    for (const [peer, capture] of this.#captures) {
      add(capture, record);
      if (capture.unreadBytes > MAX_UNREAD_BYTES) this.#captures.delete(peer);
    }
  }

  handleLinkLost(peer: Peer): void {
    this.#captures.delete(peer);
  }
}

function add(capture: Capture, record: Uint8Array): void {
  capture.unread.push(record);
  capture.unreadBytes += memoryOf(record);
}

const memoryOf = (record: Uint8Array): number => record.byteLength + RECORD_OVERHEAD_BYTES;

/** Returns a digest of the whole state of a core, except for the payloads of commands. */
export function digestOf(raft: Raft): string {
  const digest = new Digest();
  digest.add(encodeValue(captureRaft(raft)));
  return digest.value;
}
