/**
 * Answers `job.patched`, and keeps its guards from swapping the results of parallel branches.
 *
 * Only their order distinguishes calls with the same name. An `await` of `job.patched` delays its branch by a
 * microtask, so another branch can overtake it. No function can see whether its boolean is awaited. So each guard starts
 * a chain of microtasks, which run directly before those of its branch, and each call notes the most recent of them as
 * its *tick*. Calls are *even* if they have the same tick, because they then have the order that they would have without
 * the guards. They also count as even if each follows a guard of its own, as when every branch awaits one.
 *
 * A *round* has the calls between two outcomes. If it has a guard and repeats a name, a mark in the journal stores its
 * timing. A run with another timing blocks the job.
 */

import { type CountedPromise, countHandlers } from "../../../../base/async/handlers.ts";
import { encodeText } from "../../../../base/codec/bytes.ts";
import { sha256 } from "../../../../base/codec/sha256.ts";
import { isMark, type Step, type StepName, toMarkName } from "../../journal.ts";
import { guardChangesOrder, guardNeedsAwait } from "./errors.ts";
import type { JournalCopy } from "./journal-copy.ts";

/** The length of each chain. */
const MAX_TICKS = 50;
/** The timing of an even round. Like every value in a journal, a timing is JSON. */
const EVEN = '"even"';

interface Tick {
  readonly guard: number;
  readonly count: number;
  /** True if the guard came after a tick, so that an earlier guard might already have delayed its branch. */
  readonly isLate: boolean;
}

/** Null stands for an unknown tick. */
type Ticks = readonly (Tick | null)[];

/** The tick before the first microtask of a chain. */
const AT_ONCE: Tick = { guard: 0, count: 0, isLate: false };

const nameOf = ({ type, name }: StepName): string => `${type} ${name}`;

/** Release 0.1.0 has stored the answers of `job.patched` without a value. */
const isOldPatch = ({ type, value }: Step): boolean => type === "patched" && value === undefined;

function findRepeated(calls: readonly StepName[]): StepName | undefined {
  const names = new Set<string>();
  return calls.find((call) => names.size === names.add(nameOf(call)).size);
}

function isEven(ticks: Ticks): boolean {
  const [first] = ticks;
  if (ticks.length < 2) return true;
  if (!ticks.every((tick) => tick !== null && tick.count === first?.count)) return false;
  const guardCount = new Set(ticks.map((tick) => tick?.guard)).size;
  return guardCount === 1 || (guardCount === ticks.length && !ticks.some((tick) => tick?.isLate));
}

/** Groups ticks by their keys, and returns the groups that are not even. */
function findUneven<Key>(ticks: readonly (readonly [Key, Tick | null])[]): (readonly [Key, Ticks])[] {
  const groups = Array.from(
    Map.groupBy(ticks, ([key]) => key),
    ([key, all]) => [key, all.map(([, tick]) => tick)] as const,
  );
  return groups.filter(([, group]) => !isEven(group));
}

/** The calls of one moment, from its first guard on. */
interface Timing {
  tick: Tick | null;
  readonly calls: (readonly [name: string, tick: Tick | null])[];
  /** The branches continue in the order in which they have made other calls, or have awaited an outcome. */
  readonly otherCalls: (Tick | null)[];
  readonly awaits: (readonly [outcome: object, tick: Tick | null])[];
}

const newTiming = (tick: Tick | null): Timing => ({ tick, calls: [], otherCalls: [], awaits: [] });

export class Guards {
  readonly #copy: JournalCopy;
  /** The outcomes that several branches await, in an order that a guard might have changed. */
  readonly #reordered = new WeakMap<object, Ticks>();
  #hasOldGuard = false;
  // The remaining fields are about the current round.
  #calls: StepName[] = [];
  #isEven = true;
  /** The timing of an uneven round is the hash of these two: the number of calls before each guard, and the uneven ticks. */
  #guardPlaces: number[] = [];
  #uneven: Ticks[] = [];
  /** The answers that have the timing of release 0.1.0. */
  #promises: CountedPromise<boolean>[] = [];
  #lacksMark: boolean | undefined;
  /** Null while no guard can have changed the order of calls. */
  #timing: Timing | null = null;

  constructor(copy: JournalCopy) {
    this.#copy = copy;
  }

  /** @param hold resolves after all other calls of this moment */
  ask(name: string, hold: () => Promise<void>): boolean {
    const answer = this.#copy.answerPatch(name);
    const patch = this.#copy.findPatch(name);
    const isOld = patch !== undefined && isOldPatch(patch) && patch.after <= this.#copy.receivedOrder;
    this.#hasOldGuard ||= isOld;
    if (isOld && this.#isUnmarked) {
      // Release 0.1.0 has resumed the branch after all others, and only a promise can repeat that. It counts as true,
      // and `endRound` blocks a function that does not await it.
      const promise = countHandlers(hold().then(() => true));
      this.#promises.push(promise);
      return promise as unknown as boolean;
    }
    this.#timing ??= newTiming(AT_ONCE);
    const { calls, otherCalls, awaits } = this.#timing;
    void this.#count(this.#timing, this.#guardPlaces.push(calls.length + otherCalls.length + awaits.length));
    return answer;
  }

  /**
   * Is called when the function has got an outcome. It trusts the order in a job whose guard 0.1.0 has stored, because that
   * release stored no timing, and so each such job would be blocked without a remedy.
   */
  beginRound(outcome: object): void {
    const ticks = this.#reordered.get(outcome);
    if (ticks !== undefined && !this.#hasOldGuard) this.#resumeInUnknownOrder(ticks);
  }

  addCall(call: StepName, outcome: CountedPromise<unknown>): void {
    outcome.onHandler = () => this.#timing?.awaits.push([outcome, this.#timing.tick]);
    this.#calls.push(call);
    this.#timing?.calls.push([nameOf(call), this.#timing.tick]);
  }

  /** Notes a call such as `log`. */
  addOtherCall(): void {
    this.#timing?.otherCalls.push(this.#timing.tick);
  }

  endMoment(): void {
    const timing = this.#timing;
    if (timing === null) return;
    this.#timing = null;
    for (const [, ticks] of findUneven(timing.calls)) {
      this.#isEven = false;
      this.#uneven.push(ticks);
    }
    for (const [outcome, ticks] of findUneven(timing.awaits)) this.#reordered.set(outcome, ticks);
    if (!isEven(timing.otherCalls)) this.#resumeInUnknownOrder(timing.otherCalls);
  }

  /** Is called when the function waits for its next outcome. Returns an error if its calls might be in another order. */
  endRound(): Error | null {
    this.endMoment();
    const repeated = this.#calls.length > 1 ? findRepeated(this.#calls) : undefined;
    const error = repeated === undefined ? null : this.#compareTiming(repeated);
    this.#calls = [];
    this.#guardPlaces = [];
    this.#isEven = true;
    this.#uneven = [];
    this.#promises = [];
    this.#lacksMark = undefined;
    this.#timing = null;
    return error;
  }

  /** True if earlier runs have stored two calls with one name in this round, but not the timing of the round. */
  get #isUnmarked(): boolean {
    const stored = this.#copy.selectRound();
    this.#lacksMark ??= !stored.some((step) => isMark(step, "timing")) && findRepeated(stored) !== undefined;
    return this.#lacksMark;
  }

  #resumeInUnknownOrder(cause: Ticks): void {
    this.#uneven.push(cause);
    this.#timing = newTiming(null);
  }

  #compareTiming(repeated: StepName): Error | null {
    const stored = this.#copy.selectRound();
    const hasOldTiming = this.#promises.length > 0;
    const isAwaited = hasOldTiming && this.#promises.every(({ handlerCount }) => handlerCount > 0);
    if (!isAwaited && (hasOldTiming || (stored.some(isOldPatch) && this.#isUnmarked))) return guardNeedsAwait(repeated);
    const timing = this.#isEven
      ? EVEN
      : `"${sha256(encodeText(JSON.stringify([this.#guardPlaces, this.#uneven]))).slice(0, 16)}"`;
    const mark = stored.find((step) => isMark(step, "timing"));
    const expected = mark?.value ?? (stored.some(({ type }) => type !== "patched") ? EVEN : timing);
    if (timing !== expected) return guardChangesOrder(repeated);
    const after = this.#copy.receivedOrder;
    if (mark === undefined && (this.#guardPlaces.length > 0 || !this.#isEven) && !hasOldTiming)
      this.#copy.storeLater({ ...toMarkName("timing", after), after, value: timing });
    return null;
  }

  async #count(timing: Timing, guard: number): Promise<void> {
    const isLate = timing.tick !== AT_ONCE;
    for (let count = 1; count <= MAX_TICKS; count++) {
      await undefined;
      if (timing.tick !== null) timing.tick = count < MAX_TICKS ? { guard, count, isLate } : null;
    }
  }
}
