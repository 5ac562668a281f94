/**
 * Reports each command and timer in the log once, when the first node has applied it. From these reports, the
 * checkers of the features work out which client must hold a lock or a job. They do not trust the state machines.
 */

import type { Hole } from "../../../../src/base/codec/payload.ts";
import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import type { Emission } from "../../../../src/client/machine-client.ts";
import { encodeQuery } from "../../../../src/features/key-value/commands.ts";
import { decodeChanges, type Change as KeyChange } from "../../../../src/features/key-value/responses.ts";
import { BUILT_IN_MACHINES } from "../../../../src/features/machines.ts";
import { WAITS_ACTOR, type WorkerReports, workerReportsOf } from "../../../../src/features/queue/waits/idle-workers.ts";
import { predictTake } from "../../../../src/features/queue/waits/leader.ts";
import type { ApplyContext, MachineWarning, RawMachine } from "../../../../src/machine/index.ts";
import { OverQuota, UNLIMITED } from "../../../../src/machine/quota.ts";
import type { AnyMachine } from "../../../../src/machine/typed/definition.ts";
import {
  type CallResult,
  decodeCall,
  decodeCallResult,
  decodeTypedChanges,
  encodeCall,
} from "../../../../src/transport/protocol/machine-calls.ts";
import { describeCall } from "../../../../src/transport/protocol/target.ts";
import { overrideMachine } from "../../checkers/observed-machine.ts";
import type { WorkloadContext } from "../../workload.ts";
import { PayloadContents } from "./payload-contents.ts";
import { TimerChecker } from "./timer-checker.ts";

export type ObservedMachineEvent =
  | { readonly type: "command"; readonly name: string; readonly args: unknown; readonly result: CallResult }
  | { readonly type: "timer"; readonly id: string };

/** Reads the state of a machine right after an event. */
export interface MachineReader {
  query(name: string, args?: unknown): unknown;
  getChanges<Change>(fromRevision: number): Emission<Change>[];
  /** Returns the state of all machines, with its payloads. */
  snapshot(): Iterable<Uint8Array>;
}

type ObserverListener = (event: ObservedMachineEvent, machine: MachineReader) => void;

const findDefinition = (machine: string): Pick<AnyMachine, "name" | "key"> =>
  BUILT_IN_MACHINES.find(({ name }) => name === machine) ?? { name: machine };

const NEVER_REJECTED = ["take", "extend", "giveBack", "progress", "nack", "cancel", "retry", "sweep"];
const MAX_CHANGES = 1_000;
const ROUNDING_MS = 1;

export class LogObserver {
  readonly timers: TimerChecker;
  /** The warnings of all commands so far. */
  readonly warnings: MachineWarning[] = [];
  /** For each queue, the jobs that could start after the most recent command that has reported it to the idle workers. */
  readonly offeredJobs = new Map<string, number>();
  /** The queues that were reported since the most recent event of their machine. */
  readonly #reportedQueues = new Set<string>();
  readonly #context: WorkloadContext;
  /** By the name of the state machine. */
  readonly #listeners = new Map<string, ObserverListener[]>();
  readonly #spaces: { readonly name: string; readonly listener: (change: KeyChange) => void; next: number }[] = [];
  /** The newest command or timer that any node has applied. */
  #last = { index: 0, position: 0, elapsedMs: 0 };
  #latestTimeMs = 0;
  /** The leader's time of day in the most recent entry. */
  loggedAt = 0;
  /** The quota of the node that has applied the newest command. */
  #quota = UNLIMITED;
  /** The ids that are attached to leases. They are kept apart from the timers, because a timer can have the same id. */
  readonly #attached = new Set<string>();
  readonly #payloads = new PayloadContents();

  constructor(context: WorkloadContext) {
    this.#context = context;
    this.timers = new TimerChecker(context);
  }

  /**
   * The elapsed time of the newest command. The elapsed time that a call sees lies between the values of this property
   * at the start and at the end of the call.
   */
  get elapsedMs(): number {
    return this.#last.elapsedMs;
  }

  /** The latest time of day that any leader has given to a command. */
  get latestTimeMs(): number {
    return this.#latestTimeMs;
  }

  /**
   * Starts a stopwatch. The returned function gives an upper bound for the time since then, by any clock of the
   * cluster.
   */
  startStopwatch(): () => number {
    const { nowMs, fastestClock } = this.#context;
    const [startMs, elapsedMs] = [nowMs(), this.elapsedMs];
    return () => Math.max((nowMs() - startMs) * fastestClock, this.elapsedMs - elapsedMs) + ROUNDING_MS;
  }

  /** Calls the listener for each command and timer of a state machine. */
  on(machine: string, listener: ObserverListener): void {
    this.#listeners.set(machine, [...(this.#listeners.get(machine) ?? []), listener]);
  }

  /** Calls the listener for each change in the key space of a feature. */
  onKeys(name: string, listener: (change: KeyChange) => void): void {
    this.#spaces.push({ name, listener, next: 1 });
  }

  /** Wraps the state machines of a node, so that they report to this observer. */
  observe(machines: RawMachine): RawMachine {
    return overrideMachine(machines, {
      apply: (command, context) => {
        if (!this.#isNew(context)) return machines.apply(command, context);
        if (!this.#context.isUpgrade && context.version !== machines.highestVersion) {
          this.#context.report("new-cluster-version", `entry ${context.index} has cluster version ${context.version}`);
        }
        const result = this.#apply(machines, command, context);
        this.#reportCommand(machines, command, this.#payloads.fill(result, context.holes));
        this.#reportKeys(machines);
        return result;
      },
      upgrade: (context) =>
        machines.upgrade?.(this.#isNew(context) ? { ...context, ...this.#observeEffects(machines, context) } : context),
      // Observes timers here too, because evicting a key clears its timer.
      trim: (room, getContext) =>
        machines.trim(room, () => {
          const context = getContext();
          return this.#isNew(context) ? this.#observeEffects(machines, context) : context;
        }),
      fire: (id, data, context, kind) => {
        if (!this.#isNew(context)) {
          machines.fire(id, data, context, kind);
          return;
        }
        if (kind !== "attachment") this.timers.fire(id);
        else if (!this.#attached.delete(id))
          this.#context.report("timer-safety", `${id} fires, although it is not attached`);
        machines.fire(id, data, this.#observeEffects(machines, context), kind);
        this.#reportKeys(machines);
        const end = id.indexOf(":");
        const machine = id.slice(0, end);
        this.#report(machines, machine, { type: "timer", id: id.slice(end + 1) });
      },
    });
  }

  /** Checks here that the disk quota lets workers take and end jobs, because that error need not reach the workload. */
  #apply(machines: RawMachine, command: Uint8Array, context: ApplyContext): Uint8Array {
    try {
      return machines.apply(command, this.#observeEffects(machines, context));
    } catch (error) {
      const { name } = describeCall(command);
      if (error instanceof OverQuota && error.owner.isDisk === true && NEVER_REJECTED.includes(name)) {
        this.#context.report("payloads-bounded", `entry ${context.index}: the disk quota rejects "${name}"`);
      }
      throw error;
    }
  }

  /** Returns true if no node has applied this command or timer before. */
  #isNew(context: ApplyContext): boolean {
    const { index, position, elapsedMs, loggedAt: timeMs } = context;
    const last = this.#last;
    if (index < last.index || (index === last.index && position <= last.position)) return false;
    this.timers.advance(context);
    this.#quota = context.quota;
    this.#last = { index, position, elapsedMs };
    this.loggedAt = timeMs;
    this.#latestTimeMs = Math.max(this.#latestTimeMs, timeMs);
    return true;
  }

  #observeEffects(machines: RawMachine, context: ApplyContext): ApplyContext {
    const waits = workerReportsOf(context);
    const reports: WorkerReports = {
      handleChange: (queue) => {
        this.#reportedQueues.add(queue);
        waits?.handleChange(queue);
      },
      handleTake: (...report) => waits?.handleTake(...report),
      handleDurations: (...report) => waits?.handleDurations(...report),
    };
    return {
      ...context,
      countPayloads: (bytes) => {
        this.#payloads.addFrom(machines);
        context.countPayloads?.(bytes);
      },
      warn: (warning) => {
        this.warnings.push(warning);
        context.warn?.(warning);
      },
      softStates: new Map([[WAITS_ACTOR, reports]]),
      timers: {
        ...context.timers,
        set: (id, delayMs, options) => {
          this.timers.set(id, delayMs, options);
          context.timers.set(id, delayMs, options);
        },
        clear: (id) => {
          this.timers.clear(id);
          context.timers.clear(id);
        },
      },
      attachments: {
        ...context.attachments,
        attach: (id, data) => {
          context.attachments.attach(id, data);
          this.#attached.add(id);
        },
        detach: (id) => {
          this.#attached.delete(id);
          context.attachments.detach(id);
        },
      },
    };
  }

  #reportKeys(machines: RawMachine): void {
    for (const space of this.#spaces) {
      const query = {
        op: "changes",
        prefix: "",
        isExact: false,
        fromRevision: space.next,
        limit: MAX_CHANGES,
      } as const;
      const page = decodeChanges(machines.query(encodeQuery(query, space.name)));
      if (page.type !== "changes") throw new RangeError(`the changes of ${space.name} are ${page.type}`);
      space.next = page.nextRevision;
      for (const change of page.changes) space.listener(change);
    }
  }

  #reportCommand(machines: RawMachine, command: Uint8Array, result: Uint8Array): void {
    const { machine } = describeCall(command);
    if (!this.#listeners.has(machine)) return;
    const decoded = decodeCallResult(result);
    // Skips a command that did not run, because its arguments might be invalid.
    if (decoded.type !== "done" && ["BAD_CALL", "MACHINE_INACTIVE"].includes(decoded.code)) return;
    const call = decodeCall(command, findDefinition(machine));
    if (call.type !== "command") return;
    const { name, args } = call;
    this.#report(machines, machine, { type: "command", name, args, result: decoded });
  }

  #report(machines: RawMachine, machine: string, event: ObservedMachineEvent): void {
    const reader: MachineReader = {
      query: (name, args) => {
        const holes: Hole[] = [];
        const call = encodeCall(findDefinition(machine), { type: "query", name, args });
        const response = machines.query(call, { elapsedMs: 0, nowMs: this.elapsedMs, holes, quota: this.#quota });
        const result = decodeCallResult(this.#payloads.fill(response, holes));
        if (result.type !== "done") throw new RangeError(`${machine}.${name} returns ${JSON.stringify(result)}`);
        return result.value;
      },
      getChanges: <Change>(fromRevision: number) => {
        const query = { type: "changes", topic: null, fromRevision, limit: MAX_CHANGES } as const;
        const page = decodeTypedChanges(machines.query(encodeCall({ name: machine }, query)));
        if (page.type !== "changes") throw new RangeError(`the changes of ${machine} are ${page.type}`);
        return page.changes.map(({ revision, bytes }) => ({ revision, change: decodeValue(bytes) as Change }));
      },
      snapshot: () => this.#payloads.snapshotOf(machines),
    };
    for (const queue of machine === "queues" ? this.#reportedQueues : []) {
      const { count, hold } = predictTake(machines, this.#quota, queue, this.elapsedMs);
      this.offeredJobs.set(queue, count);
      if (hold === null) this.#reportedQueues.delete(queue); // The leader checks a held-back queue after every entry.
    }
    for (const listener of this.#listeners.get(machine) ?? []) listener(event, reader);
  }
}
