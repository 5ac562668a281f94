/** Repeats the steps of recorded cores, and compares their states with the recorded digests. */

import { messageOf } from "../../../platform/errors.ts";
import { type Raft, type RaftEvent, restoreInput, restoreRaft, step } from "../../../raft/index.ts";
import { digestOf } from "../../../server/monitoring/captures.ts";
import { type CaptureRecord, decodeCaptureRecord } from "../../../transport/protocol/capture.ts";
import { decodePiece } from "./pieces.ts";

/** The core of a node at a moment of the incident. The next step changes `raft`. */
export interface ReplayedCore {
  readonly node: string;
  /** The release of Conclave that the node has run. */
  readonly version: string;
  /** When the node has started. */
  readonly startedMs: number;
  /** The time of day on the clock of the node. */
  readonly timeMs: number;
  readonly raft: Raft;
}

export type ReplayEvent = ReplayedCore &
  (
    | { readonly type: "start" }
    | { readonly type: "step"; readonly events: readonly RaftEvent[] }
    /** The state equals that of the node. */
    | { readonly type: "verified" }
    /** The state differs from that of the node, so that the following steps up to the next start are skipped. */
    | { readonly type: "difference"; readonly reason: string }
  );

/**
 * Replays the pieces of an incident file.
 *
 * @param untilMs skips what has happened after this millisecond, by the clock of each node
 * @throws the errors of the pieces
 */
export async function* replay(pieces: AsyncIterable<Uint8Array>, untilMs = Infinity): AsyncGenerator<ReplayEvent> {
  const cores = new Map<string, CoreReplay>();
  for await (const bytes of pieces) {
    const piece = decodePiece(bytes);
    if (piece.type !== "capture") continue;
    for (const record of piece.records.map(decodeCaptureRecord)) {
      if (record.type === "start") cores.set(piece.url, new CoreReplay(record, untilMs));
      const event = cores.get(piece.url)?.handle(record) ?? null;
      if (event !== null) yield event;
    }
  }
}

/** One core, from a start up to the next one. */
class CoreReplay {
  readonly #start: Extract<CaptureRecord, { readonly type: "start" }>;
  readonly #raft: Raft;
  readonly #untilMs: number;
  #timeMs: number;
  #hasEnded = false;

  constructor(start: Extract<CaptureRecord, { readonly type: "start" }>, untilMs: number) {
    this.#start = start;
    this.#raft = restoreRaft(start.raft);
    this.#timeMs = start.timeMs;
    this.#untilMs = untilMs;
  }

  /** Returns null if the record is skipped. */
  handle(record: CaptureRecord): ReplayEvent | null {
    if (record.type === "step") this.#timeMs = this.#start.timeMs + record.nowMs - this.#start.nowMs;
    if (this.#hasEnded || Math.floor(this.#timeMs) > this.#untilMs) return null;
    const { node, version, startedMs } = this.#start;
    const core: ReplayedCore = { node, version, startedMs, timeMs: this.#timeMs, raft: this.#raft };
    switch (record.type) {
      case "start":
        return { ...core, type: "start" };
      case "step":
        try {
          const { events } = step(this.#raft, record.inputs.map(restoreInput), record.nowMs);
          return { ...core, type: "step", events };
        } catch (error) {
          return this.#end(core, `the step failed: ${messageOf(error)}`);
        }
      case "digest":
        if (digestOf(this.#raft) === record.digest) return { ...core, type: "verified" };
        return this.#end(core, "the state is not that of the node");
    }
  }

  #end(core: ReplayedCore, reason: string): ReplayEvent {
    this.#hasEnded = true;
    return { ...core, type: "difference", reason };
  }
}
