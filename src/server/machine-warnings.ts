/**
 * Emits the warnings of machines (`machine/warnings.ts`) as events. Every node applies each entry, also again after a
 * restart, so only the leader that has appended an entry emits its warnings.
 *
 * In each minute, the first ten warnings of a type that concern different things are emitted at once. Further warnings
 * are summed by their queue or name, and emitted at the end of the minute or when the node stops. A cache causes only
 * one warning, because a full cache can be intended.
 */

import { Alarm } from "../base/async/alarm.ts";
import type { MachineWarning } from "../machine/index.ts";
import type { Entry } from "../raft/index.ts";
import type { NodeContext } from "./context.ts";

const PERIOD_MS = 60_000;
/** The maximum number of warnings of one type in a period, and of the names that have a sum of their own. */
const MAX_PER_PERIOD = 10;
/** The maximum number of caches that cause a warning. */
const MAX_FULL_CACHES = 1_000;

interface Period {
  /** The subjects of the warnings that were emitted. */
  readonly subjects: Set<string>;
  /** The warnings that were held back, by `nameOf`. */
  readonly sums: Map<string, MachineWarning>;
}

const nameOf = (warning: MachineWarning): string => ("queue" in warning ? warning.queue : warning.name);
const withoutName = (warning: MachineWarning): MachineWarning =>
  "queue" in warning ? { ...warning, queue: "" } : { ...warning, name: "" };
const subjectOf = (warning: MachineWarning): string =>
  JSON.stringify([nameOf(warning), "job" in warning ? warning.job : null]);

export class MachineWarnings {
  readonly #context: NodeContext;
  readonly #alarm: Alarm;
  #periods = new Map<MachineWarning["type"], Period>();
  readonly #fullCaches = new Set<string>();
  /** The most recent term in which this process has led. */
  #ledTerm = 0;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#alarm = new Alarm(context.timers, () => this.#endPeriod());
  }

  handleApplied(entry: Pick<Entry, "term">, warnings: readonly MachineWarning[]): void {
    const { raft } = this.#context;
    if (raft.role.name === "leader") this.#ledTerm = raft.term;
    if (entry.term === this.#ledTerm) for (const warning of warnings) this.#add(warning);
  }

  stop(): void {
    for (const sum of this.#takeSums()) this.#context.onEvent(sum);
  }

  #add(warning: MachineWarning): void {
    if (warning.type === "cache-full") {
      if (this.#fullCaches.has(warning.name) || this.#fullCaches.size === MAX_FULL_CACHES) return;
      this.#fullCaches.add(warning.name);
    }
    const { subjects, sums } = this.#periodOf(warning);
    if (subjects.size < MAX_PER_PERIOD && !subjects.has(subjectOf(warning))) {
      this.#emit(warning);
      return;
    }
    const held = sums.has(nameOf(warning)) || sums.size < MAX_PER_PERIOD ? warning : withoutName(warning);
    sums.set(nameOf(held), { ...held, count: held.count + (sums.get(nameOf(held))?.count ?? 0) });
  }

  /** The sums count toward the next period, so that a lasting problem causes one event in each minute. */
  #endPeriod(): void {
    for (const sum of this.#takeSums()) this.#emit(sum);
  }

  #emit(warning: MachineWarning): void {
    const { clock, onEvent } = this.#context;
    this.#periodOf(warning).subjects.add(subjectOf(warning));
    this.#alarm.setFor(clock.nowMs() + PERIOD_MS);
    onEvent(warning);
  }

  #takeSums(): MachineWarning[] {
    const periods = [...this.#periods.values()];
    this.#periods = new Map();
    return periods.flatMap(({ sums }) => [...sums.values()]);
  }

  #periodOf({ type }: MachineWarning): Period {
    const period = this.#periods.get(type) ?? { subjects: new Set(), sums: new Map() };
    this.#periods.set(type, period);
    return period;
  }
}
