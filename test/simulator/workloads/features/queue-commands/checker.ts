/** Checks the rules that hold for any mix of commands. Unlike `QueueModel`, it does not predict what a command does. */

import type { JobRecordView } from "../../../../../src/features/queue/machine/bullmq/commands.ts";
import type { Pushed } from "../../../../../src/features/queue/machine/deduplication.ts";
import type { JobSchedulerRow } from "../../../../../src/features/queue/machine/state.ts";
import { type Child, isDependency, type OfJob } from "../../../../../src/features/queue/records.ts";
import { joinNames } from "../../../../../src/features/shared/checks.ts";
import type { ReportViolation } from "../../../invariants.ts";
import type { MachineReader } from "../log-observer.ts";
import type { LoggedTransition, TransitionLog } from "../queue-model/transition-log.ts";
import { type ArgsOf, QUEUES, REPEATED } from "./random-commands.ts";
import type { BrokenRule } from "./state-rules.ts";

/** The commands that may remove jobs. `push` may do so for `deduplication`, and a timer continues an operation. */
const REMOVING =
  /^(remove|removeJobScheduler|sweep|purge|obliterate|operation|continueOperation|push|addSchedulerJob)( |$)/;

const isOwn = (queue: string | undefined): boolean => QUEUES.some((name) => name === queue);
const recordOf = (job: OfJob, machine: MachineReader) => machine.query("record", job) as JobRecordView | null;

/** Returns the dependencies of a job that have no outcome. */
function pendingOf({ queue, id }: OfJob, machine: MachineReader): Child[] {
  const response = machine.query("children", { queue, id, first: 0, withResults: false }) as { page: Child[] } | null;
  return response?.page.filter((child) => isDependency(child) && child.outcome === undefined) ?? [];
}

export class CommandChecker {
  readonly #report: ReportViolation;
  /** The fencing token of the attempt that has completed a job, by the serial of the job. */
  readonly #completedBy = new Map<number, number>();
  /** The most recent number that `push` has used as an id, by queue. */
  readonly #numbers = new Map<string, number>();
  /** The jobs whose most recent event has left them finished, by `joinNames` of their queue and id. */
  readonly #finished = new Set<string>();
  /** The command that has most recently added a job, by the same key. */
  readonly #addedBy = new Map<string, string>();

  constructor(report: ReportViolation, transitions: TransitionLog) {
    this.#report = report;
    transitions.on((event, emitted, machine) => {
      const own = emitted.filter(({ queue }) => isOwn(queue));
      if (event.type === "timer") this.#check(event.id, own, machine);
      else if (event.result.type === "done" && isOwn((event.args as Partial<OfJob>).queue)) {
        this.#check(event.name, own, machine);
        const { name, args, result } = event;
        if (name === "push") this.#checkAdded(args as ArgsOf<"push">, result.value as Pushed[], own, machine);
        else this.#checkResponse(name, args, result.value, machine);
      }
    });
  }

  #check(command: string, emitted: readonly LoggedTransition[], machine: MachineReader): void {
    for (const transition of emitted) {
      const { queue, id, to } = transition;
      if (to === "completed" || to === "failed") this.#finished.add(joinNames(queue, id));
      else this.#finished.delete(joinNames(queue, id));
      this.#checkRemoval(command, transition);
      this.#checkDependencies(transition, machine);
      this.#checkJobSchedulers(command, transition, machine);
    }
    const broken = QUEUES.flatMap((queue) => machine.query("brokenRules", { queue }) as BrokenRule[]);
    for (const [invariant, detail] of broken) this.#report(invariant, `after ${command}: ${detail}`);
  }

  #checkResponse(name: string, args: unknown, response: unknown, machine: MachineReader): void {
    if (name === "obliterate" && response === "done") this.#checkObliterated(args as OfJob, machine);
    if (name !== "ack") return;
    const { acks } = args as ArgsOf<"ack">;
    for (const { id, serial = 0, token } of acks.filter((_, i) => (response as boolean[])[i])) {
      const first = this.#completedBy.get(serial) ?? token;
      if (first !== token) this.#report("queue-exact", `the attempts ${first} and ${token} have completed job ${id}`);
      this.#completedBy.set(serial, token);
    }
  }

  #checkAdded(
    request: ArgsOf<"push">,
    responses: readonly Pushed[],
    emitted: readonly LoggedTransition[],
    machine: MachineReader,
  ): void {
    for (const [i, { queue = request.queue, id: given, deduplication }] of request.jobs.entries()) {
      const { id, problem } = responses[i] as Pushed;
      // The response to a duplicate is the id of another job.
      if (problem !== undefined || deduplication !== undefined) continue;
      // In the same command, the history can drop a finished job, and a later entry can replace a job.
      const mayBeGone =
        this.#finished.has(joinNames(queue, id)) || emitted.some((one) => one.id === id && one.type === "removed");
      if (!mayBeGone && recordOf({ queue, id }, machine)?.data === undefined) {
        this.#report("queue-exact", `push returns "${id}", but ${queue} has no such job`);
      }
      if (given !== undefined) continue;
      const last = this.#numbers.get(queue) ?? 0;
      if (!(Number(id) > last)) this.#report("queue-exact", `${queue} uses the number ${id} after ${last}`);
      this.#numbers.set(queue, Number(id));
    }
  }

  #checkObliterated({ queue }: OfJob, machine: MachineReader): void {
    const counts = machine.query("counts", { queue }) as object;
    if (Object.values(counts).some(Boolean)) this.#report("queue-exact", `obliterate leaves ${JSON.stringify(counts)}`);
    this.#numbers.delete(queue);
  }

  #checkRemoval(command: string, { type, id, from }: LoggedTransition): void {
    const mayRemove = from === "active" ? command === "obliterate" : REMOVING.test(command);
    if (type === "removed" && !mayRemove) this.#report("queue-exact", `${command} removes the ${from} job ${id}`);
  }

  #checkDependencies({ queue, type, id }: LoggedTransition, machine: MachineReader): void {
    const [open] = type === "completed" ? pendingOf({ queue, id }, machine) : [];
    if (open !== undefined) this.#report("flows-exact", `job ${id} completes before its dependency ${open.id}`);
    const parent = type === "failed" ? recordOf({ queue, id }, machine)?.parent : undefined;
    const link = parent && pendingOf(parent, machine).find((one) => one.queue === queue && one.id === id);
    if (link !== undefined && link.onFailure !== "wait") {
      this.#report("flows-exact", `the parent of job ${id} does not follow the rule ${link.onFailure}`);
    }
  }

  /** Checks that a job scheduler keeps its next job, until a worker has had the chance to add the job after it. */
  #checkJobSchedulers(
    command: string,
    { queue, type, id, from, cause }: LoggedTransition,
    machine: MachineReader,
  ): void {
    if (type === "added") this.#addedBy.set(joinNames(queue, id), command);
    // Another job can reuse the id after the job of the scheduler has finished.
    if (this.#addedBy.get(joinNames(queue, id)) !== "addSchedulerJob") return;
    const isRemoved = type === "removed" && from !== "completed" && from !== "failed";
    const isCancelled = type === "cancelling" || (cause === "cancelled" && from !== "active");
    // `addSchedulerJob` can replace the job by a job with the same id.
    if (!isCancelled && (!isRemoved || recordOf({ queue, id }, machine)?.data !== undefined)) return;
    for (const scheduler of REPEATED) {
      if ((machine.query("jobScheduler", { queue, id: scheduler }) as JobSchedulerRow | null)?.job !== id) continue;
      this.#report("schedule-exact", `${command} takes job ${id} from the scheduler ${scheduler}`);
    }
  }
}
