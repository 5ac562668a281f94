/**
 * A *moment* lasts until the microtasks have run out, and so ends before any timer or I/O. Code that is still in the
 * moment in which it was resumed has therefore awaited only promises that needed neither.
 */

export interface Moment {
  readonly isOver: boolean;
}

/** A moment outlasts this many calls of `process.nextTick` in a row, with which wrappers of callbacks continue. */
const TICKS = 4;

/** A saved copy, because the fake timers of test runners replace this function. */
const { nextTick } = process;

let current = { isOver: true };
let ticksLeft = 0;

/** Returns the current moment. All callers within one moment share its cost. */
export function beginMoment(): Moment {
  ticksLeft = TICKS;
  if (current.isOver) {
    current = { isOver: false };
    awaitMicrotasks();
  }
  return current;
}

/** A tick that a microtask has requested runs after all microtasks. */
const awaitMicrotasks = (): void => void Promise.resolve().then(requestTick);
const requestTick = (): void => nextTick(countTick);

function countTick(): void {
  if (--ticksLeft > 0) awaitMicrotasks();
  else current.isOver = true;
}
