/** The revoked secrets and tokens, which are part of the replicated state. */

import type { ByteReader } from "../base/codec/bytes.ts";
import { SeededMap } from "../base/collections/seeded-map.ts";
import { emptyTree, type Tree } from "../base/collections/tree.ts";
import type { Revocation } from "../security/rights.ts";
import type { Deadlines } from "./deadlines.ts";
import type { ListedRevocation, RevocationReader } from "./machine.ts";
import { packPieces } from "./pieces.ts";
import { sizeOfText } from "./size.ts";

/** The start of the id of the timer that removes a revocation. No machine has this name. */
export const REVOCATION_TIMER = "#revocations:";
/** A revocation stays in the list for this time after its end, for processes whose clocks are behind the leader's. */
const MAX_CLOCK_SKEW_MS = 60_000;
/** The memory of a revocation without its id, including the copies in the `RevokedIds` of a node. */
const REVOCATION_BYTES = 320;

const sizeOfRevocation = ({ id }: Revocation): number => REVOCATION_BYTES + sizeOfText(id);

export class RevocationList implements RevocationReader {
  readonly #deadlines: Deadlines;
  readonly #byId = new SeededMap<ListedRevocation>();
  readonly #byIndex: Tree<number, ListedRevocation> = emptyTree();
  #bytes = 0;

  constructor(deadlines: Deadlines) {
    this.#deadlines = deadlines;
  }

  get size(): number {
    return this.#byId.size;
  }

  /** The estimated memory, without the timers. */
  get bytes(): number {
    return this.#bytes;
  }

  has(id: string, timeMs = this.#deadlines.time.timeMs): boolean {
    return timeMs < (this.#byId.get(id)?.expiresAt ?? Number.NEGATIVE_INFINITY);
  }

  *after(index: number): Generator<ListedRevocation> {
    for (const [, revocation] of this.#byIndex.entries(index + 1)) yield revocation;
  }

  /** Adds or extends a revocation, but never shortens it. It does not ask the quota, because it must not fail. */
  add(revocation: ListedRevocation): void {
    const known = this.#byId.get(revocation.id);
    if (known !== undefined && known.expiresAt >= revocation.expiresAt) return;
    if (known !== undefined) this.#remove(known);
    this.#insert(revocation);
    this.#removeIfEnded(revocation);
  }

  /** Handles a timer whose id starts with `REVOCATION_TIMER`. */
  fire(timerId: string): void {
    const revocation = this.#byId.get(timerId.slice(REVOCATION_TIMER.length));
    if (revocation !== undefined) this.#removeIfEnded(revocation);
  }

  /** Returns the list in pieces that start with `tag`. Later changes do not affect them. */
  snapshot(tag: number): Iterable<Uint8Array> {
    if (this.size === 0) return [];
    return packPieces(Uint8Array.of(tag), this.#byIndex.clone().values(), (piece, { id, expiresAt, index }) =>
      piece.text(id).f64(expiresAt).u53(index),
    );
  }

  /** Adds a piece of a snapshot, after its tag. @throws RangeError if it is invalid */
  read(reader: ByteReader): void {
    while (reader.remaining > 0) this.#insert({ id: reader.text(), expiresAt: reader.f64(), index: reader.u53() });
  }

  /** Otherwise sets the timer. The timer alone does not prove the end, because the time of day can be set back. */
  #removeIfEnded(revocation: ListedRevocation): void {
    const leftMs = revocation.expiresAt - this.#deadlines.time.timeMs + MAX_CLOCK_SKEW_MS;
    if (leftMs <= 0) this.#remove(revocation);
    else if (leftMs <= Number.MAX_SAFE_INTEGER) this.#deadlines.set("timer", REVOCATION_TIMER + revocation.id, leftMs);
  }

  #insert(revocation: ListedRevocation): void {
    this.#byId.set(revocation.id, revocation);
    this.#byIndex.set(revocation.index, revocation);
    this.#bytes += sizeOfRevocation(revocation);
  }

  #remove(revocation: ListedRevocation): void {
    this.#byId.delete(revocation.id);
    this.#byIndex.delete(revocation.index);
    this.#bytes -= sizeOfRevocation(revocation);
    this.#deadlines.clear("timer", REVOCATION_TIMER + revocation.id);
  }
}
