/**
 * Collects the transitions that the machine emits for all queues, and checks that those of each job form a chain that
 * the guide allows.
 */

import type { JobCounts } from "../../../../../src/features/queue/machine/queries.ts";
import type { FailureCause, JobState } from "../../../../../src/features/queue/records.ts";
import type { QueueChange, TransitionType } from "../../../../../src/features/queue/transitions.ts";
import type { WorkloadContext } from "../../../workload.ts";
import type { LogObserver, MachineReader, ObservedMachineEvent } from "../log-observer.ts";
import { OPEN_STATES } from "./model-job.ts";

export interface LoggedTransition {
  readonly queue: string;
  readonly type: TransitionType;
  readonly id: string;
  readonly from: JobState | null;
  readonly to: JobState | null;
  readonly attempt: number;
  readonly at: number;
  /** Only set for a failure. */
  readonly cause: FailureCause | undefined;
}

/** The transitions that lead from one state to another. This is a separate copy, so that it also checks the real table. */
const TABLE: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  null: { waiting: "added", delayed: "added", "waiting-children": "added" },
  waiting: {
    waiting: "replaced rescheduled updated progress",
    delayed: "replaced rescheduled",
    "waiting-children": "rescheduled",
    active: "started",
    failed: "failed",
    null: "removed skipped",
  },
  delayed: {
    waiting: "due replaced rescheduled child-finished",
    delayed: "replaced rescheduled updated progress",
    "waiting-children": "rescheduled",
    failed: "failed",
    null: "removed skipped",
  },
  "waiting-children": {
    "waiting-children": "child-finished rescheduled updated progress",
    waiting: "child-finished rescheduled",
    delayed: "child-finished",
    failed: "failed",
    null: "removed",
  },
  active: {
    active: "progress cancelling updated",
    waiting: "attempt-failed returned",
    delayed: "attempt-failed returned",
    "waiting-children": "returned",
    completed: "completed",
    failed: "failed",
    null: "removed skipped",
  },
  completed: { completed: "updated progress", waiting: "retried", null: "removed" },
  failed: { failed: "updated progress", waiting: "retried", "waiting-children": "retried", null: "removed" },
};

type Context = Pick<WorkloadContext, "report"> & { readonly log: Pick<LogObserver, "on"> };
type Listener = (event: ObservedMachineEvent, emitted: readonly LoggedTransition[], machine: MachineReader) => void;

const countOpen = (state: JobState | null): number => Number(state !== null && OPEN_STATES.includes(state));

export class TransitionLog {
  readonly #context: Context;
  readonly #listeners: Listener[] = [];
  /** By the serial of the job. A job gets a new serial when it is retried. */
  readonly #states = new Map<number, JobState | null>();
  /** The number of jobs that have had no end, by queue. */
  readonly #openJobs = new Map<string, number>();
  #revision = 0;

  constructor(context: Context) {
    this.#context = context;
  }

  /** Calls the listener for each command and timer of queues, with the transitions that it has emitted. */
  on(listener: Listener = () => {}): void {
    if (this.#listeners.push(listener) > 1) return;
    this.#context.log.on("queues", (event, machine) => {
      const emitted = this.#read(machine);
      for (const one of this.#listeners) one(event, emitted, machine);
      const { queue } = (event.type === "command" && event.args ? event.args : {}) as { queue?: string };
      if (queue !== undefined) this.#checkEnds(queue, machine);
    });
  }

  /** Returns the number of unfinished jobs of a queue. */
  countOpen(queue: string): number {
    return this.#openJobs.get(queue) ?? 0;
  }

  #read(machine: MachineReader): LoggedTransition[] {
    const changes = machine.getChanges<QueueChange>(this.#revision + 1);
    this.#revision = changes.at(-1)?.revision ?? this.#revision;
    return changes.flatMap(({ change }) => {
      if (change.type !== "transitions") return [];
      const { queue, at } = change;
      return change.transitions.map(([type, id, serial, , from, to, attempt, details]) => {
        const cause = type === "failed" || type === "attempt-failed" ? (details?.cause ?? "error") : undefined;
        const transition = { queue, type, id, from, to, attempt, at, cause };
        this.#follow(serial, transition);
        return transition;
      });
    });
  }

  #follow(serial: number, { queue, type, id, from, to }: LoggedTransition): void {
    const known = this.#states.get(serial);
    const isNew = type === "added" || type === "retried";
    if (!TABLE[`${from}`]?.[`${to}`]?.split(" ").includes(type) || known !== (isNew ? undefined : from)) {
      this.#context.report("job-events", `job ${id} of ${queue} is ${known}, and "${type}" from ${from} to ${to}`);
    }
    this.#states.set(serial, to);
    this.#openJobs.set(queue, this.countOpen(queue) + countOpen(to) - countOpen(from));
  }

  #checkEnds(queue: string, machine: MachineReader): void {
    const counts = machine.query("counts", { queue }) as JobCounts;
    const [open, expected] = [OPEN_STATES.reduce((sum, one) => sum + counts[one], 0), this.countOpen(queue)];
    if (open === expected) return;
    this.#context.report("job-events", `${queue} has ${open} unfinished jobs, but ${expected} by its events`);
  }
}
