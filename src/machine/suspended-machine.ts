/**
 * Takes the place of a machine while that is suspended. It keeps the state as the bytes of a snapshot, and runs no
 * function of the machine. So a program without the machine reaches the same replicated state as one with it.
 */

import { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import {
  decodeCall,
  encodeInactive,
  encodeTypedChanges,
  inactive,
  type MachineDescription,
} from "../transport/protocol/machine-calls.ts";
import { SUSPENSION_CAUSES, SUSPENSION_REASONS, type SuspensionCause } from "../transport/protocol/machine-entries.ts";
import { isChangesQuery, targetOf } from "../transport/protocol/target.ts";
import type { ApplyContext, DeferredKind } from "./machine.ts";
import type { NamedMachine } from "./machines-snapshot.ts";
import { packPieces } from "./pieces.ts";
import type { SnapshotLoader, TypedMachine } from "./typed/typed-machine.ts";

/** A timer that has fallen due, or an attachment whose lease has ended, during the suspension. */
interface MissedCall {
  readonly kind: DeferredKind;
  readonly id: string;
  readonly data: Uint8Array;
  readonly account: string | null;
}

/** The memory of a missed call beside its id and data. */
const MISSED_CALL_BYTES = 100;

const Piece = { head: 1, state: 2, missed: 3 } as const;

export class SuspendedMachine implements NamedMachine {
  readonly name: string;
  /** The version that was active. */
  readonly version: number;
  cause: SuspensionCause = "version";
  /** The pieces of the state by version: `version`, and the older ones to which it was converted. */
  readonly #states = new Map<number, Uint8Array[]>();
  readonly #missed: MissedCall[] = [];
  /** The size of the running machine, so that there is room for it when it resumes, and that of the missed calls. */
  bytes = 0;
  /** That of the last change that the machine has emitted. */
  #lastRevision = 0;
  /** The argument of the last `skipNumbers`; 0 if there was none. */
  #lastUsed = 0;

  /** Creates an empty one, for `loadSnapshot`. */
  constructor(name: string, version: number) {
    this.name = name;
    this.version = version;
  }

  /** @param oldest see `TypedMachine.snapshotsDownTo`, which also says what is thrown */
  static of(name: string, machine: TypedMachine, oldest: number, cause: SuspensionCause): SuspendedMachine {
    const suspended = new SuspendedMachine(name, machine.version);
    for (const [version, pieces] of machine.snapshotsDownTo(oldest)) suspended.#states.set(version, pieces);
    suspended.cause = cause;
    suspended.bytes = machine.bytes;
    suspended.#lastRevision = machine.lastRevision;
    return suspended;
  }

  /** The versions in which the machine can resume, the newest first. */
  get versions(): readonly number[] {
    return [...this.#states.keys()];
  }

  /** Loads the state into a new machine with one of the `versions`. @throws any error of its `snapshot.load` */
  loadInto(machine: NamedMachine): void {
    const loader = machine.loadSnapshot();
    for (const piece of this.#states.get(machine.version) ?? []) loader.add(piece);
    loader.finish();
    if (this.#lastUsed > 0) machine.skipNumbers(this.#lastUsed);
  }

  /**
   * Passes the missed calls to the machine that has resumed. Timers are set again, so that one can still clear another.
   * Attachments fire at once, before a command can attach the same id again.
   */
  catchUp(machine: NamedMachine, context: ApplyContext, onFailure?: (error: unknown) => void): void {
    for (const { kind, id, data, account } of this.#missed) {
      if (kind === "timer") context.timers.set(id, 0, { data, account });
    }
    for (const [position, { kind, id, data, account }] of this.#missed.entries()) {
      try {
        if (kind === "attachment") machine.fire?.(id, data, { ...context, position, account });
      } catch (error) {
        onFailure?.(error);
      }
    }
  }

  describe(): MachineDescription {
    const { name, version } = this;
    return { name, version, queries: [], key: null, isEmpty: false, whySuspended: SUSPENSION_REASONS[this.cause] };
  }

  apply(call: Uint8Array): Uint8Array {
    const message = `Version ${this.version} of machine "${this.name}" is suspended ${SUSPENSION_REASONS[this.cause]}.`;
    return encodeInactive(targetOf(call).type, inactive(this.name, message));
  }

  /** A new subscriber learns the present revision, so that it gets the changes after the suspension, and no earlier ones. */
  query(bytes: Uint8Array): Uint8Array {
    const call = isChangesQuery(bytes) ? decodeCall(bytes, {}) : null;
    if (call?.type !== "changes" || call.fromRevision > 0) return this.apply(bytes);
    return encodeTypedChanges({ type: "changes", changes: [], nextRevision: this.#lastRevision + 1 });
  }

  poll(call: Uint8Array): Uint8Array {
    return this.apply(call);
  }

  topicOf(): null {
    return null;
  }

  fire(id: string, data: Uint8Array, { account }: ApplyContext, kind: DeferredKind = "timer"): void {
    this.#missed.push({ kind, id, data, account });
    this.bytes += MISSED_CALL_BYTES + id.length + data.byteLength;
  }

  skipNumbers(lastUsed: number): void {
    this.#lastUsed = lastUsed;
    this.#lastRevision = Math.max(this.#lastRevision, lastUsed);
  }

  snapshot(): Iterable<Uint8Array> {
    const head = new ByteWriter().u8(Piece.head).u8(SUSPENSION_CAUSES.indexOf(this.cause));
    return piecesOf(head.u53(this.bytes).u53(this.#lastRevision).u53(this.#lastUsed).finish(), this.#states, [
      ...this.#missed,
    ]);
  }

  loadSnapshot(): SnapshotLoader {
    return {
      add: (piece) => this.#read(new ByteReader(piece)),
      finish: () => {
        if (!this.#states.has(this.version)) throw new RangeError(`the state of "${this.name}" is missing`);
      },
    };
  }

  /** @throws RangeError if the piece is invalid */
  #read(reader: ByteReader): void {
    const kind = reader.u8();
    if (kind === Piece.head) {
      this.cause = SUSPENSION_CAUSES[reader.u8()] ?? "operator";
      this.bytes = reader.u53();
      this.#lastRevision = reader.u53();
      this.#lastUsed = reader.u53();
    } else if (kind === Piece.state) {
      const version = reader.u32();
      const pieces = this.#states.get(version) ?? [];
      this.#states.set(version, pieces);
      pieces.push(reader.raw(reader.remaining).slice());
    } else if (kind === Piece.missed) {
      while (reader.remaining > 0) {
        const [kind, id, data] = [reader.u8() === 1 ? "timer" : "attachment", reader.text(), reader.bytes()] as const;
        this.#missed.push({ kind, id, data: data.slice(), account: reader.text() || null });
      }
    } else throw new RangeError(`unknown piece of kind ${kind}`);
  }
}

function* piecesOf(
  head: Uint8Array,
  states: ReadonlyMap<number, readonly Uint8Array[]>,
  missed: readonly MissedCall[],
): Generator<Uint8Array> {
  yield head;
  for (const [version, pieces] of states) {
    for (const piece of pieces)
      yield new ByteWriter(5 + piece.byteLength).u8(Piece.state).u32(version).raw(piece).finish();
  }
  yield* packPieces(Uint8Array.of(Piece.missed), missed, (piece, { kind, id, data, account }) =>
    piece
      .u8(Number(kind === "timer"))
      .text(id)
      .bytes(data)
      .text(account ?? ""),
  );
}
