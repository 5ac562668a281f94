/** The indexes with which `getSchedules` and `purge` find some schedules of a queue, without visiting the others. */

import { emptyTree } from "../../../base/collections/tree.ts";
import { namesAfter } from "../../shared/named-page.ts";
import { groupOf, type SentOptions } from "../records.ts";
import { compareStrings } from "./job-list.ts";

interface Schedule {
  readonly id: string;
  readonly options: SentOptions;
}

export class ScheduleIndex {
  readonly #ids = emptyTree<string, undefined>();
  readonly #byGroup = emptyTree<Schedule, undefined>(
    (a, b) => compareStrings(groupOf(a), groupOf(b)) || compareStrings(a.id, b.id),
  );

  update(before: Schedule | undefined, after: Schedule | undefined): void {
    if (before !== undefined) {
      this.#ids.delete(before.id);
      this.#byGroup.delete(before);
    }
    if (after !== undefined) {
      this.#ids.set(after.id, undefined);
      this.#byGroup.set(after, undefined);
    }
  }

  /** Yields the ids that start with `prefix` and follow `after`, in order. */
  idsOf(prefix: string, after: string): Generator<string> {
    return namesAfter(this.#ids, prefix, after);
  }

  /** Returns the lowest id of the schedules that add jobs to a group. */
  firstOf(group: string): string | undefined {
    const first = this.#byGroup.nextHigherKey({ id: "", options: { group } });
    return first !== undefined && groupOf(first) === group ? first.id : undefined;
  }
}
