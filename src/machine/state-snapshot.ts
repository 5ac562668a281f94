/**
 * The format of a snapshot of the replicated state. Each piece starts with a tag, in this order:
 *
 *     version           the cluster version, which decides the format of the rest
 *     sessions          client sessions, each with its stored outcomes
 *     revocations       the revoked secrets, if there are any
 *     quota             the quota, once it is set
 *     diskQuota         the disk quota, once it is set
 *     kept              the space that failed jobs keep, for each quota that has fallen
 *     lastBackup        the time of the last backup, if there was one
 *     deadlines         the time of the cluster, and its deadlines
 *     leases            the leases, and their attachments
 *     headEnd           number of the pieces before it
 *     machine           the pieces of `RawMachine.snapshot`
 *     end               number of these pieces, index
 *
 * The handles of payloads are pieces of their own, without a tag. They precede the piece that refers to them.
 *
 * Pieces are small, however many sessions there are, so that writing or reading one does not block the node.
 */

import { ByteReader, ByteWriter } from "../base/codec/bytes.ts";
import type { Hole, PayloadHandle, SnapshotPiece } from "../base/codec/payload.ts";
import { nextPayload } from "../base/codec/value-codec.ts";
import { emptyTree } from "../base/collections/tree.ts";
import { readPrincipal, writePrincipal } from "../transport/protocol/entry.ts";
import { type Outcome, readOutcome, writeOutcome } from "../transport/protocol/outcome.ts";
import { type ClusterVersion, checkClusterVersion, FIRST_VERSION } from "./cluster-version.ts";
import { Deadlines } from "./deadlines.ts";
import { LeaseTable } from "./leases.ts";
import { HISTORY_PIECE, packPieces } from "./pieces.ts";
import { DEFAULT_DISK_QUOTA, type DiskQuota, type KeptByQuota, type KeptFailures, NONE_KEPT } from "./quota.ts";
import { RevocationList } from "./revocation-list.ts";
import { firstStoredNumber, newSession, type Session, type SessionTree, storeOutcome } from "./session.ts";

export const Tag = {
  sessions: 1,
  headEnd: 2,
  machine: 3,
  end: 4,
  deadlines: 5,
  leases: 6,
  revocations: 7,
  version: 8,
  lastBackup: 10,
  quota: 20,
  diskQuota: 21,
  keptMemory: 22,
  keptDisk: 23,
} as const;
const Item = { session: 1, outcome: 2, outcomeWithHoles: 3 } as const;

/** The content of a snapshot. It must not change while the pieces are read. */
export interface SnapshotContent {
  readonly version: ClusterVersion;
  readonly deadlines: Iterable<Uint8Array>;
  readonly leases: Iterable<Uint8Array>;
  readonly sessions: SessionTree;
  readonly revocations: Iterable<Uint8Array>;
  readonly quotaBytes: number;
  readonly diskQuota: DiskQuota;
  readonly kept: KeptByQuota;
  readonly lastBackupMs: number;
  readonly machine: Iterable<Uint8Array>;
}

/** @param payloads the list to which `state.machine` adds its handles */
export function* snapshotPieces(
  index: number,
  state: SnapshotContent,
  payloads: PayloadHandle[],
): Generator<SnapshotPiece> {
  for (const piece of taggedPieces(index, state, payloads)) {
    if (payloads.length > 0) yield payloads.splice(0);
    yield piece;
  }
}

/**
 * Passes on the pieces of a snapshot that belong into a backup. It leaves out the histories of changes and the sessions
 * with their results, because these can have data that was deleted, and a restore discards them anyway.
 */
export async function* selectLivePieces(pieces: AsyncIterable<SnapshotPiece>): AsyncGenerator<SnapshotPiece> {
  /** The handles of the next piece, and the number of pieces since the start or since `headEnd`. */
  const handles: SnapshotPiece[] = [];
  let count = 0;
  for await (const piece of pieces) {
    if (!(piece instanceof Uint8Array)) handles.push(piece);
    else if (piece[0] === Tag.sessions || (piece[0] === Tag.machine && piece[1] === HISTORY_PIECE)) handles.length = 0;
    else if (piece[0] === Tag.headEnd || piece[0] === Tag.end) {
      yield new ByteWriter(17).u8(piece[0]).u53(count).raw(piece.subarray(9)).finish();
      count = 0;
    } else {
      yield* handles.splice(0);
      yield piece;
      count++;
    }
  }
}

/** Yields the bytes among the pieces, and adds the handles to `payloads`. */
export async function* withoutHandles(
  pieces: AsyncIterable<SnapshotPiece>,
  payloads: PayloadHandle[],
): AsyncGenerator<Uint8Array> {
  for await (const piece of pieces) {
    if (piece instanceof Uint8Array) yield piece;
    else for (const payload of piece) payloads.push(payload);
  }
}

function* taggedPieces(index: number, state: SnapshotContent, payloads: PayloadHandle[]): Generator<Uint8Array> {
  let count = 0;
  for (const piece of headPieces(state, payloads)) {
    count++;
    yield piece;
  }
  yield new ByteWriter(9).u8(Tag.headEnd).u53(count).finish();
  count = 0;
  for (const bytes of state.machine) {
    count++;
    yield tagged(Tag.machine, bytes);
  }
  yield new ByteWriter(17).u8(Tag.end).u53(count).u53(index).finish();
}

function* headPieces(state: SnapshotContent, payloads: PayloadHandle[]): Generator<Uint8Array> {
  const { version, deadlines, leases, sessions, revocations, quotaBytes, diskQuota } = state;
  yield new ByteWriter(17)
    .u8(Tag.version)
    .u32(version.active)
    .u32(version.supported)
    .u53(version.supportedSinceMs)
    .finish();
  yield* packPieces(Uint8Array.of(Tag.sessions), itemsOf(sessions, payloads), (piece, write) => write(piece));
  yield* revocations;
  if (Number.isFinite(quotaBytes)) yield new ByteWriter(9).u8(Tag.quota).u53(quotaBytes).finish();
  if (diskQuota !== DEFAULT_DISK_QUOTA) {
    const { bytes, maxBytes, acceptedBytes } = diskQuota;
    yield new ByteWriter(25).u8(Tag.diskQuota).u53(bytes).u53(maxBytes).u53(acceptedBytes).finish();
  }
  for (const [tag, kept] of [
    [Tag.keptMemory, state.kept.memory],
    [Tag.keptDisk, state.kept.disk],
  ] as const) {
    if (kept === NONE_KEPT) continue;
    yield new ByteWriter(25).u8(tag).f64(kept.quotaBytes).u53(kept.bytes).f64(kept.fixedUntilMs).finish();
  }
  if (state.lastBackupMs > 0) yield new ByteWriter(9).u8(Tag.lastBackup).u53(state.lastBackupMs).finish();
  yield* deadlines;
  yield* leases;
}

const tagged = (tag: number, bytes: Uint8Array): Uint8Array =>
  new ByteWriter(1 + bytes.byteLength).u8(tag).raw(bytes).finish();

/** Yields functions that write one item each, so that a session with many outcomes can be split between pieces. */
function* itemsOf(sessions: SessionTree, payloads: PayloadHandle[]): Generator<(writer: ByteWriter) => void> {
  for (const [id, session] of sessions.entries()) {
    const { secret, principal, next, outcomes } = session;
    yield (writer) => writePrincipal(writer.u8(Item.session).u53(id).shortText(secret), principal).u53(next);
    let number = firstStoredNumber(session);
    for (const outcome of outcomes) yield (writer) => writeStoredOutcome(writer, number++, outcome, payloads);
  }
}

/** A session can be the last holder of a payload, because its job can end before the client receives the result. */
function writeStoredOutcome(writer: ByteWriter, number: number, outcome: Outcome, payloads: PayloadHandle[]): void {
  const holes = outcome.type === "applied" ? outcome.holes : undefined;
  writeOutcome(writer.u8(holes === undefined ? Item.outcome : Item.outcomeWithHoles).u53(number), outcome);
  if (holes === undefined) return;
  writer.count(holes.length);
  for (const { payload, bytesAfter } of holes) {
    writer.count(bytesAfter);
    payloads.push(payload);
  }
}

/** The parts of a snapshot before the pieces of the machine. */
interface SnapshotHead extends Omit<SnapshotContent, "deadlines" | "leases" | "revocations" | "machine"> {
  readonly deadlines: Deadlines;
  readonly leases: LeaseTable;
  readonly revocations: RevocationList;
}

/** @throws RangeError if the pieces are not a snapshot; as `checkClusterVersion` */
export async function readHead(
  pieces: AsyncIterator<Uint8Array>,
  payloads: PayloadHandle[],
  highestVersion: number,
): Promise<SnapshotHead> {
  let version = FIRST_VERSION;
  const sessions = new SessionsReader();
  const deadlines = new Deadlines();
  let quotaBytes = Number.POSITIVE_INFINITY;
  let diskQuota = DEFAULT_DISK_QUOTA;
  const kept = { memory: NONE_KEPT, disk: NONE_KEPT };
  let lastBackupMs = 0;
  const leases = new LeaseTable(deadlines);
  const revocations = new RevocationList(deadlines);
  for (let count = 0; ; count++) {
    const reader = await nextPiece(pieces);
    const tag = reader.u8();
    if (tag === Tag.headEnd) {
      checkCount("pieces before those of the machine", reader.u53(), count);
      const head = { version, deadlines, leases, revocations, quotaBytes, diskQuota, kept, lastBackupMs };
      return { ...head, sessions: sessions.finish() };
    }
    if (tag === Tag.sessions) sessions.read(reader, payloads);
    else if (tag === Tag.deadlines) deadlines.read(reader);
    else if (tag === Tag.leases) leases.read(reader);
    else if (tag === Tag.version) version = readVersion(reader, highestVersion);
    else if (tag === Tag.quota) quotaBytes = reader.u53();
    else if (tag === Tag.diskQuota)
      diskQuota = { bytes: reader.u53(), maxBytes: reader.u53(), acceptedBytes: reader.u53() };
    else if (tag === Tag.keptMemory) kept.memory = readKept(reader);
    else if (tag === Tag.keptDisk) kept.disk = readKept(reader);
    else if (tag === Tag.lastBackup) lastBackupMs = reader.u53();
    else if (tag === Tag.revocations) revocations.read(reader);
    else throw new RangeError(`unexpected piece with tag ${tag} among the sessions`);
  }
}

const readKept = (reader: ByteReader): KeptFailures => ({
  quotaBytes: reader.f64(),
  bytes: reader.u53(),
  fixedUntilMs: reader.f64(),
});

/** Reads only the first piece of a snapshot. @throws as `checkClusterVersion` */
export async function checkSnapshotVersion(pieces: AsyncIterable<SnapshotPiece>, highest: number): Promise<void> {
  for await (const piece of withoutHandles(pieces, [])) {
    if (piece[0] === Tag.version) readVersion(new ByteReader(piece.subarray(1)), highest);
    return;
  }
}

function readVersion(reader: ByteReader, highestVersion: number): ClusterVersion {
  const active = reader.u32();
  checkClusterVersion(active, highestVersion);
  return { active, supported: reader.u32(), supportedSinceMs: reader.u53() };
}

class SessionsReader {
  readonly #sessions: SessionTree = emptyTree();
  /** The session whose outcomes are being read. */
  #session: Session | null = null;
  /** The number of the command whose outcome comes next. */
  #number = 0;

  /** @throws RangeError if outcomes are missing */
  finish(): SessionTree {
    this.#endSession();
    return this.#sessions;
  }

  read(reader: ByteReader, payloads: PayloadHandle[]): void {
    while (reader.remaining > 0) {
      const item = reader.u8();
      const number = reader.u53();
      if (item === Item.session) {
        this.#endSession();
        this.#session = { ...newSession(0, reader.shortText(), readPrincipal(reader)), next: reader.u53() };
        this.#sessions.set(number, this.#session);
      } else if ((item === Item.outcome || item === Item.outcomeWithHoles) && this.#session !== null) {
        const { outcomes } = this.#session;
        if (outcomes.length > 0 && number !== this.#number) throw new RangeError("an outcome is out of order");
        const outcome = readCopiedOutcome(reader);
        const hasHoles = item === Item.outcomeWithHoles && outcome.type === "applied";
        storeOutcome(this.#session, hasHoles ? { ...outcome, holes: readHoles(reader, payloads) } : outcome);
        this.#number = number + 1;
      } else throw new RangeError(`unknown item ${item} among the sessions`);
    }
  }

  /** Checks that the last outcome that was read belongs to the session's last command. */
  #endSession(): void {
    const session = this.#session;
    if (session === null || session.outcomes.length === 0 || this.#number === session.next) return;
    throw new RangeError(
      `a session has outcomes before command ${this.#number}, but its next command is ${session.next}`,
    );
  }
}

/** Reads an outcome with a copy of its result. A view would keep the whole piece in memory. */
function readCopiedOutcome(reader: ByteReader): Outcome {
  const outcome = readOutcome(reader);
  return outcome.type === "applied" ? { ...outcome, result: new Uint8Array(outcome.result) } : outcome;
}

function readHoles(reader: ByteReader, payloads: PayloadHandle[]): Hole[] {
  const holes: Hole[] = [];
  for (let left = reader.count(); left > 0; left--)
    holes.push({ payload: nextPayload(payloads), bytesAfter: reader.count() });
  return holes;
}

/**
 * Yields the pieces of the machine.
 *
 * @throws RangeError at the end if pieces are missing, or belong to another index
 */
export async function* readMachine(pieces: AsyncIterator<Uint8Array>, index: number): AsyncGenerator<Uint8Array> {
  for (let count = 0; ; count++) {
    const reader = await nextPiece(pieces);
    const tag = reader.u8();
    if (tag === Tag.machine) yield reader.raw(reader.remaining);
    else if (tag !== Tag.end) throw new RangeError(`unexpected piece with tag ${tag} among those of the machine`);
    else {
      checkCount("pieces of the machine", reader.u53(), count);
      const actualIndex = reader.u53();
      if (actualIndex !== index) throw new RangeError(`the snapshot has index ${actualIndex}, not ${index}`);
      return;
    }
  }
}

function checkCount(items: string, written: number, read: number): void {
  if (written !== read) throw new RangeError(`the snapshot should have ${written} ${items}, but has ${read}`);
}

async function nextPiece(pieces: AsyncIterator<Uint8Array>): Promise<ByteReader> {
  const { done, value } = await pieces.next();
  if (done === true) throw new RangeError("the pieces of the snapshot end too early");
  return new ByteReader(value);
}
