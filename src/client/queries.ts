/** Sends queries to the leader or to other nodes. Queries of one turn share a request. Retrying a query is always safe. */

import { type ConclaveError, hasCode, retryAfterMs } from "../platform/errors.ts";
import { CLIENT_BATCH_BYTES_MAX, CLIENT_READS_MAX, CLIENT_WINDOW_BYTES_MAX } from "../platform/limits.ts";
import { List, type ListNode } from "../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import { decodeList, encodeList } from "../transport/protocol/entry.ts";
import { type Consistency, QUERIES_MAX } from "../transport/protocol/node.ts";
import { type CallStart, Calls, OpenCall } from "./call.ts";
import { invalidResponse, isTemporaryRejection } from "./errors.ts";
import type { LastSeenIndex } from "./last-seen-index.ts";
import type { LeaderTracker, NodeRef } from "./leader-tracker.ts";
import { ASK_TIMEOUT_MS, backOffMs, RETRY_DELAY_MS, type ReadOptions } from "./options.ts";
import { SendScheduler } from "./send-scheduler.ts";
import { sleep } from "./sleep.ts";

class Query extends OpenCall<Uint8Array> {
  readonly bytes: Uint8Array;
  readonly consistency: Consistency;
  /** The entry in the queue for the leader. */
  entry: ListNode<Query> | null = null;
  /** Why the query was last rejected, if a retry may succeed. */
  rejection: ConclaveError | null = null;

  constructor(start: CallStart<Uint8Array>, bytes: Uint8Array, consistency: Consistency) {
    super(start);
    this.bytes = bytes;
    this.consistency = consistency;
  }
}

/** A request to the leader without a response yet. */
interface LeaderRequest {
  readonly batch: readonly Query[];
  entry: ListNode<LeaderRequest> | null;
}

interface RequestOptions {
  readonly consistency: Consistency;
  /** The node must answer although it may not be the leader. */
  readonly anywhere: boolean;
}

/** A request to one node, which queries of the same turn share. */
interface NodeRequest {
  readonly queries: Query[];
  bytes: number;
  /** The longest timeout of all queries. Each also ends at its own deadline. */
  timeoutMs: number;
  /** Settled when all queries have their results, or when the request has failed. */
  readonly done: Promise<void>;
}

export interface QueriesOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly lastSeen: LastSeenIndex;
  readonly timeoutMs: number;
  readonly callsMax: number;
}

/** The time that one node has for a query before the next one is asked. */
const NODE_TIMEOUT_MS = 500;

export class Queries {
  readonly #options: QueriesOptions;
  readonly #calls: Calls<Query>;
  readonly #sender: SendScheduler;
  /** Queries for the leader that wait to be sent. */
  #queue = new List<Query>();
  readonly #leaderRequests = new List<LeaderRequest>();
  /** The size of the queries in `#leaderRequests`. */
  #sentBytes = 0;
  /** Requests to be sent at the end of this turn, by consistency and URL. */
  readonly #nodeRequests = new Map<string, NodeRequest>();
  readonly #closing = new AbortController();

  constructor(options: QueriesOptions) {
    this.#options = options;
    this.#calls = new Calls<Query>({
      ...options,
      clock: options.environment.clock,
      cancel: (query, reason) => {
        this.#removeEntry(query);
        query.reject(reason === "expired" ? this.#expiryError(query) : reason);
      },
    });
    this.#sender = new SendScheduler(options.environment, () => this.#send());
  }

  query(bytes: Uint8Array, options: ReadOptions): Promise<Uint8Array> {
    this.#sender.schedule();
    return this.#calls.open(options, (start: CallStart<Uint8Array>): Query => {
      const { consistency = "linearizable", node = null } = options;
      const query = new Query(start, bytes, consistency);
      if (consistency !== "stale" && node === null) this.#enqueue(query);
      else this.#queryNodes(query, node).catch((error) => query.reject(error));
      return query;
    });
  }

  /** A leader is connected. */
  leaderFound(): void {
    this.#sender.reset();
  }

  /** The leader is gone: the next one gets all of its open queries, even if the link to the old one still works. */
  leaderLost(): void {
    const requests = [...this.#leaderRequests];
    for (const request of requests) {
      if (request.entry !== null) this.#leaderRequests.remove(request.entry);
      for (const { bytes } of request.batch) this.#sentBytes -= bytes.byteLength;
    }
    this.#enqueueFirst(requests.flatMap(({ batch }) => batch));
  }

  get openSinceMs(): number {
    return this.#calls.openSinceMs;
  }

  close(): void {
    this.#sender.stop();
    this.#calls.close();
    this.#closing.abort();
  }

  #send(): void {
    if (this.#queue.size === 0 || this.#options.leaderTracker.connect() === null) return;
    const isWindowFull = (): boolean =>
      this.#leaderRequests.size >= CLIENT_READS_MAX || this.#sentBytes >= CLIENT_WINDOW_BYTES_MAX;
    while (this.#queue.size > 0 && !isWindowFull()) void this.#queryLeader(this.#nextBatch());
  }

  /** The error of a query whose deadline has passed. */
  #expiryError({ rejection, timeoutMs }: Query): ConclaveError {
    return rejection ?? this.#sender.rejection ?? this.#options.leaderTracker.timeoutError(timeoutMs);
  }

  async #queryLeader(queries: readonly Query[]): Promise<void> {
    const batch = queries.filter(({ hasEnded }) => !hasEnded);
    const { leaderTracker } = this.#options;
    const { leader } = leaderTracker;
    if (batch.length === 0) return;
    if (leader === null) {
      await this.#retry(batch, null);
      return;
    }
    const bytes = batch.reduce((sum, query) => sum + query.bytes.byteLength, 0);
    this.#sentBytes += bytes;
    const request: LeaderRequest = { batch, entry: null };
    request.entry = this.#leaderRequests.add(request);
    /** False if `leaderLost` has removed the request: its queries were sent to another leader. */
    const remove = (): boolean => {
      if (request.entry === null || !this.#leaderRequests.remove(request.entry)) return false;
      this.#sentBytes -= bytes;
      return true;
    };
    const options = { consistency: batch[0]?.consistency ?? "linearizable", anywhere: false } as const;
    return this.#request(leader.node, options, batch, ASK_TIMEOUT_MS).then(
      (results) => {
        remove();
        settle(batch, results);
        this.#sender.schedule(); // The window has room again.
      },
      async (error) => {
        if (!remove()) return;
        if (!hasCode(error, "BUSY") && !isPermanent(error)) leaderTracker.suspect(leader);
        await this.#retry(batch, error);
      },
    );
  }

  /** The next queries of the same consistency that fit into one request. */
  #nextBatch(): Query[] {
    const batch: Query[] = [];
    let bytes = 0;
    for (let query = this.#queue.first; query !== undefined; query = this.#queue.first) {
      bytes += query.bytes.byteLength;
      if (batch[0] !== undefined && batch[0].consistency !== query.consistency) break;
      if (batch.length === QUERIES_MAX || (bytes > CLIENT_BATCH_BYTES_MAX && batch.length > 0)) break;
      this.#removeEntry(query);
      batch.push(query);
    }
    return batch;
  }

  #enqueue(query: Query): void {
    query.entry = this.#queue.add(query);
  }

  #removeEntry(query: Query): void {
    if (query.entry !== null) this.#queue.remove(query.entry);
    query.entry = null;
  }

  async #retry(batch: readonly Query[], error: unknown): Promise<void> {
    if (isBatchError(error) && batch.length > 1) {
      // Finds the query that fails, or makes the response small enough. The halves go one after the other, so that their
      // responses do not fill the link.
      await this.#queryLeader(batch.slice(0, batch.length / 2));
      await this.#queryLeader(batch.slice(batch.length / 2));
      return;
    }
    if (isPermanent(error)) {
      for (const query of batch) query.reject(error);
      this.#sender.schedule();
      return;
    }
    for (const query of batch) query.rejection = isTemporaryRejection(error) ? error : null;
    this.#enqueueFirst(batch);
    this.#sender.retry(error);
  }

  #enqueueFirst(queries: readonly Query[]): void {
    const later = [...this.#queue];
    this.#queue = new List();
    for (const query of queries) if (!query.hasEnded) this.#enqueue(query);
    for (const query of later) this.#enqueue(query);
  }

  /**
   * Sends a query to one node after the other, beginning with the leader, until one has answered.
   *
   * @param wanted the id of the only node to ask; null for any
   */
  async #queryNodes(query: Query, wanted: string | null): Promise<void> {
    const { environment } = this.#options;
    const { clock, random } = environment;
    let isBehind = false;
    while (!query.hasEnded) {
      // All nodes are behind the last seen index. It may come from the log of an older cluster, if a new cluster was forced:
      // a linearizable read corrects it.
      const consistency = isBehind ? "linearizable" : query.consistency;
      isBehind = false;
      let waitMs = Number.POSITIVE_INFINITY;
      let rejection: ConclaveError | null = null;
      const candidates = this.#options.leaderTracker.candidates(wanted);
      for (const [i, [url]] of candidates.entries()) {
        const leftMs = query.deadlineMs - clock.nowMs();
        if (query.hasEnded || leftMs <= 0) break;
        // The wanted node may be known by several addresses. The last is the newest, and gets all the time that is left.
        const isLastResort = wanted !== null && i === candidates.length - 1;
        const timeoutMs = isLastResort ? leftMs : Math.min(leftMs, NODE_TIMEOUT_MS);
        try {
          await this.#queryNode(url, consistency, query, timeoutMs);
        } catch (error) {
          if (isPermanent(error)) query.reject(error);
          if (isTemporaryRejection(error)) rejection = query.rejection = error;
          isBehind ||= hasCode(error, "BUSY") && "appliedIndex" in error.details;
          waitMs = Math.min(waitMs, retryAfterMs(error) ?? Number.POSITIVE_INFINITY);
        }
        if (query.hasEnded) return;
      }
      // Keeps the rejection of the round before if the deadline has cut this round short.
      if (clock.nowMs() < query.deadlineMs) query.rejection = rejection;
      const delayMs = Number.isFinite(waitMs) ? backOffMs(waitMs, random) : RETRY_DELAY_MS;
      const latestMs = Math.max(RETRY_DELAY_MS, query.deadlineMs - clock.nowMs());
      await sleep(environment, Math.min(delayMs, latestMs), this.#closing.signal);
    }
  }

  /** Sends a query to a node, in one request with the others for this node in this turn. */
  async #queryNode(url: string, consistency: Consistency, query: Query, timeoutMs: number): Promise<void> {
    const options: RequestOptions = { consistency, anywhere: true };
    const present = this.#nodeRequests.get(`${consistency} ${url}`);
    const request = present !== undefined && hasRoom(present, query) ? present : this.#openRequest(url, options);
    request.queries.push(query);
    request.bytes += query.bytes.byteLength;
    request.timeoutMs = Math.max(request.timeoutMs, timeoutMs);
    try {
      await request.done;
    } catch (error) {
      if (!isBatchError(error) || request.queries.length === 1) throw error;
      await this.#queryFrom(url, options, [query], timeoutMs);
    }
  }

  /** A request that is sent at the end of this turn. */
  #openRequest(url: string, options: RequestOptions): NodeRequest {
    const key = `${options.consistency} ${url}`;
    const queries: Query[] = [];
    const send = async (): Promise<void> => {
      if (this.#nodeRequests.get(key) === request) this.#nodeRequests.delete(key);
      await this.#queryFrom(url, options, queries, request.timeoutMs);
    };
    const request: NodeRequest = { queries, bytes: 0, timeoutMs: 0, done: Promise.resolve().then(send) };
    this.#nodeRequests.set(key, request);
    return request;
  }

  /** Sends queries to any node, and holds the link to it until they are answered. */
  async #queryFrom(url: string, options: RequestOptions, queries: readonly Query[], timeoutMs: number): Promise<void> {
    const node = this.#options.leaderTracker.node(url);
    const releaseLink = this.#options.leaderTracker.holdLink(url);
    try {
      settle(queries, await this.#request(node, options, queries, timeoutMs));
    } finally {
      releaseLink();
    }
  }

  /** Sends a request, and updates the last seen index from its response. */
  async #request(
    node: NodeRef,
    { consistency, anywhere }: RequestOptions,
    batch: readonly Query[],
    timeoutMs: number,
  ): Promise<Uint8Array[]> {
    const { lastSeen } = this.#options;
    const seenBefore = lastSeen.index;
    const minIndex = consistency === "stale" ? seenBefore : 0;
    const queries = encodeList(batch.map(({ bytes }) => bytes));
    const answer = await node.ask({ type: "queries", consistency, anywhere, minIndex, queries }, { timeoutMs });
    const results = answer.type === "results" ? decodeResults(answer.results) : null;
    if (answer.type !== "results" || results?.length !== batch.length) {
      throw invalidResponse();
    }
    // A lease read does not prove that the answer is the newest: that depends on the clocks.
    if (consistency === "linearizable") lastSeen.advanceFromLeader(answer.index, seenBefore);
    else lastSeen.advance(answer.index);
    return results;
  }
}

function decodeResults(bytes: Uint8Array): Uint8Array[] | null {
  try {
    return decodeList(bytes, QUERIES_MAX);
  } catch {
    return null;
  }
}

/** A retry would fail with the same error. */
export const isPermanent = (error: unknown): error is ConclaveError =>
  hasCode(error, "BAD_MESSAGE", "FORBIDDEN", "MACHINE_FAILED", "TOO_LARGE", "ANSWER_TOO_LARGE");

/** The request failed as a whole, and each of its queries may succeed alone. */
const isBatchError = (error: unknown): boolean => hasCode(error, "ANSWER_TOO_LARGE", "FORBIDDEN", "MACHINE_FAILED");

const hasRoom = ({ queries, bytes }: NodeRequest, query: Query): boolean =>
  queries.length < QUERIES_MAX && bytes + query.bytes.byteLength <= CLIENT_BATCH_BYTES_MAX;

function settle(batch: readonly Query[], results: readonly Uint8Array[]): void {
  for (const [i, query] of batch.entries()) {
    const result = results[i];
    if (result !== undefined) query.resolve(result);
  }
}
