/**
 * Sends queries to the leader or to other nodes. Queries of the same tick share a message. Queries are idempotent, so
 * they can always be retried.
 */

import { hasCode } from "../base/errors.ts";
import { MAX_CLIENT_READS } from "../base/limits.ts";
import { decodeList, encodeList } from "../transport/protocol/entry.ts";
import { type Consistency, MAX_QUERIES } from "../transport/protocol/node.ts";
import { type CallStart, Calls, type CallsOptions } from "./call.ts";
import { invalidResponse } from "./errors.ts";
import type { LastSeenIndex } from "./last-seen-index.ts";
import type { ReadOptions } from "./options.ts";
import { type Attempt, Request, type RequestKind, type RequestQueue } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

const READ: RequestKind = { isRepeatable: true, isWrite: false };
/** The maximum number of request queues that are cached for reuse. */
const MAX_QUEUES = 100;

class Query extends Request<Uint8Array> {
  readonly bytes: Uint8Array;

  constructor(start: CallStart<Uint8Array>, bytes: Uint8Array) {
    super(start, READ, bytes.byteLength);
    this.bytes = bytes;
  }
}

export interface QueriesOptions extends CallsOptions {
  readonly requests: Requests;
  readonly lastSeen: LastSeenIndex;
}

export class Queries {
  readonly #options: QueriesOptions;
  readonly #calls: Calls;
  /** One request queue for each combination of consistency and target node. */
  readonly #queues = new Map<string, RequestQueue<Query>>();

  constructor(options: QueriesOptions) {
    this.#options = options;
    this.#calls = new Calls(options);
  }

  query(bytes: Uint8Array, options: ReadOptions): Promise<Uint8Array> {
    const queue = this.#queueFor(options);
    return this.#calls.open(options, (start: CallStart<Uint8Array>) => queue.add(new Query(start, bytes)));
  }

  #queueFor({ consistency = "linearizable", node }: ReadOptions): RequestQueue<Query> {
    const key = node === undefined ? consistency : `${consistency} ${node}`;
    const known = this.#queues.get(key);
    if (known !== undefined) return known;
    const to = node !== undefined ? { id: node } : consistency === "stale" ? "any" : "leader";
    const queue: RequestQueue<Query> = this.#options.requests.createQueue({
      to,
      maxBatchSize: MAX_QUERIES,
      maxWindow: MAX_CLIENT_READS,
      // If the nodes were behind this client's last seen index, retries as a linearizable read. After a rollback of all
      // disks, the nodes would never reach that index, and only such a read lowers it.
      send: (attempt, batch) =>
        this.#send(attempt, batch, queue.lastErrors.some(isBehind) ? "linearizable" : consistency, to !== "leader"),
    });
    if (this.#queues.size >= MAX_QUEUES) this.#queues.clear();
    this.#queues.set(key, queue);
    return queue;
  }

  /**
   * Sends a batch of queries. @param anywhere true if the node should serve the queries even if it is not the leader
   */
  async #send(attempt: Attempt, batch: readonly Query[], consistency: Consistency, anywhere: boolean): Promise<void> {
    const { lastSeen } = this.#options;
    const seenBefore = lastSeen.index;
    const minIndex = consistency === "stale" ? seenBefore : 0;
    const queries = encodeList(batch.map(({ bytes }) => bytes));
    const response = await attempt.ask({ type: "queries", consistency, anywhere, minIndex, queries });
    const results = decodeList(response.results, MAX_QUERIES);
    if (results.length !== batch.length) throw invalidResponse();
    // Only a linearizable read may lower the last seen index. A lease read could be outdated if clocks drift.
    if (consistency === "linearizable") lastSeen.advanceFromLeader(response.index, seenBefore);
    else lastSeen.advance(response.index);
    for (const [i, result] of results.entries()) batch[i]?.resolve(result);
  }
}

const isBehind = (error: unknown): boolean => hasCode(error, "BUSY") && "appliedIndex" in error.details;
