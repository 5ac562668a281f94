/** Runs one machine without a cluster, with a clock that the test advances. */

import { Readable } from "node:stream";
import type { PayloadHandle } from "../../src/base/codec/payload.ts";
import { decodeValue } from "../../src/base/codec/value-codec.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { WAITS_ACTOR } from "../../src/features/queue/waits/idle-workers.ts";
import { predictTake } from "../../src/features/queue/waits/leader.ts";
import { type ApplyContext, type Attachments, Machines, type Timers } from "../../src/machine/index.ts";
import { type Quota, UNLIMITED } from "../../src/machine/quota.ts";
import type { AnyMachine } from "../../src/machine/typed/definition.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import {
  type CallResult,
  decodeCallResult,
  decodeTypedChanges,
  encodeCall,
  type MachineCall,
} from "../../src/transport/protocol/machine-calls.ts";

type Functions = Readonly<Record<string, (state: never, args: never, context: never) => unknown>>;
type ArgsOf<F> = F extends (state: never, args: infer Args, context: never) => unknown ? Args : never;
type ResultOf<F> = F extends (...args: never) => infer Result ? Result : never;

/**
 * A deliberate rejection of a call, with its code as the message. Apart from `OverQuota`, every other error of
 * `command`, `advance` and `endLease` is a bug, which a node would report as `machine-failed`.
 */
export class RejectedCall extends Error {}

export class TestMachine<C extends Functions, Q extends Functions> {
  readonly #definition: AnyMachine;
  readonly #machines: Machines;
  readonly #timers = new Map<string, { readonly id: string; readonly data: Uint8Array; readonly atMs: number }>();
  readonly #attached = new Map<string, { readonly lease: string; readonly data: Uint8Array }>();
  /** Called for each queue that a command reports to the idle workers. */
  protected onQueueChange: (queue: string) => void = () => {};
  #index = 1;
  /** The active cluster version. */
  version: number = CLUSTER_VERSIONS.highest;
  nowMs = 0;
  quota = UNLIMITED;
  /** The leader's wall clock. `advance` does not change it. */
  timeMs = 1_700_000_000_000;

  constructor(machine: AnyMachine & { readonly commands: C; readonly queries: Q }) {
    this.#definition = machine;
    this.#machines = new Machines(new KeyValueMachine(), [machine]);
  }

  /** Replaces the state of the machine by that of its own snapshot. */
  async restart(): Promise<void> {
    const payloads: PayloadHandle[] = [];
    await this.#machines.restore(Readable.from([...this.#machines.snapshot(payloads)]), payloads);
  }

  /** Trims the history of changes to its share of the quota, as a node does after its commands. */
  trim(): void {
    this.#machines.trim(this.quota.capacity, () => this.#context());
  }

  /** Applies a command, with the lease of that name if one is given. @throws RejectedCall */
  command<K extends keyof C & string>(name: K, args: ArgsOf<C[K]>, lease: string | null = null): ResultOf<C[K]> {
    const call = encodeCall(this.#definition, { type: "command", name, args });
    return resultIn(this.#machines.apply(call, this.#context(lease))) as ResultOf<C[K]>;
  }

  query<K extends keyof Q & string>(name: K, args: ArgsOf<Q[K]>): ResultOf<Q[K]> {
    const call = encodeCall(this.#definition, { type: "query", name, args });
    const { nowMs, quota } = this;
    return resultIn(this.#machines.query(call, { elapsedMs: nowMs, nowMs, quota })) as ResultOf<Q[K]>;
  }

  /** The value of each metric, by its name and the values of its labels. */
  get metrics(): Readonly<Record<string, unknown>> {
    const samples = this.#machines
      .metrics()
      .filter(({ name }) => name !== "conclave_machine_bytes")
      .flatMap(({ name, samples }) => samples.map((sample) => ({ name, ...sample })));
    return Object.fromEntries(
      samples.map(({ name, labels = {}, value }) => [[name, ...Object.values(labels)].join(" "), value]),
    );
  }

  /** The number of a queue's jobs for which a leader would notify idle workers. */
  countJobs(queue: string): number {
    return predictTake(this.#machines, this.quota, queue, this.nowMs).count;
  }

  /** The encoded response to a query, as a client receives it. */
  respondTo(call: MachineCall): Uint8Array {
    return this.#machines.query(encodeCall(this.#definition, call));
  }

  /** The changes of a topic, or of all topics if it is null. */
  changes(topic: string | null = null, fromRevision = 1): unknown[] {
    const page = decodeTypedChanges(this.respondTo({ type: "changes", topic, fromRevision, limit: 1_000_000 }));
    if (page.type !== "changes") return [page.type];
    const later = page.nextRevision > fromRevision ? this.changes(topic, page.nextRevision) : [];
    return [...page.changes.map(({ bytes }) => decodeValue(bytes)), ...later];
  }

  /**
   * Advances the clock, and fires the timers that expire, in order. `maxTimers` leaves the others for a later call.
   * Returns the ids of the timers that have fired.
   */
  advance(ms: number, maxTimers = Number.POSITIVE_INFINITY): string[] {
    const endMs = this.nowMs + ms;
    const fired: string[] = [];
    while (fired.length < maxTimers) {
      const [next] = [...this.#timers.values()].sort((a, b) => a.atMs - b.atMs);
      if (next === undefined || next.atMs > endMs) break;
      this.nowMs = Math.max(this.nowMs, next.atMs);
      this.#timers.delete(next.id);
      fired.push(next.id);
      this.#machines.fire(next.id, next.data, this.#context());
    }
    this.nowMs = endMs;
    return fired;
  }

  /** Fires the attachments of a lease. */
  endLease(lease: string): void {
    for (const [id, attachment] of this.#attached) {
      if (attachment.lease !== lease) continue;
      this.#attached.delete(id);
      this.#machines.fire(id, attachment.data, this.#context());
    }
  }

  get attachments(): number {
    return this.#attached.size;
  }

  get timers(): number {
    return this.#timers.size;
  }

  /** The size of a snapshot, and so of the whole state. */
  get bytes(): number {
    return [...this.#machines.snapshot()].reduce((sum, piece) => sum + piece.byteLength, 0);
  }

  /** The memory that counts for the quota. */
  get quotaBytes(): number {
    return this.#machines.bytes;
  }

  /** The whole state with its timers and attachments, to compare it with an earlier one. */
  get content(): string {
    const pieces = [...this.#machines.snapshot()].map((piece) => Buffer.from(piece).toString("hex"));
    return JSON.stringify([pieces, [...this.#timers.keys()], [...this.#attached.keys()]]);
  }

  #context(lease: string | null = null): ApplyContext {
    const attachments: Attachments = {
      hasLease: () => lease !== null,
      attach: (id, data = new Uint8Array(0)) => void this.#attached.set(id, { lease: lease ?? "", data }),
      detach: (id) => void this.#attached.delete(id),
    };
    const timers: Timers = {
      set: (id, delayMs, { data = new Uint8Array(0) } = {}) => {
        this.#timers.delete(id);
        this.#timers.set(id, { id, data, atMs: this.nowMs + Math.ceil(delayMs) });
      },
      clear: (id) => void this.#timers.delete(id),
      countAsFired() {},
    };
    return {
      caller: null,
      version: this.version,
      index: ++this.#index,
      position: 0,
      loggedAt: this.timeMs,
      elapsedMs: Math.floor(this.nowMs),
      timers,
      quota: this.quota,
      attachments,
      softStates: new Map([
        [
          WAITS_ACTOR,
          { handleChange: (queue: string) => this.onQueueChange(queue), handleTake() {}, handleDurations() {} },
        ],
      ]),
    };
  }
}

function resultIn(bytes: Uint8Array): unknown {
  const result: CallResult = decodeCallResult(bytes);
  if (result.type === "done") return result.value;
  throw new RejectedCall(result.code, { cause: result.message });
}

/** Returns a quota that rejects nothing, and has this memory for completed jobs, and again for failed jobs. */
export function quotaForHistory(bytes: number): Quota {
  const evictableBytes = { ...UNLIMITED.capacity.evictableBytes, failures: bytes };
  return { ...UNLIMITED, capacity: { ...UNLIMITED.capacity, historyBytes: bytes, evictableBytes } };
}
