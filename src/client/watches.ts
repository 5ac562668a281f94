/**
 * Watches: streams of changes, each delivered once and in order. The client asks a node for the changes from a revision
 * on, and the node responds as soon as there are any (long polling). The nodes keep no state for a watch between polls,
 * so the client can switch to any node.
 *
 * Watches that wait for the same page share one request. A slow watch requests its pages alone until it has caught up,
 * so it does not delay the other watches.
 *
 * The cluster drops changes after an hour, or when writes to any key fill its history (`machine/change-feed.ts`). To
 * keep a busy consumer from losing its watch that way, the client goes on polling into a bounded buffer.
 */

import { isAborted, linkAbort, onAbort } from "../base/async/abort.ts";
import { Pacer } from "../base/async/pacer.ts";
import { retryUntilAvailable } from "../base/async/retry.ts";
import { copyOfBytes } from "../base/codec/bytes.ts";
import { SeededMap } from "../base/collections/seeded-map.ts";
import { ShortLivedMap } from "../base/collections/short-lived.ts";
import type { ClientEnvironment, Timer } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import type { ChangesPage } from "../transport/protocol/changes-page.ts";
import { closableIterator } from "./closable-iterator.ts";
import type { Commands } from "./commands.ts";
import { compactedError, decodeResponse, endReason } from "./errors.ts";
import type { ConnectedLeader, LeaderTracker } from "./leader-tracker.ts";
import type { WatchOptions } from "./options.ts";
import type { Queries } from "./queries.ts";
import type { Attempt, Request } from "./request-queue.ts";
import type { Requests } from "./requests.ts";

export interface WatchesOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly requests: Requests;
  readonly queries: Queries;
  readonly commands: Commands;
}

/**
 * The time for which a node may wait for changes before it responds. The first poll that goes to a node is short, so
 * that a dead node is noticed soon.
 */
const POLL_MS = 10_000;
const FIRST_POLL_MS = 500;
/** Replaces `POLL_MS` at the leader, because the client moves its polls as soon as it has connected to a new leader. */
const LEADER_POLL_MS = 60_000;
/** The extra time that the client waits for the response to a poll. */
const POLL_GRACE_MS = 1_000;
/** The maximum number of changes in one response, which also bounds the client's memory. */
const MAX_PAGE_SIZE = 1_000;
/** The timeout of each attempt to find the first revision of a watch. A rejected secret is reported after this time. */
const START_TIMEOUT_MS = 5_000;

/**
 * With this many open polls, a poll that only reads ahead no longer waits for changes. Otherwise the watches that a
 * program has dropped without `return` could use up `maxWatches` of a node.
 */
const MAX_POLLS_TO_WAIT = 1_024;
/** The interval at which reading ahead is resumed. Far shorter than the age at which the cluster drops a change. */
const READ_AHEAD_INTERVAL_MS = 5 * 60_000;
/** The memory of an unread page, besides its encoded size. */
const PAGE_BYTES = 300;
/**
 * The bounds of the pages that are read ahead: for one watch, for all watches of a client, and for one watch while all
 * watches have reached their bound.
 */
const MAX_UNREAD_BYTES = { watch: 8 * 1024 * 1024, all: 32 * 1024 * 1024, whenFull: 64 * 1024 } as const;

/**
 * At most this many watches start a poll, get a page or end in one turn of the event loop. Each of these steps takes up to
 * 0.1 ms, and one change or one signal can concern thousands of watches.
 */
const WATCHES_PER_TURN = 200;
/** At most this many watches get their first revision in one turn, which takes about 0.01 ms for each. */
const STARTS_PER_TURN = 500;
/** Ends a request that no watch waits for. A new error would capture a stack. */
const UNUSED = new ConclaveError("ABORTED", "The watch no longer needs this request.");

/** Encodes and decodes the queries of a watch, for the state machine that is watched. */
export interface WatchSource<Change> {
  /** Equal for sources that have the same queries. */
  readonly id: string;
  /** A query that a node serves without waiting. `newest` reads the latest revision from its response. */
  readonly newestQuery: Uint8Array;
  newest(response: Uint8Array): number;
  /** A query for the changes from a revision on, whose response `read` decodes. */
  query(fromRevision: number, limit: number): Uint8Array;
  read(response: Uint8Array): WatchPage<Change>;
}

export type WatchPage<Change> = ChangesPage<WithRevision<Change>>;

type WithRevision<Change> = Change & { readonly revision: number };

interface Watch<Change> {
  readonly source: WatchSource<Change>;
  /** The id of the only node to ask; null for any. */
  readonly node: string | null;
  /** Aborted when the iteration ends. */
  readonly signal: AbortSignal;
  readonly callerSignal: AbortSignal | undefined;
  /** The revision at which the next page starts. */
  from: number | Promise<number>;
  /** The pages that the consumer has not started to read, with their sizes. */
  readonly unread: { readonly changes: readonly WithRevision<Change>[]; readonly bytes: number }[];
  unreadBytes: number;
  /** Settles when the page that is being fetched is in `unread`. */
  fetching: Promise<boolean> | null;
  /** True while the consumer waits for a page. */
  isWaiting: boolean;
  /**
   * The node that responded most recently, and the leader at that time. The watch stays with that node until the leader
   * changes.
   */
  last: { readonly url: string; readonly leader: ConnectedLeader | null } | null;
  maxPageSize: number;
  /** The request for which the watch waits. */
  pending: PageRequest<Change> | null;
}

interface PageRequest<Change> {
  readonly key: string;
  /** The revision from which the next poll asks. It rises while the watches have no changes, see `handleProgress`. */
  from: number;
  /** False if no node has to keep the poll open, see `MAX_POLLS_TO_WAIT`. */
  readonly canWait: boolean;
  readonly readers: Map<Watch<Change>, Reader<Change>>;
  request: Pick<Request, "cancel"> | null;
}

/** Ends the wait of one watch for a page. */
interface Reader<Change> {
  resolve(polled: Polled<Change>): void;
  reject(reason: unknown): void;
}

interface Polled<Change> {
  readonly page: WatchPage<Change>;
  /** The encoded page, or null if the node has sent none. */
  readonly bytes: Uint8Array | null;
}

export class Watches {
  readonly #options: WatchesOptions;
  /** In a gateway, users choose the prefixes in these keys. */
  readonly #pending = new SeededMap<PageRequest<unknown>>(new ShortLivedMap());
  /** The request of each open poll, by the id of the poll. */
  readonly #polls = new ShortLivedMap<number, Pick<PageRequest<unknown>, "from">>();
  /** The open watches, each with its iterator. The reference is weak, because a program might just drop an iterator. */
  readonly #open = new ShortLivedMap<Watch<unknown>, WeakRef<object>>();
  /** The size of the `unread` pages of all open watches. */
  #unreadBytes = 0;
  /** Null unless a watch is open. */
  #readAheadTimer: Timer | null = null;
  #lastId = 0;
  readonly #pacer: Pacer;
  /** Commands wait for the start of a watch, so a start must not queue behind the steps of other watches. */
  readonly #startPacer: Pacer;

  constructor(options: WatchesOptions) {
    this.#options = options;
    const { clock, closed } = options.environment;
    this.#pacer = new Pacer(clock, WATCHES_PER_TURN);
    this.#startPacer = new Pacer(clock, STARTS_PER_TURN);
    if (closed !== undefined) onAbort(closed, () => this.#readAheadTimer?.cancel());
  }

  /**
   * Starts a watch. Without `fromRevision`, it first has to ask for the latest revision. Later commands of this client
   * wait for that response, so that the watch is sure to include their changes.
   */
  watch<Change>(
    source: WatchSource<Change>,
    { fromRevision, signal: callerSignal, node }: WatchOptions,
  ): AsyncIterableIterator<WithRevision<Change>> {
    let watch!: Watch<Change>;
    const generate = (signal: AbortSignal, controller: AbortController) => {
      const start =
        fromRevision === undefined ? this.#findStart(source, signal, callerSignal) : Promise.resolve(fromRevision);
      start.catch(() => {}); // The first `next` of the iterator reports the error.
      if (fromRevision === undefined) this.#options.commands.holdUntil(start);
      watch = {
        source,
        node: node ?? null,
        signal,
        callerSignal,
        from: start,
        unread: [],
        unreadBytes: 0,
        fetching: null,
        isWaiting: false,
        last: null,
        maxPageSize: MAX_PAGE_SIZE,
        pending: null,
      };
      onAbort(signal, () => this.#leave(watch));
      return this.#changes(watch, controller);
    };
    const iterator = closableIterator(callerSignal, generate, (controller, signal) => this.#link(controller, signal));
    this.#open.set(watch, new WeakRef(iterator));
    this.#readAheadSoon(watch);
    this.#planReadAhead();
    return iterator;
  }

  /** Notes that an open poll has no changes before a revision, so that another node need not have the older changes. */
  handleProgress(id: number, nextRevision: number): void {
    const pending = this.#polls.get(id);
    if (pending !== undefined) pending.from = Math.max(pending.from, nextRevision);
  }

  /** Runs a step of a watch, in a later turn if many watches take a step together. */
  #pace(step: () => void): void {
    if (this.#open.size > WATCHES_PER_TURN) this.#pacer.run(step);
    else step();
  }

  /** Like `linkAbort`, but paced. */
  #link(controller: AbortController, signal: AbortSignal | undefined): void {
    if (signal === undefined || controller.signal.aborted) return;
    const abort = (): void => controller.abort(signal.reason);
    if (signal.aborted) abort();
    else
      onAbort(
        controller.signal,
        onAbort(signal, () => this.#pace(abort)),
      );
  }

  async *#changes<Change>(
    watch: Watch<Change>,
    controller: AbortController,
  ): AsyncGenerator<WithRevision<Change>, void, undefined> {
    const { signal, callerSignal, unread } = watch;
    const { closed } = this.#options.environment;
    this.#link(controller, closed);
    // A paced abort might not have reached `signal` yet.
    const updateSignal = (): AbortSignal => {
      for (const cause of [callerSignal, closed]) if (isAborted(cause)) controller.abort(cause.reason);
      return signal;
    };
    try {
      for (;;) {
        updateSignal().throwIfAborted();
        const page = unread.shift();
        watch.isWaiting = page === undefined;
        if (page === undefined) {
          await this.#fetchNext(watch);
          continue;
        }
        this.#addUnreadBytes(watch, -page.bytes);
        this.#readAheadSoon(watch);
        for (const change of page.changes) {
          updateSignal().throwIfAborted();
          yield change;
        }
      }
    } catch (error) {
      throw endReason(error, updateSignal());
    }
  }

  /** Adds the next page to `unread`. Returns false if the node had nothing new. @throws ConclaveError `COMPACTED` */
  #fetchNext<Change>(watch: Watch<Change>): Promise<boolean> {
    const fetch = async (): Promise<boolean> => {
      const from = await watch.from;
      if (watch.last === null && this.#open.size > WATCHES_PER_TURN) await this.#pacer.wait();
      watch.signal.throwIfAborted();
      const { page, bytes } = await this.#page(watch, from);
      if (page.type === "compacted") throw compactedError(from, page.firstRevision);
      if (page.changes.length > 0) {
        const unread = { changes: page.changes, bytes: PAGE_BYTES + (bytes?.byteLength ?? 0) };
        watch.unread.push(unread);
        this.#addUnreadBytes(watch, unread.bytes);
      }
      watch.from = page.nextRevision;
      return bytes !== null;
    };
    watch.fetching ??= fetch().finally(() => {
      watch.fetching = null;
    });
    return watch.fetching;
  }

  #planReadAhead(): void {
    const { clock, closed } = this.#options.environment;
    if (this.#readAheadTimer !== null || this.#open.size === 0 || closed?.aborted) return;
    this.#readAheadTimer = (clock.test ?? clock).setTimer(READ_AHEAD_INTERVAL_MS, () => {
      this.#readAheadTimer = null;
      for (const [watch] of [...this.#open.entries()]) this.#readAheadSoon(watch);
      this.#planReadAhead();
    });
  }

  /** Waits for the next turn, so that a consumer that immediately asks for more, or leaves its loop, causes no poll. */
  #readAheadSoon(watch: Watch<unknown>): void {
    // The consumer gets the same error when it fetches that page itself.
    this.#options.environment.clock.defer(() => void this.#readAhead(watch).catch(() => {}));
  }

  /** Fetches pages until the consumer waits, the buffer is full, or the watch is current and its poll can't wait. */
  async #readAhead(watch: Watch<unknown>): Promise<void> {
    for (let hasMore = true; hasMore || this.#canWait(watch); hasMore = await this.#fetchNext(watch)) {
      if (this.#open.get(watch)?.deref() === undefined || watch.callerSignal?.aborted) return this.#forget(watch);
      const isFull = this.#unreadBytes >= MAX_UNREAD_BYTES.all;
      if (watch.unreadBytes >= (isFull ? MAX_UNREAD_BYTES.whenFull : MAX_UNREAD_BYTES.watch)) return;
      if (watch.isWaiting || watch.fetching !== null) return;
    }
  }

  #canWait(watch: Watch<unknown>): boolean {
    return watch.isWaiting || this.#pending.size < MAX_POLLS_TO_WAIT;
  }

  #addUnreadBytes(watch: Watch<unknown>, bytes: number): void {
    watch.unreadBytes += bytes;
    if (this.#open.has(watch)) this.#unreadBytes += bytes;
  }

  #forget(watch: Watch<unknown>): void {
    if (!this.#open.has(watch)) return;
    this.#open.delete(watch);
    this.#unreadBytes -= watch.unreadBytes;
  }

  /**
   * Returns the revision that the next change will get. Uses a linearizable read, and retries until a leader responds.
   */
  async #findStart<Change>(source: WatchSource<Change>, ...signals: (AbortSignal | undefined)[]): Promise<number> {
    const { environment, queries } = this.#options;
    const controller = new AbortController();
    const signal = linkAbort(controller, ...signals);
    const read = async (): Promise<number> => {
      const response = await queries.query(source.newestQuery, { signal, timeoutMs: START_TIMEOUT_MS });
      if (this.#open.size > STARTS_PER_TURN) await this.#startPacer.wait();
      return decodeResponse("BAD_MESSAGE", () => source.newest(response)) + 1;
    };
    try {
      return await retryUntilAvailable(environment, read, signal);
    } catch (error) {
      throw endReason(error, signal);
    } finally {
      controller.abort(UNUSED);
    }
  }

  /** Waits for the next page of changes. Starts a request unless another watch already waits for the same page. */
  #page<Change>(watch: Watch<Change>, from: number): Promise<Polled<Change>> {
    const key = `${from} ${this.#canWait(watch)} ${watch.source.id} ${watch.node ?? ""}`;
    // The cast is safe, because sources with the same id have the same type of changes.
    watch.pending = (this.#pending.get(key) as PageRequest<Change> | undefined) ?? this.#fetch(key, watch, from);
    const reader = Promise.withResolvers<Polled<Change>>();
    watch.pending.readers.set(watch, reader);
    return reader.promise;
  }

  /** Ends the wait of an aborted watch. The last reader also cancels the request. */
  #leave<Change>(watch: Watch<Change>): void {
    const { pending, signal } = watch;
    this.#forget(watch);
    if (this.#open.size === 0) {
      this.#readAheadTimer?.cancel();
      this.#readAheadTimer = null;
    }
    if (pending === null) return;
    pending.readers.get(watch)?.reject(signal.reason);
    pending.readers.delete(watch);
    if (pending.readers.size > 0) return;
    this.#pending.delete(pending.key);
    pending.request?.cancel(UNUSED);
  }

  /** Requests a page. Tries all nodes before it fails, because one node might run an old version. */
  #fetch<Change>(key: string, watch: Watch<Change>, from: number): PageRequest<Change> {
    const { requests, leaderTracker } = this.#options;
    const pending: PageRequest<Change> = {
      key,
      from,
      canWait: this.#canWait(watch),
      readers: new Map(),
      request: null,
    };
    this.#pending.set(key, pending);
    const to = watch.node === null ? "any" : { id: watch.node };
    const preferred = (): string | null => (watch.last?.leader === leaderTracker.leader ? watch.last.url : null);
    const onOpen = (request: PageRequest<Change>["request"]): void => {
      pending.request = request;
    };
    const finish = (settle: (reader: Reader<Change>, isOwn: boolean) => void): void => {
      if (pending.readers.size > 0) this.#pending.delete(key);
      for (const [other, reader] of pending.readers) {
        other.pending = null;
        other.last = watch.last;
        other.maxPageSize = watch.maxPageSize;
        this.#pace(() => settle(reader, other === watch));
      }
    };
    const polled = requests.run(
      { to, preferred, asksAllNodes: true, repeatable: true, timeoutMs: Number.POSITIVE_INFINITY, onOpen },
      (attempt) => this.#poll(attempt, watch, pending),
    );
    polled.then(
      // Each further watch decodes a copy, because the program can change the values that it gets.
      ({ page, bytes }) => {
        const shared = pending.readers.size > 1 || !pending.readers.has(watch) ? bytes && copyOfBytes(bytes) : null;
        finish(({ resolve }, isOwn) =>
          resolve({ page: isOwn || shared === null ? page : watch.source.read(copyOfBytes(shared)), bytes }),
        );
      },
      (error: unknown) => finish(({ reject }) => reject(error)),
    );
    return pending;
  }

  /** Polls one node. Returns an empty page if nothing has changed in time, or if a smaller page has to be requested. */
  async #poll<Change>(attempt: Attempt, watch: Watch<Change>, pending: PageRequest<Change>): Promise<Polled<Change>> {
    const { leaderTracker } = this.#options;
    const { url } = attempt;
    const { from } = pending;
    const id = ++this.#lastId;
    const longMs = attempt.leader === null || watch.node !== null ? POLL_MS : LEADER_POLL_MS;
    const waitMs = !pending.canWait ? 0 : url === watch.last?.url ? longMs : FIRST_POLL_MS;
    const message = { type: "poll", id, waitMs, query: watch.source.query(from, watch.maxPageSize) } as const;
    this.#polls.set(id, pending);
    try {
      const { result: bytes } = await attempt.ask(message, waitMs + POLL_GRACE_MS);
      watch.last = { url, leader: leaderTracker.leader };
      if (bytes !== null) {
        const page = decodeResponse("BAD_MESSAGE", () => checkPage(watch.source.read(bytes), from));
        // A node that has loaded a snapshot reads from `from` again, although the watch might have moved on.
        if (page.type === "changes" || pending.from === from) return { page, bytes };
      }
    } catch (error) {
      if (hasCode(error, "ABORTED", "TIMEOUT")) leaderTracker.tell(url, { type: "end-poll", id });
      if (!hasCode(error, "RESPONSE_TOO_LARGE") || watch.maxPageSize === 1) {
        watch.last = null;
        throw error;
      }
      watch.maxPageSize = Math.ceil(watch.maxPageSize / 2);
    } finally {
      this.#polls.delete(id);
    }
    return { page: { type: "changes", changes: [], nextRevision: pending.from }, bytes: null };
  }
}

/** Checks that the changes continue where the previous page ended. @throws RangeError */
function checkPage<Change>(page: WatchPage<Change>, from: number): WatchPage<Change> {
  if (page.type === "compacted") return page;
  let next = from;
  for (const { revision } of page.changes) {
    if (revision < next) throw new RangeError(`revision ${revision} follows revision ${next - 1}`);
    next = revision + 1;
  }
  if (page.nextRevision < next) throw new RangeError(`the page ends before revision ${next}`);
  return page;
}
