/**
 * Checks that all nodes apply the same commands in the same order, with the same results and states. A node can
 * skip entries by restoring a snapshot.
 */

import type { ReportViolation } from "../invariants.ts";

/** How far a node has applied the log. */
interface AppliedPosition {
  readonly index: number;
  /** The number of commands applied from the entry at `index`; null if a snapshot covers this entry. */
  readonly commands: number | null;
}

interface AppliedCommand {
  readonly command: Uint8Array;
  readonly result: Uint8Array;
}

/** States are compared at every 16th entry, and at the entries of snapshots. */
const ENTRIES_PER_COMPARISON = 16;

const LOG_START: AppliedPosition = { index: 0, commands: 0 };

export class StateChecker {
  readonly #report: ReportViolation;
  readonly #progress = new Map<string, AppliedPosition>();
  /** The number of commands in each entry. It is known once a node has applied a later entry. */
  readonly #commandCounts: number[] = [];
  /** The commands of each entry, as the first node applied them. */
  readonly #applied: AppliedCommand[][] = [];
  /** The state after each compared entry, and the first node that reached it. */
  readonly #states = new Map<number, { readonly id: string; readonly digest: number }>();
  /** The nodes whose state has diverged. Their states are not compared with those of other nodes. */
  readonly #diverged = new Set<string>();
  /** All nodes that have diverged after the most recent call of `diverged`, even if they are correct again. */
  readonly #everDiverged = new Set<string>();

  constructor(report: ReportViolation) {
    this.#report = report;
  }

  /** Called when a fault has made the state of a node diverge. All states were correct before that fault. */
  diverged(id: string): void {
    this.#everDiverged.clear();
    this.#everDiverged.add(id);
    this.#diverged.add(id);
  }

  get isAnyDiverged(): boolean {
    return this.#diverged.size > 0;
  }

  isDiverged(id: string): boolean {
    return this.#diverged.has(id);
  }

  /** True if snapshots with a diverged state might still exist. */
  get wasAnyDiverged(): boolean {
    return this.#everDiverged.size > 0;
  }

  /** Returns true if at least half of the members have diverged, so that a correct node might be in the minority. */
  canMajorityBeWrong(members: number): boolean {
    return this.wasAnyDiverged && 2 * this.#everDiverged.size >= members;
  }

  /** Called when a node has started with the snapshot at `index`. The index is 0 without a snapshot. */
  started(id: string, index: number): void {
    this.#progress.set(id, index === 0 ? LOG_START : { index, commands: null });
    if (index === 0) this.#diverged.delete(id);
  }

  stopped(id: string): void {
    this.#progress.delete(id);
  }

  restored(id: string, index: number, digest: number): void {
    const before = this.#progress.get(id);
    if (before !== undefined && index < before.index) {
      this.#report("applied-in-order", `${id} was at entry ${before.index} and restores a snapshot of entry ${index}`);
    }
    this.started(id, index);
    const last = this.#lastEntryWithCommands(index);
    if (!this.wasAnyDiverged) this.#compare(id, last, digest);
    // The snapshot might itself be wrong: a diverged node can write and send one until it is detected.
    else if (this.#states.get(last)?.digest === digest) this.#diverged.delete(id);
    else {
      this.#diverged.add(id);
      this.#everDiverged.add(id);
    }
  }

  /**
   * Returns true if the state of a node should be compared before it applies a command of the entry at `nextIndex`.
   */
  needsState(id: string, nextIndex: number): boolean {
    const progress = this.#progress.get(id);
    if (progress === undefined || progress.commands === null || nextIndex <= progress.index) return false;
    return progress.index % ENTRIES_PER_COMPARISON === 0 || this.#states.has(progress.index);
  }

  checkState(id: string, digest: number): void {
    const progress = this.#progress.get(id);
    if (progress === undefined || this.isDiverged(id)) return;
    this.#compare(id, this.#lastEntryWithCommands(progress.index), digest);
  }

  /** Called when a node has applied the next command of an entry. */
  applied(id: string, index: number, commitIndex: number, command: Uint8Array, result: Uint8Array): void {
    const progress = this.#progress.get(id) ?? LOG_START;
    const isRepeated = index < progress.index || (index === progress.index && progress.commands === null);
    if (isRepeated || index > commitIndex) {
      const limits = `after entry ${progress.index}, with commit index ${commitIndex}`;
      this.#report("applied-in-order", `${id} applies entry ${index} ${limits}`);
      return;
    }
    const position = index === progress.index ? (progress.commands ?? 0) : 0;
    this.#progress.set(id, { index, commands: position + 1 });
    if (this.isDiverged(id)) return; // A diverged node can also fire other timers, so nothing is compared.
    if (index > progress.index) this.#checkCommandCounts(id, progress, index);
    this.#checkResult(id, index, position, { command, result });
  }

  /** Checks that all nodes apply the same number of commands from each entry before `end`. */
  #checkCommandCounts(id: string, { index: from, commands }: AppliedPosition, end: number): void {
    for (let index = from; index < end; index++) {
      if (index === from && commands === null) continue; // The snapshot covers this entry.
      const count = index === from ? (commands ?? 0) : 0;
      const expected = this.#commandCounts[index] ?? count;
      this.#commandCounts[index] = expected;
      if (count === expected) continue;
      this.#report("applied-in-order", `${id} applies ${count} commands of entry ${index}, others apply ${expected}`);
    }
  }

  #checkResult(id: string, index: number, position: number, { command, result }: AppliedCommand): void {
    this.#applied[index] ??= [];
    const expected = this.#applied[index][position];
    if (expected === undefined) {
      // Stores copies, because state machines are allowed to reuse their buffers.
      this.#applied[index][position] = { command: command.slice(), result: result.slice() };
      return;
    }
    const name = `command ${position + 1} of entry ${index}`;
    if (!areBytesEqual(expected.command, command)) {
      this.#report("state-machine-safety", `${id} applies a different ${name} than other nodes`);
    } else if (!areBytesEqual(expected.result, result)) {
      this.#report("state-machine-safety", `${id} returns a different result for ${name} than other nodes`);
    }
  }

  /** Returns the last entry up to `index` that has commands. Entries without commands do not change the state. */
  #lastEntryWithCommands(index: number): number {
    let last = index;
    while (last > 0 && this.#applied[last] === undefined) last--;
    return last;
  }

  #compare(id: string, index: number, digest: number): void {
    const expected = this.#states.get(index);
    if (expected === undefined) this.#states.set(index, { id, digest });
    else if (expected.digest !== digest) {
      this.#report("snapshot-exact", `after entry ${index}, the state of ${id} differs from that of ${expected.id}`);
    }
  }
}

export function areBytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) return true;
  if (a.byteLength !== b.byteLength) return false;
  for (let i = 0; i < a.byteLength; i++) if (a[i] !== b[i]) return false;
  return true;
}
