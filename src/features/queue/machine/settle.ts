/**
 * The work that ends every command. A command calls `openQueue` for each queue that it changes. Afterwards, `settle`
 * notifies the takers, which are the requests that wait for that queue's jobs, updates its timer, and deletes the queue
 * if it is empty. The code of the commands therefore does none of this.
 */

import { availableJobs } from "./groups.ts";
import { NO_STARTS, nextRoomMs } from "./limits.ts";
import type { Context, QueueRow, QueueState, State } from "./state.ts";

const NEVER = Number.POSITIVE_INFINITY;
const NEW_QUEUE: QueueRow = {
  id: "",
  isPaused: false,
  limits: {},
  starts: NO_STARTS,
  timerMs: NEVER,
  staleAfter: null,
};

/** Returns a queue that the running command may change. Creates it if it does not exist. */
export function openQueue(state: State, name: string, context: Context): QueueState {
  if (!state.queues.has(name)) state.queueRows.put(name, NEW_QUEUE);
  const queue = state.queues.get(name) as QueueState;
  if (!state.opened.has(queue)) state.opened.set(queue, availableJobs(queue, context));
  return queue;
}

type Command = (state: State, args: never, context: Context) => unknown;

/** Wraps each command, so that it calls `settle` for the queues that it has opened. */
export function settling<Commands extends Readonly<Record<string, Command>>>(commands: Commands): Commands {
  const wrap =
    (run: Command): Command =>
    (state, args, context) => {
      try {
        const result = run(state, args, context);
        for (const [queue, availableBefore] of state.opened) settle(queue, availableBefore, context);
        return result;
      } finally {
        state.opened.clear();
      }
    };
  return Object.fromEntries(Object.entries(commands).map(([name, run]) => [name, wrap(run)])) as Commands;
}

function settle(queue: QueueState, availableBefore: number, context: Context): void {
  const available = availableJobs(queue, context);
  // Notifies only if there are new jobs, or more jobs than the notified takers want. Otherwise a taker that has just
  // got its share of a burst would be notified again, and take jobs from the shares of other takers.
  if (available > Math.min(availableBefore, queue.idle.notifiedJobs)) queue.idle.notify(available, context);
  const { state, name } = queue;
  const timerMs = nextWakeMs(queue);
  if (timerMs !== queue.row.timerMs) {
    queue.update({ timerMs });
    if (timerMs === NEVER) context.clearTimer(`queue ${name}`);
    else context.setTimer(`queue ${name}`, Math.max(0, timerMs - context.elapsedMs), "wake", { queue: name });
  }
  if (isEmpty(queue)) state.queueRows.delete(name, "");
}

/**
 * Returns the time for the queue's only timer: when a delay ends, a rate limit has room again, or groups still need new
 * limits.
 */
function nextWakeMs({ row, lists, sleeping }: QueueState): number {
  if (row.staleAfter !== null) return 0;
  const roomMs = nextRoomMs(row.limits, row.starts);
  return Math.min(lists.delayed.first?.dueMs ?? NEVER, sleeping.minKey()?.wakeMs ?? NEVER, roomMs);
}

function isEmpty({ state, name, row }: QueueState): boolean {
  // The table `jobs` needs no check, because each job keeps a row in `groups`. Jobs without a group keep the row "".
  const tables = [state.groups, state.idleTakers, state.deduplications, state.schedules];
  if (row.isPaused || row.timerMs !== NEVER || tables.some((table) => table.countOf(name) > 0)) return false;
  return Object.values(row.limits).every((limit) => limit === undefined);
}
