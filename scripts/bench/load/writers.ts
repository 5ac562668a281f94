/** Clients that write, and record each put in a ledger. */

import type { Client } from "../../../src/client.ts";
import type { LoadRequest, WriterJob } from "../job.ts";
import { KEY_PREFIX, keyOf, Ledger, type StoredValue } from "../ledger.ts";
import { rounded } from "../samples.ts";
import type { SendReport } from "./callers.ts";

type Store = Pick<Client, "put" | "list">;

export interface WritersOptions {
  readonly clients: readonly Store[];
  readonly keys: number;
  readonly valueBytes: number;
}

export class Writers {
  readonly ledger: Ledger;
  readonly #options: WritersOptions;

  constructor(options: WritersOptions) {
    this.#options = options;
    this.ledger = new Ledger(options);
  }

  /** Writes the next key. @throws Failure, ConclaveError */
  async put(connection: number): Promise<void> {
    const { clients, keys } = this.#options;
    const key = this.ledger.puts % keys;
    const put = this.ledger.issue(connection, key);
    const result = await clients[connection]?.put(keyOf(key), this.ledger.valueOf(put));
    this.ledger.acknowledge(put, result?.revision);
  }

  /** Makes one put per client, so that connections and sessions exist before the measurement. */
  async connect(): Promise<void> {
    await Promise.all(this.#options.clients.map((_, i) => this.put(i)));
  }

  /** Checks all results, and everything that the store contains. @throws Failure, ConclaveError */
  async check(): Promise<void> {
    this.ledger.checkOrder();
    const [client] = this.#options.clients;
    if (client === undefined) return;
    const { entries, revision } = await readAll(client, this.#options.valueBytes);
    this.ledger.checkStore(entries, revision);
  }
}

const MAX_PAGE_BYTES = 2 * 1024 * 1024;
const MAX_PAGE_ENTRIES = 5_000;
const ENTRY_OVERHEAD_BYTES = 64;

/** Reads all entries and the revision of the store. No client may write during the call. */
async function readAll(client: Store, valueBytes: number) {
  const entries = new Map<string, StoredValue>();
  const entriesPerPage = Math.floor(MAX_PAGE_BYTES / (valueBytes + ENTRY_OVERHEAD_BYTES));
  const limit = Math.max(1, Math.min(MAX_PAGE_ENTRIES, entriesPerPage));
  for (let after = ""; ;) {
    const page = await client.list(KEY_PREFIX, { limit, after });
    for (const { key, value, revision } of page.entries) entries.set(key, { value, revision });
    after = page.entries.at(-1)?.key ?? after;
    if (!page.more) return { entries, revision: page.revision };
  }
}

/**
 * Writes one value after the other until the request `end`, and reports its longest pauses.
 *
 * @throws Failure, ConclaveError
 */
export async function runWriter(
  client: Client,
  job: WriterJob,
  report: SendReport,
  onRequest: (listener: (request: LoadRequest) => void) => void,
): Promise<void> {
  const writers = new Writers({ ...job, clients: [client] });
  await writers.connect();
  let isEnding = false;
  let pauseRequests = 0;
  let longestMs = 0;
  let lastMs = performance.now();
  onRequest(({ type }) => {
    if (type === "pause") pauseRequests++;
    else isEnding = true;
  });
  report({ type: "ready" });
  while (!isEnding) {
    await writers.put(0);
    const nowMs = performance.now();
    longestMs = Math.max(longestMs, nowMs - lastMs);
    lastMs = nowMs;
    for (; pauseRequests > 0; pauseRequests--) {
      report({ type: "pause", pauseMs: rounded(longestMs) });
      longestMs = 0;
    }
  }
  await writers.check();
}
