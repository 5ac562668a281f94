/**
 * Emits the warnings of machines (`machine/warnings.ts`) as events. Every node applies each entry, also again after a
 * restart, so only the leader that has appended an entry emits its warnings.
 *
 * In each minute, the first ten warnings of a type that concern different things are emitted at once. Further warnings
 * are summed by queue, and emitted at the end of the minute or when the node stops.
 */

import type { MachineWarning } from "../machine/index.ts";
import { Alarm } from "../platform/runtime/async/alarm.ts";
import type { Entry } from "../raft/index.ts";
import type { NodeContext } from "./context.ts";

const PERIOD_MS = 60_000;
/** The maximum number of warnings of one type in a period, and of the queues that have a sum of their own. */
const MAX_PER_PERIOD = 10;

interface Period {
  /** The subjects of the warnings that were emitted. */
  readonly subjects: Set<string>;
  /** The warnings that were held back, by queue. */
  readonly sums: Map<string, MachineWarning>;
}

const subjectOf = (warning: MachineWarning): string =>
  JSON.stringify([warning.queue, "job" in warning ? warning.job : null]);

export class MachineWarnings {
  readonly #context: NodeContext;
  readonly #alarm: Alarm;
  #periods = new Map<MachineWarning["type"], Period>();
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
    const { subjects, sums } = this.#periodOf(warning);
    if (subjects.size < MAX_PER_PERIOD && !subjects.has(subjectOf(warning))) {
      this.#emit(warning);
      return;
    }
    const queue = sums.has(warning.queue) || sums.size < MAX_PER_PERIOD ? warning.queue : "";
    sums.set(queue, { ...warning, queue, count: warning.count + (sums.get(queue)?.count ?? 0) });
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
