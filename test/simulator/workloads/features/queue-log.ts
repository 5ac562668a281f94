/** The jobs of a queue, and the clients that have taken them, according to the log. */

import type { Pushed } from "../../../../src/features/queue/machine/deduplication.ts";
import type { JobCounts } from "../../../../src/features/queue/machine/queries.ts";
import type { TakeResponse } from "../../../../src/features/queue/machine/take.ts";
import { type AssignedJob, consumerOf } from "../../../../src/features/queue/protocol.ts";
import { joinNames } from "../../../../src/features/shared/checks.ts";
import type { FeatureContext } from "./feature.ts";
import type { GrantLog } from "./grant-checker.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";
import type { LoggedTransition } from "./queue-model/transition-log.ts";

/** The arguments of a command that concerns a job. */
interface JobArgs {
  readonly queue?: string;
  readonly id?: string;
  readonly consumer?: string;
  readonly first?: number;
  readonly acks?: readonly { readonly id: string; readonly token: number }[];
}

/** Returns the name of a job as a grant. */
export const getJobName = (id: string): string => `job ${id}`;

export class QueueLog implements GrantLog {
  onEnd: (name: string) => void = () => {};
  readonly #context: FeatureContext;
  readonly #queue: string;
  readonly #pushed = new Set<string>();
  /** How each completed job has ended: with the token that acknowledged it, or as failed. */
  readonly #completed = new Map<string, number | "failed">();
  /** The tokens with which each job was taken, oldest first. */
  readonly #tokens = new Map<string, number[]>();
  /** The id of the job that each consumer has received most recently. */
  readonly #consumers = new Map<string, string>();
  /** The tokens of jobs that were returned, or not acknowledged in time. */
  readonly #endedTokens = new Set<number>();

  constructor(context: FeatureContext, queue: string) {
    this.#context = context;
    this.#queue = queue;
    context.transitions.on((event, emitted, machine) => this.#applied(event, emitted, machine));
  }

  /** The number of jobs that are not completed. */
  get openJobs(): number {
    return this.#pushed.size - this.#completed.size;
  }

  isHolder(name: string, token: number): boolean {
    return this.#tokens.get(name)?.at(-1) === token && !this.#endedTokens.has(token);
  }

  getPosition(name: string, token: number): number {
    return 1 + (this.#tokens.get(name)?.indexOf(token) ?? -1);
  }

  #applied(event: ObservedMachineEvent, emitted: readonly LoggedTransition[], machine: MachineReader): void {
    if (event.type === "command") {
      const args = (event.args ?? {}) as JobArgs;
      if (args.queue !== this.#queue) return;
      if (event.result.type === "done") this.#commandApplied(event.name, args, event.result.value);
    } else if (["job", "take"].some((kind) => event.id.startsWith(`${kind} ${joinNames(this.#queue, "")}`))) {
      // These timers fire if jobs were not acknowledged in time.
      for (const { id, queue, from, to } of emitted) {
        if (queue !== this.#queue || from !== "active") continue;
        this.#endGrant(id);
        if (to === "failed") this.#complete(id, "failed");
      }
    }
    const { waiting, delayed, active } = machine.query("counts", { queue: this.#queue }) as JobCounts;
    const count = waiting + delayed + active;
    if (count !== this.openJobs) this.#report(`contains ${count} jobs instead of ${this.openJobs}`);
  }

  #commandApplied(command: string, { id = "", consumer = "", first = 0, acks = [] }: JobArgs, result: unknown): void {
    for (const [i, job] of (command === "take" ? (result as TakeResponse).jobs : []).entries()) {
      this.#consumers.set(consumerOf(consumer, first + i), job.id);
      this.#taken(job);
    }
    if (result === false || result === null) return;
    for (const { id, isDuplicate } of command === "push" ? (result as Pushed[]) : []) {
      if (isDuplicate) continue;
      if (this.#pushed.has(id)) this.#report(`contains job ${id} twice`);
      this.#pushed.add(id);
    }
    for (const { id, token } of acks.filter((_, i) => (result as boolean[])[i])) {
      const newest = this.#tokens.get(getJobName(id))?.at(-1) ?? 0;
      if (newest > token) this.#report(`accepts token ${token} for job ${id}, which was taken again with ${newest}`);
      this.#complete(id, token);
    }
    if (command === "nack") this.#endGrant(id);
    if (command === "giveBack") this.#endGrant(this.#consumers.get(consumer) ?? "");
    if (result === "failed") this.#complete(id, "failed");
  }

  #taken({ id, token }: AssignedJob): void {
    const name = getJobName(id);
    const tokens = this.#tokens.get(name) ?? [];
    this.#tokens.set(name, tokens);
    const newest = tokens.at(-1) ?? 0;
    if (token < newest) this.#context.report("fencing-tokens", `${name} is taken with token ${token} after ${newest}`);
    if (this.#completed.has(id)) this.#report(`gives out job ${id}, which is completed`);
    if (token <= newest) return; // The client has repeated its request.
    tokens.push(token);
    this.onEnd(name);
  }

  #endGrant(id: string): void {
    const name = getJobName(id);
    this.#endedTokens.add(this.#tokens.get(name)?.at(-1) ?? 0);
    this.onEnd(name);
  }

  /** Records the end of a job. The same end can be recorded twice, because a client can repeat its request. */
  #complete(id: string, by: number | "failed"): void {
    const before = this.#completed.get(id);
    if (before !== undefined && before !== by) this.#report(`completes job ${id} twice: ${before}, then ${by}`);
    if (!this.#pushed.has(id)) this.#report(`completes job ${id}, which was never added`);
    this.#completed.set(id, by);
  }

  #report(detail: string): void {
    this.#context.report("queue-exact", `the queue ${this.#queue} ${detail}`);
  }
}
