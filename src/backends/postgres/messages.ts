/** The table `messages`, which holds the rows of `table-network.ts` until their receiver takes them. */

import type { Clock } from "../../base/environment.ts";
import { decodeBase64 } from "../../os/network/http.ts";
import type { DatabaseConnection } from "./connection.ts";

export interface OutgoingRow {
  readonly receiver: string;
  readonly bytes: Uint8Array;
  /** The receiver gets a notification, so that the row does not wait for a poll. */
  readonly isUrgent: boolean;
}

/**
 * The table is unlogged, so its statements wait for no flush and no standby, and a crash of the database empties it.
 * Autovacuum cleans it at full speed, but does not truncate it, because that would lock the table.
 */
export const createMessages = (s: string): string => `
  CREATE UNLOGGED TABLE ${s}.messages (receiver text NOT NULL, bytes bytea NOT NULL, sent_at timestamptz NOT NULL)
  WITH (autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false, toast_tuple_target = 8160);
  CREATE INDEX ON ${s}.messages (receiver, sent_at);
  ALTER TABLE ${s}.messages ALTER bytes SET STORAGE EXTERNAL`;

/**
 * An exchange ignores rows that were sent this long before the previous exchange. Otherwise it would scan more and more
 * deleted rows while a long transaction, such as a dump, keeps them alive. A row whose commit takes longer than this
 * counts as lost.
 */
const MAX_DELAY_MS = 5_000;

/** The methods throw as `DatabaseConnection.run` does. */
export class MessageTable {
  readonly connection: DatabaseConnection;
  readonly #receive: string;
  readonly #exchange: string;
  readonly #deleteOld: string;
  readonly #clock: Clock;
  /** The time (`clock.nowMs`) at which the most recent successful exchange began. */
  #lookedMs: number;

  /** @param s the quoted name of the schema */
  constructor(connection: DatabaseConnection, s: string, clock: Clock) {
    this.connection = connection;
    this.#clock = clock;
    this.#lookedMs = clock.nowMs();
    this.#receive = `
      DELETE FROM ${s}.messages WHERE receiver = $1 AND sent_at > now() - $2 * interval '1 ms'
      RETURNING encode(bytes, 'base64') AS bytes`;
    // All rows travel in one `bytea` value, because the driver sends that as bytes, but would send an array of values
    // as hexadecimal digits.
    this.#exchange = `
      WITH sent AS (
        INSERT INTO ${s}.messages SELECT receiver, substring($3::bytea FROM start + 1 FOR size), clock_timestamp()
        FROM unnest($4::text[], $5::int[], $6::int[], $7::bool[]) AS given (receiver, start, size, is_urgent)
        WHERE CASE WHEN is_urgent THEN pg_notify(receiver, '') IS NOT NULL ELSE true END
      ) ${this.#receive}`;
    this.#deleteOld = `DELETE FROM ${s}.messages WHERE abs(extract(epoch FROM now() - sent_at)) * 1000 > $1`;
  }

  /**
   * Sends rows, and receives the rows for an address, in one statement. The received rows are in no particular order.
   *
   * @param takeRows returns the rows to send, for each attempt. If `isRepeated`, the failed attempt might have lost
   * rows in both directions
   */
  exchange(
    address: string,
    signal: AbortSignal,
    takeRows: (isRepeated: boolean) => readonly OutgoingRow[],
  ): Promise<Uint8Array[]> {
    return this.connection.run(signal, async (query, isRepeated) => {
      const rows = takeRows(isRepeated);
      const nowMs = this.#clock.nowMs();
      const values = [address, Math.ceil(nowMs - this.#lookedMs) + MAX_DELAY_MS];
      const received = await (rows.length === 0
        ? query(this.#receive, values)
        : query(this.#exchange, [...values, ...toColumns(rows)]));
      this.#lookedMs = nowMs;
      return received.map(({ bytes }) => decodeBase64(String(bytes)));
    });
  }

  async deleteOlderThan(ageMs: number, signal: AbortSignal): Promise<void> {
    await this.connection.run(signal, (query) => query(this.#deleteOld, [ageMs]));
  }
}

/** Returns the parameters $3 to $7 of `#exchange`. */
function toColumns(rows: readonly OutgoingRow[]): unknown[] {
  const sizes = rows.map(({ bytes }) => bytes.byteLength);
  let end = 0;
  const starts = sizes.map((size) => {
    end += size;
    return end - size;
  });
  const all = new Uint8Array(end);
  for (const [i, { bytes }] of rows.entries()) all.set(bytes, starts[i]);
  return [all, rows.map(({ receiver }) => receiver), starts, sizes, rows.map(({ isUrgent }) => isUrgent)];
}
