/** A database in memory that also has the table `outbox`. It knows the statements of `outbox.ts` by their SQL. */

import type { ResultRow } from "../../../../src/backends/postgres/driver.ts";
import { FIRST_COMMIT_DELAY_MS } from "../../../../src/backends/postgres/outbox.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { MemoryDatabase } from "./database.ts";

interface StoredRow {
  readonly position: number;
  readonly receipt: string;
  readonly queue: string;
  readonly id: string;
  state: unknown;
}

/** So few that a turn needs several reads. */
const MAX_ROWS = 12;

export class OutboxDatabase extends MemoryDatabase {
  /** The committed rows, by position. */
  rows: StoredRow[] = [];
  reads = 0;
  #position = 0;
  /** The value of the sequence `outbox_use`. */
  #use = 1;

  /** Returns something that passes as a client of `pg` after `BEGIN`. */
  begin() {
    const inserted: StoredRow[] = [];
    const query = async (_: string, [json = ""]: string[]): Promise<void> => void inserted.push(...JSON.parse(json));
    const commit = async (): Promise<void> => {
      if (this.#use < 3) {
        this.#use = 2;
        await sleep(FIRST_COMMIT_DELAY_MS);
        this.#use = 3;
      }
      for (const row of inserted) {
        const position = ++this.#position;
        const receipt = `00000000-0000-0000-0000-${String(position).padStart(12, "0")}`;
        const stored = { ...row, position, receipt, state: "new", encoded: null, age_ms: 0 } as const;
        this.rows.push(stored);
      }
    };
    return { query, commit, escapeLiteral: String };
  }

  override async execute(text: string, values: unknown[]): Promise<ResultRow[]> {
    if (!text.includes(".outbox") || text.includes("WHERE false")) return super.execute(text, values);
    const [a, b] = values;
    const open = this.rows.filter(({ state }) => state !== "rejected");
    if (text.includes("DELETE")) this.rows = this.rows.filter(({ receipt }) => !(a as string[]).includes(receipt));
    if (text.includes("UPDATE")) {
      for (const row of this.rows) row.state = (b as string[])[(a as string[]).indexOf(row.receipt)] ?? row.state;
    }
    if (!text.includes("RECURSIVE")) return [];
    this.reads++;
    const names = [...new Set(open.map(({ queue }) => queue))].filter((name) => name > String(a)).sort();
    const found = names.flatMap((name) => {
      const rows = open.filter(({ queue }) => queue === name);
      const isRetried = b === null || (b as string[]).includes(Buffer.from(name).toString("hex"));
      return rows[0]?.state === "waiting" ? rows.slice(0, Number(isRetried)) : rows;
    });
    if (found.length === 0) return [{ receipt: null, last_value: this.#use }];
    // With its own id, the queue would drop a second copy of a job that still waits, and hide the mistake.
    return found.slice(0, MAX_ROWS).map((row) => ({
      ...row,
      id: `${row.id} ${this.reads}`,
      has_more: found.length >= MAX_ROWS,
      last_value: this.#use,
    }));
  }
}
