/**
 * The work that ends every command. A command calls `openQueue` for each queue that it changes. Afterwards, `settle`
 * emits the transitions of the queue's jobs, lets the leader check for idle workers, updates the queue's timer, and
 * deletes the queue if it is empty. It also updates the statistics, and warns of failures that no worker sees. The code
 * of the commands therefore does none of this.
 */

import type { Notice, Transition } from "../transitions.ts";
import { workerReportsOf } from "../waits/idle-workers.ts";
import { NO_STARTS, rateLimitEndMs } from "./limits.ts";
import { recordResumption } from "./longest-wait.ts";
import type { Context, QueueRow, QueueState, State } from "./state.ts";

const NEVER = Number.POSITIVE_INFINITY;
/** The maximum number of transitions in one change. With the longest ids and errors, it still fits into a message. */
const MAX_TRANSITIONS = 64;
/** A change also ends when its results and progress have reached this size. */
const MAX_VALUE_BYTES = 64 * 1024;
const NEW_QUEUE: QueueRow = {
  id: "",
  pause: null,
  limits: {},
  starts: NO_STARTS,
  timerMs: NEVER,
  staleAfter: null,
  waking: null,
  throttle: null,
};

/** Returns a queue that the running command may change. Creates it if it does not exist. */
export function openQueue(state: State, name: string): QueueState {
  if (!state.queues.has(name)) state.queueRows.put(name, NEW_QUEUE);
  const queue = state.queues.get(name) as QueueState;
  if (!state.opened.has(queue)) state.batch.countOutput(name, name); // Its last change, and its timer.
  state.opened.add(queue);
  return queue;
}

type Command = (state: State, args: never, context: Context) => unknown;

/**
 * Wraps each command, so that it calls `settle` for the queues that it has opened.
 *
 * @param afterDeletions runs when the history has deleted all jobs that it deletes in this command
 */
export function settling<Commands extends Readonly<Record<string, Command>>>(
  commands: Commands,
  afterDeletions: (state: State, context: Context) => void,
): Commands {
  const wrap =
    (run: Command): Command =>
    (state, args, context) => {
      try {
        const { sizes } = state.history;
        const result = run(state, args, context);
        state.history.trimToFit(sizes, context);
        afterDeletions(state, context);
        if (state.garbage.hasNew) state.garbage.deleteBatch(context);
        for (const queue of state.opened) settle(queue, context);
        reportEvictions(state, context);
        return result;
      } finally {
        for (const queue of state.opened) queue.transitions.length = queue.durationsMs.length = queue.emitted = 0;
        state.opened.clear();
        state.history.reset();
        state.garbage.hasNew = false;
        state.batch.reset();
      }
    };
  return Object.fromEntries(Object.entries(commands).map(([name, run]) => [name, wrap(run)])) as Commands;
}

/** Tells the subscribers of an open queue about something, after the transitions that came before it. */
export function notify(queue: QueueState, notice: Notice, context: Context): void {
  queue.state.batch.countOutput(queue.name, ...Object.values(notice));
  emitTransitions(queue, false, context);
  context.emit({ type: "notice", notice }, queue.name);
}

function emitTransitions(queue: QueueState, isDrained: boolean, context: Context): void {
  const { name } = queue;
  while (queue.emitted < queue.transitions.length) {
    const transitions: Transition[] = [];
    let bytes = 0;
    for (const transition of queue.transitions.slice(queue.emitted, queue.emitted + MAX_TRANSITIONS)) {
      transitions.push(transition);
      bytes += transition[7]?.value?.byteLength ?? 0;
      if (bytes >= MAX_VALUE_BYTES) break;
    }
    queue.emitted += transitions.length;
    const change = { type: "transitions", queue: name, at: context.loggedAt, transitions } as const;
    context.emit(isDrained && queue.emitted === queue.transitions.length ? { ...change, isDrained } : change, name);
  }
}

const isDrained = ({ lists, transitions }: QueueState): boolean =>
  lists.waiting.size + lists.active.size === 0 &&
  transitions.some(([type]) => type === "completed" || type === "failed");

function settle(queue: QueueState, context: Context): void {
  const { state, name } = queue;
  emitTransitions(queue, isDrained(queue), context);
  warnOfFailures(queue, context);
  workerReportsOf(context)?.handleChange(name);
  recordResumption(queue, context);
  const { timeOfDay = NEVER } = queue.dated.first ?? {};
  const hasCome = timeOfDay < context.loggedAt;
  setTimeOfDay(queue, hasCome ? NEVER : timeOfDay, context);
  const timerMs = hasCome ? 0 : nextWakeMs(queue);
  if (timerMs !== queue.row.timerMs) {
    queue.update({ timerMs });
    if (timerMs === NEVER) context.clearTimer(`queue ${name}`);
    else context.setTimer(`queue ${name}`, Math.max(0, timerMs - context.elapsedMs), "wake", { queue: name });
  }
  if (isEmpty(queue)) state.queueRows.delete(name, "");
  if (queue.transitions.length > 0 || state.queues.has(name)) {
    state.statistics.count(name, queue.transitions, 0, context.elapsedMs, state.queues);
  }
  if (queue.durationsMs.length > 0) workerReportsOf(context)?.handleDurations(name, queue.durationsMs);
}

/** Sets the timer for the first job that waits for a time of day. */
function setTimeOfDay(queue: QueueState, timeOfDay: number, context: Context): void {
  const { name, row } = queue;
  if (timeOfDay === (row.timerAt ?? NEVER)) return;
  const id = `time of day ${name}`;
  queue.update({ timerAt: timeOfDay === NEVER ? undefined : timeOfDay });
  if (timeOfDay === NEVER) context.clearTimer(id);
  else context.setTimer(id, timeOfDay - context.loggedAt, "timeOfDayDue", { queue: name }, { isTimeOfDay: true });
}

/** Reports the failed jobs that the history has deleted early. The command need not have opened their queues. */
function reportEvictions({ history, statistics, queues }: State, context: Context): void {
  for (const [queue, count] of history.evictions) {
    statistics.count(queue, [], count, context.elapsedMs, queues);
    context.warn({ type: "failed-jobs-evicted", queue, count });
  }
}

/** Warns of the jobs that have failed permanently without a worker. A worker reports the other failures itself. */
function warnOfFailures({ name, transitions }: QueueState, context: Context): void {
  for (const transition of transitions) {
    if (transition[0] !== "failed") continue;
    const [, job, , , , , , { cause, reason = "" } = {}] = transition;
    if (cause === "stalled" || cause === "child")
      context.warn({ type: "jobs-failed", queue: name, count: 1, job, reason });
  }
}

/**
 * Returns the time for the queue's timer: when a delay or a pause ends, a rate limit allows another job, or groups
 * still need new limits.
 */
function nextWakeMs({ row, lists, sleeping }: QueueState): number {
  if ((row.staleAfter ?? row.waking) !== null) return 0;
  const limitEndMs = rateLimitEndMs(row.limits, row.starts);
  return Math.min(
    lists.delayed.first?.dueMs ?? NEVER,
    sleeping.minKey()?.wakeMs ?? NEVER,
    limitEndMs,
    row.pause?.untilMs ?? NEVER,
    row.throttle?.untilMs ?? NEVER,
  );
}

function isEmpty({ state, name, row }: QueueState): boolean {
  // The table `jobs` needs no check, because each job keeps a row in `groups`. Jobs without a group keep the row "".
  const tables = [state.groups, state.deduplications, state.schedules, state.jobSchedulers, state.operations];
  if (row.pause !== null || row.timerMs !== NEVER || tables.some((table) => table.countOf(name) > 0)) return false;
  return Object.values(row.limits).every((limit) => limit === undefined);
}
