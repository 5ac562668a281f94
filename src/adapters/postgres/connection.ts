/**
 * The one connection of a process to the database. It is kept, because a program whose queries wait for Conclave could
 * otherwise use up its pool. It has no state, so a pooler may send each statement to another session.
 */

import { abortedError } from "../../client/errors.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { Backoff } from "../../platform/retry.ts";
import { onAbort } from "../../platform/runtime/abort.ts";
import type { Environment } from "../../platform/runtime/environment.ts";
import { warn } from "../../platform/runtime/warning.ts";
import { isMissingTable, toDatabaseError } from "./errors.ts";
import type { OpenPool, PoolClient, Row } from "./pool.ts";

export type Query = (text: string, values?: unknown[]) => Promise<readonly Row[]>;

/** A silent connection is replaced after this time. It doubles with each timeout, so that slow statements end, too. */
const MIN_TIMEOUT_MS = 3_000;
const MAX_TIMEOUT_MS = 60_000;
/** After failures for this time, a process that starts gives up, and a running one warns. */
const MAX_FAILING_MS = 5_000;
/** Returns a row if the program has left a transaction open in its pool. No write would be committed then. */
const IN_TRANSACTION = "SELECT 1 WHERE transaction_timestamp() <> statement_timestamp()";

export class Connection {
  readonly name: string;
  /** The error of the last attempt; null if that has succeeded. */
  failure: ConclaveError | null = null;
  /** The time of the last failure, by `clock.nowMs`. */
  failedMs = Number.NEGATIVE_INFINITY;
  readonly #pool: OpenPool;
  readonly #schema: string;
  readonly #environment: Pick<Environment, "clock" | "random">;
  #client: Promise<PoolClient> | null = null;
  /** Attempts run one after the other. */
  #last: Promise<unknown> = Promise.resolve();
  #timeoutMs = MIN_TIMEOUT_MS;
  /** Lets the present attempt fail. */
  #giveUp: (error: Error) => void = () => {};

  /** @param schema quoted, for the remedies in errors */
  constructor(pool: OpenPool, schema: string, environment: Pick<Environment, "clock" | "random">) {
    this.name = pool.name;
    this.#pool = pool;
    this.#schema = schema;
    this.#environment = environment;
  }

  /** Returns the address from which this process reaches the database; undefined for a Unix socket. */
  async getLocalAddress(): Promise<string | undefined> {
    return this.#client?.then((client) => socketOf(client)?.localAddress).catch(() => undefined);
  }

  /**
   * Repeats statements until the database answers. A failed attempt may have taken effect, or may still do so.
   *
   * @param signal null for the start of a process, which fails instead of waiting for long
   * @throws ConclaveError `ABORTED`; `DATABASE_REJECTED` if a table is missing; without a signal, also for other
   * reasons, and `DATABASE_UNREACHABLE`
   */
  async run<T>(signal: AbortSignal | null, use: (query: Query, isRepeated: boolean) => Promise<T>): Promise<T> {
    const { clock } = this.#environment;
    const startMs = clock.nowMs();
    const backoff = new Backoff(this.#environment);
    for (let isRepeated = false; ; isRepeated = true) {
      const attempt = this.#last.then(() => this.#attempt(signal, (query) => use(query, isRepeated)));
      this.#last = attempt.catch(() => {});
      try {
        const result = await attempt;
        // A repetition may be fast only because the first attempt has done the work.
        if (!isRepeated) this.#allow(2 * (clock.nowMs() - startMs));
        return result;
      } catch (error) {
        if (!hasCode(error, "DATABASE_UNREACHABLE", "DATABASE_REJECTED") || isMissingTable(error)) throw error;
        const isLate = clock.nowMs() - startMs >= MAX_FAILING_MS;
        if (signal === null && (isLate || error.code === "DATABASE_REJECTED")) throw error;
        if (isLate) warn("database-away", `Calls wait for the database. ${error.message}`);
        await backoff.wait(error, signal ?? undefined);
      }
    }
  }

  async close(): Promise<void> {
    await this.#last;
    this.#disconnect();
    this.#pool.close();
  }

  async #attempt<T>(signal: AbortSignal | null, use: (query: Query) => Promise<T>): Promise<T> {
    const { clock } = this.#environment;
    if (signal?.aborted) throw abortedError(signal);
    let giveUp: (error: Error) => void = () => {};
    const givenUp = new Promise<never>((_, reject) => (giveUp = reject));
    this.#giveUp = giveUp;
    const stopListening = signal && onAbort(signal, () => giveUp(abortedError(signal)));
    const timer = clock.setTimer(this.#timeoutMs, () =>
      // If the event loop was blocked, the answer may have arrived.
      clock.defer(() => giveUp(new Timeout("it does not answer"))),
    );
    let user: string | undefined;
    try {
      const isNew = this.#client === null;
      const client = await Promise.race([this.#connect(), givenUp]);
      user = client.user;
      const query: Query = async (text, values) => (await Promise.race([client.query(text, values), givenUp])).rows;
      if (isNew && (await query(IN_TRANSACTION)).length > 0) throw new Error("the connection is in a transaction");
      const result = await use(query);
      this.failure = null;
      return result;
    } catch (error) {
      // After a failover, the old connection may lead to a standby.
      this.#disconnect();
      if (error instanceof ConclaveError) throw error;
      if (error instanceof Timeout) this.#allow(2 * this.#timeoutMs);
      const { name, isUrlAmbiguous } = this.#pool;
      this.failure = toDatabaseError(error, { name, isUrlAmbiguous, schema: this.#schema, user });
      this.failedMs = clock.nowMs();
      throw this.failure;
    } finally {
      timer.cancel();
      stopListening?.();
    }
  }

  #allow(ms: number): void {
    this.#timeoutMs = Math.min(Math.max(ms, MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
  }

  #connect(): Promise<PoolClient> {
    // Not the promise of the pool: an error can arrive before it resolves, and without a listener it ends the process.
    this.#client ??= new Promise((resolve, reject) =>
      this.#pool.pool.connect((error, client) => {
        if (client === undefined) return reject(error);
        client.on("error", () => {}); // The next statement fails, too.
        client.on("notice", ({ routine, message }) => {
          // If the wait for the standby is cancelled, PostgreSQL only warns, and reports a commit that it may lose.
          if (routine === "SyncRepWaitForLSN") this.#giveUp(new Error(message));
        });
        resolve(client);
      }),
    );
    return this.#client;
  }

  #disconnect(): void {
    const end = (client: PoolClient): void => {
      client.release(true);
      // The driver would wait for the server, keep the process running, and pass errors on to the pool.
      socketOf(client)?.destroy();
    };
    this.#client?.then(end).catch(() => {});
    this.#client = null;
  }
}

class Timeout extends Error {}

const socketOf = (client: object) =>
  (client as { connection?: { stream?: { localAddress?: string; destroy(): void } } }).connection?.stream;
