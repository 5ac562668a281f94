/** A call with the state before it, and functions that tell which jobs the call concerns. */

import type { JobsOptions } from "bullmq";
import type { FlowNode } from "./calls.ts";
import type { JobView, QueueEvent, QueueView, WorkerSettings } from "./side.ts";

/** A call with its target. */
export interface Step {
  readonly name: string;
  readonly args: unknown;
  readonly queue: string;
  /** The id of the job, for a call on a job. */
  readonly id?: string;
  readonly token: "right" | "wrong" | "0";
  /** The object through which the job is read and changed. */
  readonly via: "worker" | "queue";
}

/** The result of a call, its events, and the state after it. */
export interface Observation {
  result: unknown;
  queues: (Omit<QueueView, "jobs"> & { events: QueueEvent[] })[];
  jobs: JobView[];
}

/** A call, and the state on Redis before it. */
export interface Situation extends Step, Omit<Observation, "result"> {
  readonly job: JobView | undefined;
  readonly nowMs: number;
  readonly settings: WorkerSettings;
  /** The names of the queues. */
  readonly names: readonly string[];
}

export const argsOf = ({ args }: Step) => (args ?? {}) as Record<string, unknown>;
export const jobsIn = ({ jobs, queue }: Situation, state: unknown): JobView[] =>
  jobs.filter((job) => job.queue === queue && job.state === state);
export const hasOpenChildren = ({ dependencies: { unprocessed = [], failed = [] } }: JobView): boolean =>
  unprocessed.length + failed.length > 0;
export const byKey = (a: JobView, b: JobView): number => a.key.localeCompare(b.key);

export const eventsOf = ({ queues }: Observation): QueueEvent[][] => queues.map(({ events }) => events);
export const parentOf = ({ jobs }: Situation, child: JobView | undefined): JobView | undefined =>
  jobs.find(({ key }) => key === child?.parentKey);

export const isScheduled = ({ queues, names }: Situation, job: JobView): boolean =>
  queues[names.indexOf(job.queue)]?.schedulers.some(({ key, next }) => job.id === `repeat:${key}:${next}`) === true;
export const isFinished = ({ state }: JobView): boolean => state === "completed" || state === "failed";

export function ancestorsOf(situation: Situation, job: JobView | undefined): JobView[] {
  const parent = parentOf(situation, job);
  return parent === undefined ? [] : [parent, ...ancestorsOf(situation, parent)];
}

/** Returns the jobs that a call can take from their parents. */
export function detachedBy(situation: Situation): JobView[] {
  const { name, job, jobs, queue, settings } = situation;
  const { type } = argsOf(situation);
  if (name === "clean") return jobsIn(situation, type === "wait" ? "waiting" : type);
  if (name === "drain") return ["waiting", "prioritized", "delayed"].flatMap((state) => jobsIn(situation, state));
  if (name === "obliterate") return jobs.filter((one) => one.queue === queue);
  if (job === undefined) return [];
  if (name === "removeUnprocessedChildren") return jobs.filter(({ parentKey }) => parentKey === job.key);
  if (name === "remove" || name === "removeChildDependency") return [job];
  const hasRetention = ![undefined, false].includes((job.opts.removeOnFail ?? settings.removeOnFail) as boolean);
  return name === "moveToFailed" && hasRetention ? [job, ...jobsIn(situation, "failed")] : [];
}

/** Returns the jobs that a call adds, each with the name of its queue. */
export function addedBy({
  name,
  args,
  queue,
  names,
}: Situation): { readonly queue: string; readonly opts: JobsOptions }[] {
  const flatten = (node: FlowNode): FlowNode[] => [node, ...(node.children ?? []).flatMap(flatten)];
  if (name === "addBulk") return (args as JobsOptions[]).map((opts) => ({ queue, opts }));
  const nodes = ["add", "addChild", "addFlow"].includes(name) ? flatten(args as FlowNode) : [];
  return nodes.map((node) => ({ queue: names[node.queue] ?? queue, opts: node.opts }));
}
