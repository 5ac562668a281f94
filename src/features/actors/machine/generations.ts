/**
 * Records that the machine remembers for two generations, young and old. `saved-calls.ts` explains why.
 *
 * When a new generation begins, the records of the old one expire at once, but stay in their table. A timer deletes
 * them in batches, so that no command takes long.
 */

import type { Table, TableOptions, Tables } from "../../../machine/typed/tables.ts";

/** The `elapsedMs` of the cluster at which each of the two generations began. */
export interface Generations {
  readonly youngMs: number;
  readonly oldMs: number;
}

/**
 * The id of a record is its generation and its key. A record that enters the young generation therefore gets a new id,
 * and the table has the records of each name in the order of their generations.
 */
type RecentRecord<Value> = { readonly id: string; readonly sinceMs: number; readonly value: Value };

const idOf = (sinceMs: number, key: string): string => `${sinceMs} ${key}`;

/** The maximum number of records that one command deletes. */
const MAX_DELETIONS = 5_000;

type Owner = Tables & { readonly generations: Generations };

/** Values by a name and a key. */
export class RecentTable<Value> {
  readonly #state: Owner;
  readonly #table: Table<RecentRecord<Value>>;

  constructor(
    state: Owner,
    tableName: string,
    options: Pick<TableOptions<{ readonly value: Value }>, "isExempt" | "onChange"> = {},
  ) {
    this.#state = state;
    this.#table = state.addTable<RecentRecord<Value>>(tableName, options);
  }

  /** Whether the table has no records, not even expired ones. */
  get isEmpty(): boolean {
    return this.#table.names().next().done === true;
  }

  get(name: string, key: string): Value | undefined {
    const { youngMs, oldMs } = this.#state.generations;
    return (this.#table.get(name, idOf(youngMs, key)) ?? this.#table.get(name, idOf(oldMs, key)))?.value;
  }

  /** Whether a name has any record, even an expired one. */
  has(name: string): boolean {
    return this.#table.countOf(name) > 0;
  }

  /** Returns a value only if it is in the old generation. */
  getOld(name: string, key: string): Value | undefined {
    return this.#table.get(name, idOf(this.#state.generations.oldMs, key))?.value;
  }

  /** Adds a value to the young generation, in place of any other with this key. */
  put(name: string, key: string, value: Value): void {
    const { youngMs, oldMs } = this.#state.generations;
    this.#table.delete(name, idOf(oldMs, key));
    this.#table.put(name, { id: idOf(youngMs, key), sinceMs: youngMs, value });
  }

  /** Returns the values of a name in the generation that began at `sinceMs`. */
  valuesOf(name: string, sinceMs: number): Value[] {
    return [...this.#table.valuesOf(name)].filter((record) => record.sinceMs === sinceMs).map(({ value }) => value);
  }

  /** Deletes expired records. Returns false if some are left for a later command. */
  deleteExpired(): boolean {
    for (const name of this.#table.names()) {
      for (const { id, sinceMs } of this.#table.valuesOf(name)) {
        if (sinceMs >= this.#state.generations.oldMs) break;
        if (this.#state.writes >= MAX_DELETIONS) return false;
        this.#table.delete(name, id);
      }
    }
    return true;
  }
}
