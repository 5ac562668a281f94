/**
 * Checks whether a history is linearizable: whether its results could have come from a single copy of the data, if
 * every call took effect at one moment between its start and its end (Herlihy and Wing, 1990).
 *
 * The algorithm is the search of Wing and Gong with the memoization of Lowe ("Testing for linearizability", 2017). It
 * goes through the results in the order in which they arrived. Before each result, it tries which of the concurrent
 * calls took effect first, and never visits the same state twice. Linearizability is local, so each key is checked
 * separately. Only keys that one call uses together, as a transaction does, are checked together.
 *
 * A call with an unknown outcome stays concurrent with everything after it, which makes a naive search exponential.
 * Three rules limit the search:
 *
 * - It first tries explanations in which at most one such call takes effect before each result, then two, then any
 *   number.
 * - Equal calls are interchangeable: only the earliest unused one is tried.
 * - If a state was reached before with a subset of the same unknown calls, the search does not continue from it again.
 */

import type { Call, Moment } from "./history.ts";

/** The sequential behaviour of the data. States, operations and results are plain data. */
export interface Model<State, Operation, Result> {
  /** The state of a key before the first call. */
  readonly initialState: State;
  /** Returns the key, or keys, that an operation uses. Without this method, all operations are checked together. */
  keyOf?(operation: Operation): string | readonly string[];
  /**
   * Returns the possible states after the operation: none if it could not have had this result, and several if the
   * result does not determine the state.
   *
   * @param outcome null if the result is unknown
   */
  step(state: State, operation: Operation, outcome: { readonly result: Result } | null): readonly State[];
  /** Returns the same string for equal states, and different strings for different states. */
  describeState(state: State): string;
  /** Returns the same string for equal operations, and different strings for different operations. */
  describeOperation(operation: Operation): string;
  describeResult(result: Result): string;
  /**
   * Returns true if the results show that the first of two concurrent calls took effect before the second. An optional
   * hint that shortens the search.
   */
  mustPrecede?(first: CompletedOperation<Operation, Result>, second: CompletedOperation<Operation, Result>): boolean;
}

interface CompletedOperation<Operation, Result> {
  readonly operation: Operation;
  readonly result: Result;
}

/** The reason why `checkLinearizability` has not accepted a history. */
export interface Finding<Operation = unknown, Result = unknown> {
  /** `undecided`: the search was stopped because it took too many steps. */
  readonly type: "violation" | "undecided";
  /** The key, or the keys that were checked together. */
  readonly key: string;
  /** The calls up to the first result that could not be explained. */
  readonly calls: readonly Call<Operation, Result>[];
  /** The calls as a table, with the result that could not be explained. */
  readonly explanation: string;
}

const MAX_STEPS = 2_000_000;
/**
 * For each attempt of the search: the maximum number of calls with an unknown outcome that take effect before each
 * result.
 */
const MAX_UNKNOWN_CALLS = [1, 2, Number.POSITIVE_INFINITY];
/** Remembering a state costs one more step for each 64 characters. */
const CHARACTERS_PER_STEP = 64;
const MAX_LINES = 40;
const MAX_STATES_SHOWN = 5;

/**
 * Checks whether a history is linearizable.
 *
 * @param options `maxSteps`: the maximum number of search steps for each key; default 2,000,000, which take some
 * seconds
 * @returns null if the history is linearizable
 */
export function checkLinearizability<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  history: Iterable<Call<Operation, Result>>,
  { maxSteps = MAX_STEPS } = {},
): Finding<Operation, Result> | null {
  let undecided: Finding<Operation, Result> | null = null;
  const calls = [...history];
  const groupOf = groupKeys(calls.map(({ operation }) => keysOf(model, operation)));
  for (const [key, group] of groupBy(calls, ({ operation }) => groupOf(keysOf(model, operation)))) {
    const finding = checkKey(model, key, group, maxSteps);
    if (finding?.type === "violation") return finding;
    undecided ??= finding;
  }
  return undecided;
}

function checkKey<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  key: string,
  calls: readonly Call<Operation, Result>[],
  maxSteps: number,
): Finding<Operation, Result> | null {
  const results = getResults(model, calls);
  const search = new Search(model, results, getUnknownCalls(model, calls), maxSteps);
  for (const maxUnknown of MAX_UNKNOWN_CALLS) {
    if (search.run(maxUnknown)) return null;
    if (!search.wasLimited || search.stepsLeft <= 0) break;
  }
  const type = search.stepsLeft <= 0 ? "undecided" : "violation";
  const unexplained = results[search.explained]?.call;
  const shown = unexplained === undefined ? calls : calls.filter(({ start }) => start.order <= unexplained.endOrder);
  const explanation = explain(model, type, key, shown, unexplained?.endOrder, search.states);
  return { type, key, calls: shown, explanation };
}

interface CompletedCall<Operation, Result> extends CompletedOperation<Operation, Result> {
  readonly startOrder: number;
  readonly endOrder: number;
  /** The bit that stands for this call in a set of calls. Concurrent calls have different bits. */
  readonly bit: bigint;
}

/** The arrival of a result. */
interface ReceivedResult<Operation, Result> {
  readonly call: CompletedCall<Operation, Result>;
  /** The calls with a known result that were running at this moment, starting with `call`. */
  readonly concurrent: readonly NextCall<Operation, Result>[];
}

/** A call that can take effect next. */
interface NextCall<Operation, Result> {
  readonly call: CompletedCall<Operation, Result>;
  /** The bits of the calls that must take effect before it. */
  readonly after: bigint;
}

/** Returns the results in the order in which they arrived. */
function getResults<State, Operation, Result>(
  { mustPrecede = () => false }: Model<State, Operation, Result>,
  calls: readonly Call<Operation, Result>[],
): ReceivedResult<Operation, Result>[] {
  const completed = calls.flatMap(({ operation, start, outcome }) =>
    outcome === null
      ? []
      : [{ operation, result: outcome.result, startOrder: start.order, endOrder: outcome.end.order }],
  );
  const byStart = completed.toSorted((a, b) => a.startOrder - b.startOrder);
  const byEnd = completed.toSorted((a, b) => a.endOrder - b.endOrder);
  let running: CompletedCall<Operation, Result>[] = [];
  let started = 0;
  return byEnd.map(({ endOrder }) => {
    for (let next = byStart[started]; next !== undefined; next = byStart[++started]) {
      if (next.startOrder > endOrder) break;
      running.push({ ...next, bit: findFreeBit(running) });
    }
    running.sort((a, b) => a.endOrder - b.endOrder);
    const concurrent = running.map((call) => {
      const preceding = running.filter((other) => other !== call && mustPrecede(other, call));
      return { call, after: preceding.reduce((bits, { bit }) => bits | bit, 0n) };
    });
    const [call, ...others] = running;
    if (call?.endOrder !== endOrder) throw new RangeError("a call has ended before it started");
    running = others;
    return { call, concurrent };
  });
}

function findFreeBit(running: readonly { readonly bit: bigint }[]): bigint {
  const used = running.reduce((bits, { bit }) => bits | bit, 0n);
  let bit = 1n;
  while ((used & bit) !== 0n) bit <<= 1n;
  return bit;
}

/** Calls of the same operation whose outcome is unknown, in the order in which they started. */
interface UnknownCalls<Operation> {
  readonly operation: Operation;
  readonly calls: readonly { readonly startOrder: number; readonly bit: bigint }[];
}

/**
 * Returns the calls with an unknown outcome, grouped by operation. The latest operations come first, because most calls
 * take effect soon or never.
 */
function getUnknownCalls<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  calls: readonly Call<Operation, Result>[],
): UnknownCalls<Operation>[] {
  const unknown = calls
    .filter(({ outcome }) => outcome === null)
    .sort((a, b) => a.start.order - b.start.order)
    .map(({ operation, start }, i) => ({ operation, startOrder: start.order, bit: 1n << BigInt(i) }));
  const groups = groupBy(unknown, ({ operation }) => model.describeOperation(operation)).values();
  return [...groups]
    .flatMap((equal) => equal.slice(0, 1).map(({ operation }) => ({ operation, calls: equal })))
    .reverse();
}

/** A partial explanation of the history. */
interface PartialExplanation<State> {
  /** The number of results that are explained. */
  readonly explained: number;
  /** The bits of the running calls that have taken effect before their result arrived. */
  readonly applied: bigint;
  /** The bits of the calls with an unknown outcome that have taken effect. */
  readonly unknownApplied: bigint;
  readonly state: State;
}

class Search<State, Operation, Result> {
  /** The highest number of results that any order of the calls explains. */
  explained = 0;
  /** The descriptions of the states that are possible after the first `explained` results. */
  states = new Set<string>();
  /** True if `maxUnknown` has cut the search short, so that a run with a higher limit might succeed. */
  wasLimited = false;
  stepsLeft: number;
  readonly #model: Model<State, Operation, Result>;
  readonly #results: readonly ReceivedResult<Operation, Result>[];
  readonly #unknownCalls: readonly UnknownCalls<Operation>[];
  /** For each number of explained results: the unknown calls with which each state was reached. */
  #visited: readonly Map<string, bigint[]>[] = [];

  constructor(
    model: Model<State, Operation, Result>,
    results: readonly ReceivedResult<Operation, Result>[],
    unknownCalls: readonly UnknownCalls<Operation>[],
    maxSteps: number,
  ) {
    this.#model = model;
    this.#results = results;
    this.#unknownCalls = unknownCalls;
    this.stepsLeft = maxSteps;
  }

  /**
   * Searches depth first. Does not use recursion, because a long history would exceed the call stack.
   *
   * @param maxUnknown the maximum number of unknown calls that take effect before each result
   * @returns true if all results are explained
   */
  run(maxUnknown: number): boolean {
    this.wasLimited = false;
    this.explained = 0;
    this.#visited = Array.from({ length: this.#results.length + 1 }, () => new Map());
    const start: PartialExplanation<State> = {
      explained: 0,
      applied: 0n,
      unknownApplied: 0n,
      state: this.#model.initialState,
    };
    this.#visit(start);
    const path = [this.#explainNext(start, maxUnknown)];
    for (let last = path.at(-1); last !== undefined; last = path.at(-1)) {
      const { value: progress } = last.next();
      if (progress === undefined) path.pop();
      else if (progress.explained === this.#results.length) return true;
      else if (this.#visit(progress)) path.push(this.#explainNext(progress, maxUnknown));
    }
    return this.#results.length === 0;
  }

  /** Yields the explanations of one more result. Explanations with fewer unknown calls come first. */
  *#explainNext(from: PartialExplanation<State>, maxUnknown: number): Generator<PartialExplanation<State>, undefined> {
    const next = this.#results[from.explained];
    if (next === undefined) return;
    const { call, concurrent } = next;
    const explained = from.explained + 1;
    if ((from.applied & call.bit) !== 0n) {
      yield { ...from, explained, applied: from.applied ^ call.bit };
      return;
    }
    let level = [from];
    for (let unknown = 0; level.length > 0; unknown++) {
      // The loop also visits what it appends: any number of concurrent calls can take effect first.
      for (const progress of level) {
        for (const candidate of concurrent) {
          const { bit } = candidate.call;
          if ((progress.applied & bit) !== 0n || (candidate.after & ~progress.applied) !== 0n) continue;
          for (const state of this.#model.step(progress.state, candidate.call.operation, candidate.call)) {
            if (candidate.call === call) yield { ...progress, explained, state };
            else this.#addTo(level, { ...progress, applied: progress.applied | bit, state });
          }
        }
      }
      if (unknown === maxUnknown) {
        this.wasLimited ||= this.#unknownCalls.length > 0;
        return;
      }
      level = this.#applyUnknownCall(level, call.endOrder);
    }
  }

  /** Returns all states in which one more unknown call has taken effect that started before `endOrder`. */
  #applyUnknownCall(level: readonly PartialExplanation<State>[], endOrder: number): PartialExplanation<State>[] {
    const next: PartialExplanation<State>[] = [];
    for (const progress of level) {
      for (const { operation, calls } of this.#unknownCalls) {
        const call = calls.find(({ bit }) => (progress.unknownApplied & bit) === 0n);
        if (call === undefined || call.startOrder > endOrder) continue;
        const unknownApplied = progress.unknownApplied | call.bit;
        for (const state of this.#model.step(progress.state, operation, null)) {
          this.#addTo(next, { ...progress, unknownApplied, state });
        }
      }
    }
    return next;
  }

  #addTo(level: PartialExplanation<State>[], progress: PartialExplanation<State>): void {
    if (this.#visit(progress)) level.push(progress);
  }

  /**
   * Marks a state as visited. Returns false if it was reached before with a subset of the same unknown calls. Also
   * returns false once `stepsLeft` is used up, which ends every loop of the search.
   */
  #visit({ explained, applied, unknownApplied, state }: PartialExplanation<State>): boolean {
    if (this.stepsLeft <= 0) return false;
    const description = this.#model.describeState(state);
    const key = `${applied.toString(36)} ${description}`;
    const visited = this.#visited[explained];
    const visits = visited?.get(key);
    this.stepsLeft -= 1 + (visits?.length ?? 0) + description.length / CHARACTERS_PER_STEP;
    if (visits === undefined) visited?.set(key, [unknownApplied]);
    else if (visits.some((earlier) => (earlier & unknownApplied) === earlier)) return false;
    else visits.push(unknownApplied);
    if (explained > this.explained) {
      this.explained = explained;
      this.states = new Set();
    }
    if (explained === this.explained) this.states.add(description);
    return true;
  }
}

/** @param unexplainedOrder the end of the call whose result could not be explained */
function explain<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  type: "violation" | "undecided",
  key: string,
  calls: readonly Call<Operation, Result>[],
  unexplainedOrder: number | undefined,
  states: ReadonlySet<string>,
): string {
  const name = key === "" ? "" : ` of "${key}"`;
  const title =
    type === "violation"
      ? `Not linearizable: no order of these calls${name} explains the result marked with >.`
      : `Undecided: the search for an order of these calls${name} was stopped at the result marked with >.`;
  // Shows the calls that ended last.
  const byEnd = calls.toSorted((a, b) => endOrderOf(a) - endOrderOf(b));
  const shown = byEnd.slice(-MAX_LINES).sort((a, b) => a.start.order - b.start.order);
  const rows = shown.map(({ client, operation, start, outcome }) => {
    const mark = outcome?.end.order === unexplainedOrder ? ">" : " ";
    const end = outcome === null ? "" : formatMoment(outcome.end);
    const result = outcome === null ? "unknown" : model.describeResult(outcome.result);
    return [
      `${mark} ${formatMoment(start)}..${end}`,
      client,
      `${model.describeOperation(operation)} -> ${result}`,
    ] as const;
  });
  const widthOf = (column: 0 | 1): number => Math.max(0, ...rows.map((row) => row[column].length));
  const [timeWidth, clientWidth] = [widthOf(0), widthOf(1)];
  const hidden = calls.length - shown.length;
  const possible = [...states].slice(0, MAX_STATES_SHOWN).join(" or ");
  return [
    title,
    ...(hidden > 0 ? [`  (${hidden} earlier calls are not shown)`] : []),
    ...rows.map(([time, client, text]) => `${time.padEnd(timeWidth)}  ${client.padEnd(clientWidth)}  ${text}`),
    `Possible states before it: ${possible}${states.size > MAX_STATES_SHOWN ? " or others" : ""}`,
  ].join("\n");
}

function keysOf<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  operation: Operation,
): readonly string[] {
  const keys = model.keyOf?.(operation) ?? "";
  return typeof keys === "string" ? [keys] : keys;
}

/**
 * Groups the keys that have to be checked together. If one call uses a and b, and another uses b and c, all three keys
 * are in one group.
 *
 * @param keysOfCalls the keys of each call
 * @returns a function that returns the name of a call's group: all keys in it
 */
function groupKeys(keysOfCalls: Iterable<readonly string[]>): (keys: readonly string[]) => string {
  const groups = new Map<string, ReadonlySet<string>>();
  for (const keys of keysOfCalls) {
    const [first] = keys.map((key) => groups.get(key));
    if (first !== undefined && keys.every((key) => first.has(key))) continue;
    const joined = new Set(keys.flatMap((key) => [key, ...(groups.get(key) ?? [])]));
    for (const key of joined) groups.set(key, joined);
  }
  const names = new Map(Array.from(groups.values(), (group) => [group, [...group].sort().join(", ")]));
  return ([key = ""]) => names.get(groups.get(key) ?? new Set()) ?? "";
}

function groupBy<T>(items: Iterable<T>, keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const key = keyOf(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return groups;
}

const endOrderOf = ({ outcome }: Call<unknown, unknown>): number => outcome?.end.order ?? Number.MAX_SAFE_INTEGER;

const formatMoment = ({ order, atMs }: Moment): string =>
  atMs === null ? `${order}` : `${order} (${atMs.toFixed(1)} ms)`;
