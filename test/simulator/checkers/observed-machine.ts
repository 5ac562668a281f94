/** Wraps state machines to observe what the nodes apply. */

import { ByteWriter } from "../../../src/base/codec/bytes.ts";
import { crc32 } from "../../../src/base/codec/crc32.ts";
import type { PayloadHandle } from "../../../src/base/codec/payload.ts";
import { checksumOf } from "../../../src/base/codec/payload-checksum.ts";
import type { ApplyContext, RawMachine } from "../../../src/machine/index.ts";
import { HISTORY_PIECE } from "../../../src/machine/pieces.ts";
import { type Capacity, OverQuota, type Quota, StateQuota, UNLIMITED } from "../../../src/machine/quota.ts";

/** Returns a state machine that forwards to `machine` everything except the given methods. */
export function overrideMachine(machine: RawMachine, overrides: Partial<RawMachine>): RawMachine {
  const forwarded: Record<string, unknown> = { ...overrides };
  for (let object: object = machine; object !== Object.prototype; object = Object.getPrototypeOf(object)) {
    for (const name of Object.getOwnPropertyNames(object)) {
      if (name === "constructor" || Object.hasOwn(forwarded, name)) continue;
      const value: unknown = Reflect.get(machine, name);
      if (typeof value === "function") forwarded[name] = value.bind(machine);
      else Object.defineProperty(forwarded, name, { enumerable: true, get: () => Reflect.get(machine, name) });
    }
  }
  return forwarded as unknown as RawMachine;
}

/** Calls `onApplied` after each command. */
export const observeCommands = (
  machine: RawMachine,
  onApplied: (command: Uint8Array, context: ApplyContext, result: Uint8Array) => void,
): RawMachine =>
  overrideMachine(machine, {
    apply: (command, context) => {
      const result = machine.apply(command, context);
      onApplied(command, context, result);
      return result;
    },
  });

export interface StateObserver {
  /** Returns true if `checkState` should be called before a command of the entry at `index`. */
  needsState(index: number): boolean;
  /** Receives the digest of the current state. */
  checkState(digest: number): void;
  /**
   * Called after each command and timer, `ageHistory`, `upgrade`, the activation of the custom machine, and after `trim`
   * has dropped old changes or evictable data.
   */
  applied(index: number, command: Uint8Array, result: Uint8Array): void;
  /** Called after a command has added payloads. @param growth that of all payloads, minus the freed memory */
  payloadsAdded(index: number, bytes: number, growth: number): void;
  /** Called when a quota has rejected a command. */
  rejected(): void;
  /** Called when the state is larger than the quota allows, or the wrong data was evicted. */
  exceeded(detail: string): void;
  /** Returns true if the fault `double-apply` is due, so that the next command is applied twice. */
  shouldApplyTwice(): boolean;
  /** Called when a command was applied twice, and the second time has changed the state. */
  diverged(): void;
  /** Called after a snapshot was restored, with the digest of its state. */
  restored(digest: number): void;
}

/**
 * Wraps a state machine so that it reports to `observer`. The wrapper splits snapshots into small parts, so that even a
 * small state is transferred in several parts.
 */
export function observeState(machine: RawMachine, observer: StateObserver): RawMachine {
  let hasAged = false;
  /** The quota after the previous entry; 0 if the next entry has to evict failed jobs under that quota too. */
  let fittingQuotaBytes = 0;
  /** `ageHistory` gets no index, so the next timer or the `trim` of the same entry reports it. */
  const reportAging = (index: number): void => {
    if (hasAged) observer.applied(index, NO_RESULT, NO_RESULT);
    hasAged = false;
  };
  let isCustomActive = machine.custom?.isActive;
  /** The activation calls no method of the machine, so the `trim` of the same entry reports it. */
  const reportActivation = (index: number): void => {
    if (isCustomActive !== machine.custom?.isActive) observer.applied(index, NO_RESULT, NO_RESULT);
    isCustomActive = machine.custom?.isActive;
  };
  const beforeCommand = (index: number): void => {
    reportAging(index);
    if (observer.needsState(index)) observer.checkState(digestOf(machine));
  };
  const withPayloadCount = (context: ApplyContext): ApplyContext => {
    const [payloadBytes, bytes] = [machine.payloadBytes, machine.bytes];
    const countPayloads = (addedBytes: number): void => {
      context.countPayloads?.(addedBytes);
      const freedBytes = Math.max(0, bytes - machine.bytes);
      observer.payloadsAdded(context.index, addedBytes, machine.payloadBytes - payloadBytes - freedBytes);
    };
    return { ...context, countPayloads };
  };
  /** Also reports a command that the quota rejects, because all nodes have to reject the same commands. */
  const applyOrReject = (command: Uint8Array, context: ApplyContext): Uint8Array => {
    try {
      return machine.apply(command, withPayloadCount(context));
    } catch (error) {
      if (!(error instanceof OverQuota)) throw error;
      observer.applied(context.index, command, NO_RESULT);
      observer.rejected();
      throw error;
    }
  };
  return overrideMachine(machine, {
    trim: (room, getContext) => {
      const context = getContext();
      const { index, quota } = context;
      reportAging(index);
      reportActivation(index);
      if (Number.isFinite(quota.bytes)) beforeCommand(index);
      const before = machine.bytes;
      const failedBytes = machine.evictableBytes("failures");
      machine.trim(room, getContext);
      const problem = checkEvictable(machine, context, room, failedBytes);
      if (problem !== null) observer.exceeded(problem);
      const failedBytesLeft = machine.evictableBytes("failures");
      if (context.version >= 2 && quota.bytes < fittingQuotaBytes && failedBytesLeft < failedBytes)
        observer.exceeded(`lost failed jobs, because the quota fell from ${fittingQuotaBytes} to ${quota.bytes} bytes`);
      fittingQuotaBytes = failedBytesLeft <= quota.capacity.evictableBytes.failures ? quota.bytes : 0;
      const { bytes } = machine;
      if (bytes !== before) observer.applied(index, NO_RESULT, new ByteWriter().u53(bytes).finish());
      if (bytes - keptBytesOf(machine, quota) > quota.bytes)
        observer.exceeded(`${bytes} bytes, with a quota of ${quota.bytes}`);
    },
    ageHistory: () => {
      machine.ageHistory();
      hasAged = true;
    },
    apply: (command, context) => {
      beforeCommand(context.index);
      const result = applyOrReject(command, context);
      if (observer.shouldApplyTwice()) {
        const correct = digestOf(machine);
        machine.apply(command, { ...context, quota: UNLIMITED, holes: [] });
        if (digestOf(machine) !== correct) observer.diverged();
      }
      observer.applied(context.index, command, result);
      return result;
    },
    fire: (id, data, context, kind) => {
      beforeCommand(context.index);
      machine.fire(id, data, withPayloadCount(context), kind);
      observer.applied(context.index, new ByteWriter().text(id).raw(data).finish(), NO_RESULT);
    },
    upgrade: (context) => {
      beforeCommand(context.index);
      machine.upgrade?.(context);
      observer.applied(context.index, NO_RESULT, NO_RESULT);
    },
    snapshot: (payloads, version) => {
      observer.checkState(digestOf(machine));
      return split(machine.snapshot(payloads, version));
    },
    restore: async (parts, payloads) => {
      await machine.restore(joinParts(parts), payloads);
      isCustomActive = machine.custom?.isActive;
      fittingQuotaBytes = 0;
      observer.restored(digestOf(machine));
    },
  });
}

/** Returns the memory that failed jobs may keep outside of the quota, because the quota has fallen. */
const keptBytesOf = (machine: RawMachine, quota: Quota): number =>
  quota instanceof StateQuota ? Math.min(quota.kept.memory.bytes, machine.evictableBytes("failures")) : 0;

/**
 * Checks after `trim` that the evictable data fits into its budget, and that failed jobs have shrunk last.
 *
 * @param room the capacity before `trim`
 * @param failedBytes the memory of the failed jobs before `trim`
 */
function checkEvictable(
  machine: RawMachine,
  context: ApplyContext,
  room: Capacity,
  failedBytes: number,
): string | null {
  const { quota, version } = context;
  const caches = machine.evictableBytes("caches");
  const limiters = machine.evictableBytes("limiters");
  const failures = machine.evictableBytes("failures");
  // A history gets a tenth of the free memory. In a cluster that is more than 90 % full, this is an upper bound.
  const freeBytes = 10 * Math.max(room.historyBytes, quota.capacity.historyBytes);
  const minLimiterBytes = Math.max(0.05 * freeBytes, 0.01 * quota.bytes) + 1;
  const minCacheBytes = version < 2 ? 0 : 0.05 * freeBytes + 1;
  const keyBytes = (caches > minCacheBytes ? caches : 0) + (limiters > minLimiterBytes ? limiters : 0);
  const sizes = `caches have ${caches} bytes, limiters ${limiters}, failed jobs ${failures}, and ${freeBytes} are free`;
  const budgetBytes = Math.max(0.9 * freeBytes + 1, keptBytesOf(machine, quota));
  if (keyBytes + failures > budgetBytes) return `the evictable data exceeds its budget: ${sizes}`;
  const isEarly = failures < failedBytes && keyBytes > 0;
  return isEarly ? `failed jobs were evicted before keys: ${sizes}` : null;
}

/** Returns a CRC of the state's sizes, snapshot and payloads. Nodes with equal states must agree on all three. */
export function digestOf(machine: RawMachine): number {
  const payloads: PayloadHandle[] = [];
  let digest = crc32(`${machine.bytes} ${machine.evictableBytes()} ${machine.payloadBytes}`);
  for (const piece of machine.snapshot(payloads)) digest = crc32(piece, digest);
  return addPayloads(digest, payloads);
}

/** Returns the handles in a state. A handle that several rows share occurs several times. */
export function payloadsOf(machine: RawMachine): PayloadHandle[] {
  const payloads: PayloadHandle[] = [];
  for (const _ of machine.snapshot(payloads));
  return payloads;
}

/** Adds those properties of payloads to a CRC that are the same on all nodes. */
export const addPayloads = (digest: number, payloads: readonly PayloadHandle[]): number =>
  payloads.reduce((sum, one) => crc32(`${one.id} ${one.byteLength} ${checksumOf(one)},`, sum), digest);

const NO_RESULT = new Uint8Array(0);
const MAX_PART_BYTES = 512;
/** The second byte of each part of a snapshot. It tells whether the part ends one of the machine's pieces. */
const LAST_PART = 1;
const OTHER_PART = 0;

/** Each part of a history starts with `HISTORY_PIECE` too, so that backups leave it out. */
function toPart(kind: number, piece: Uint8Array, offset: number): Uint8Array {
  const mark = piece[0] === HISTORY_PIECE ? HISTORY_PIECE : 0;
  return new ByteWriter()
    .u8(mark)
    .u8(kind)
    .raw(piece.subarray(offset, offset + MAX_PART_BYTES))
    .finish();
}

function* split(pieces: Iterable<Uint8Array>): Generator<Uint8Array> {
  for (const piece of pieces) {
    let offset = 0;
    for (; offset + MAX_PART_BYTES < piece.byteLength; offset += MAX_PART_BYTES)
      yield toPart(OTHER_PART, piece, offset);
    yield toPart(LAST_PART, piece, offset);
  }
}

const concatParts = (parts: readonly Uint8Array[]): Uint8Array =>
  parts.reduce((piece, part) => piece.raw(part.subarray(2)), new ByteWriter()).finish();

/** Joins the parts that `split` has made into the original pieces of the snapshot. */
export async function* joinParts(parts: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const pending: Uint8Array[] = [];
  for await (const part of parts) {
    pending.push(part.slice());
    if (part[1] === LAST_PART) yield concatParts(pending.splice(0));
  }
}
