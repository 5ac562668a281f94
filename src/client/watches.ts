/**
 * Watches: streams of changes, each delivered once and in order. The client asks a node for the changes from a revision on, and
 * the node answers as soon as there are some (long polling). Only the client knows its position, so it can ask any node.
 */

import { hasCode } from "../platform/errors.ts";
import { linkAbort } from "../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import { closableIterator } from "./closable-iterator.ts";
import type { Commands } from "./commands.ts";
import { closedError, compactedError, decodeResponse, endReason, invalidResponse } from "./errors.ts";
import type { LeaderTracker } from "./leader-tracker.ts";
import { isFinalRejection } from "./no-leader.ts";
import { RETRY_DELAY_MS, type WatchOptions } from "./options.ts";
import { isPermanent, type Queries } from "./queries.ts";
import { sleep } from "./sleep.ts";

export interface WatchesOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly queries: Queries;
  readonly commands: Commands;
}

/** How long a node may wait for changes before it answers. A node that has not answered this watch yet gets less. */
const POLL_MS = 10_000;
const FIRST_POLL_MS = 500;
/** The time for the answer to arrive. */
const POLL_GRACE_MS = 1_000;
const RETRY_DELAY_MS_MAX = 1_000;
/** The most changes in one page, and so in memory. */
const PAGE_MAX = 1_000;
/** For one attempt to find the start of a watch. A rejected key is reported after this time. */
const START_TIMEOUT_MS = 5_000;

/** Encodes and decodes the queries of a watch, for the state machine that is watched. */
export interface WatchSource<Change> {
  /** A query that is answered at once. `newest` returns the revision of the last change from its answer. */
  readonly newestQuery: Uint8Array;
  newest(answer: Uint8Array): number;
  /** A query for the changes from a revision on, whose answer `read` decodes. */
  query(fromRevision: number, limit: number): Uint8Array;
  read(answer: Uint8Array): WatchPage<Change>;
}

export type WatchPage<Change> =
  | {
      readonly type: "changes";
      readonly changes: readonly WithRevision<Change>[];
      /** Where the next page starts. */
      readonly nextRevision: number;
    }
  /** The requested changes are no longer kept: only those from `firstRevision` on. */
  | { readonly type: "compacted"; readonly firstRevision: number };

type WithRevision<Change> = Change & { readonly revision: number };

interface Watch<Change> {
  readonly source: WatchSource<Change>;
  /** The id of the only node to ask; null for any. */
  readonly node: string | null;
  readonly signal: AbortSignal;
  /** The URL of the node that answered last. */
  url: string | null;
  pageMax: number;
}

export class Watches {
  readonly #options: WatchesOptions;
  readonly #open = new Set<AbortController>();
  #lastId = 0;
  #isClosed = false;

  constructor(options: WatchesOptions) {
    this.#options = options;
  }

  /** Without `fromRevision`, commands of this client wait until the start is known, so that the watch includes them. */
  watch<Change>(
    source: WatchSource<Change>,
    { fromRevision, signal: callerSignal, node }: WatchOptions,
  ): AsyncIterableIterator<WithRevision<Change>> {
    return closableIterator(callerSignal, (signal, controller) => {
      const start =
        fromRevision === undefined ? this.#findStart(source, signal, callerSignal) : Promise.resolve(fromRevision);
      start.catch(() => {}); // The first `next` reports it.
      if (fromRevision === undefined) this.#options.commands.holdUntil(start);
      return this.#changes({ source, node: node ?? null, signal, url: null, pageMax: PAGE_MAX }, start, controller);
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const controller of this.#open) controller.abort(closedError());
  }

  async *#changes<Change>(
    watch: Watch<Change>,
    start: Promise<number>,
    controller: AbortController,
  ): AsyncGenerator<WithRevision<Change>, void, undefined> {
    const { signal } = watch;
    this.#open.add(controller);
    try {
      if (this.#isClosed) throw closedError();
      signal.throwIfAborted();
      let from = await start;
      for (;;) {
        const page = await this.#page(watch, from);
        for (const change of page.changes) {
          signal.throwIfAborted();
          yield change;
        }
        from = page.nextRevision;
      }
    } catch (error) {
      throw endReason(error, signal);
    } finally {
      this.#open.delete(controller);
    }
  }

  async #findStart<Change>(source: WatchSource<Change>, ...signals: (AbortSignal | undefined)[]): Promise<number> {
    const controller = new AbortController();
    try {
      return await this.#nextRevision(source, linkAbort(controller, ...signals));
    } finally {
      controller.abort();
    }
  }

  /** The revision after the newest change, by a linearizable read. Retries until a leader answers. */
  async #nextRevision<Change>(source: WatchSource<Change>, signal: AbortSignal): Promise<number> {
    for (;;) {
      try {
        const answer = await this.#options.queries.query(source.newestQuery, { signal, timeoutMs: START_TIMEOUT_MS });
        return decodeResponse("BAD_MESSAGE", () => source.newest(answer)) + 1;
      } catch (error) {
        if (isPermanent(error) || isFinalRejection(error) || hasCode(error, "CLOSED") || signal.aborted) throw error;
        await this.#sleep(RETRY_DELAY_MS_MAX, signal);
      }
    }
  }

  /** The next page, from any node. Retries until there is one. */
  async #page<Change>(watch: Watch<Change>, from: number): Promise<WatchPage<Change> & { readonly type: "changes" }> {
    for (let round = 0; ; round++) {
      const errors: unknown[] = [];
      for (const [url] of this.#options.leaderTracker.candidates(watch.node, watch.url)) {
        try {
          const page = await this.#pageFrom(url, watch, from);
          if (page.type === "changes") return page;
          throw compactedError(from, page.firstRevision);
        } catch (error) {
          if (watch.signal.aborted || hasCode(error, "COMPACTED")) throw error;
          errors.push(error);
          watch.url = null;
        }
      }
      // A single node may run an old version. If no node can answer, a retry would fail as well.
      if (errors.length > 0 && errors.every(isPermanent)) throw errors[0];
      const noLeader = this.#options.leaderTracker.timeoutError(0);
      if (isFinalRejection(noLeader)) throw noLeader;
      await this.#sleep(Math.min(RETRY_DELAY_MS * 2 ** round, RETRY_DELAY_MS_MAX), watch.signal);
    }
  }

  /** The next page from one node. Asks again whenever the node had nothing to report in time. */
  async #pageFrom<Change>(url: string, watch: Watch<Change>, from: number): Promise<WatchPage<Change>> {
    for (;;) {
      try {
        const answer = await this.#poll(url, watch, from);
        watch.url = url;
        if (answer !== null) return decodeResponse("BAD_MESSAGE", () => checkPage(watch.source.read(answer), from));
      } catch (error) {
        if (!hasCode(error, "ANSWER_TOO_LARGE") || watch.pageMax === 1) throw error;
        watch.pageMax = Math.ceil(watch.pageMax / 2);
      }
    }
  }

  /** @returns null if there were no changes in time */
  async #poll<Change>(url: string, watch: Watch<Change>, from: number): Promise<Uint8Array | null> {
    const { source, signal, pageMax } = watch;
    const node = this.#options.leaderTracker.node(url);
    const id = ++this.#lastId;
    const waitMs = url === watch.url ? POLL_MS : FIRST_POLL_MS;
    const query = source.query(from, pageMax);
    try {
      const options = { timeoutMs: waitMs + POLL_GRACE_MS, signal };
      const answer = await node.ask({ type: "poll", id, waitMs, query }, options);
      if (answer.type === "polled") return answer.result;
      throw invalidResponse();
    } catch (error) {
      if (signal.aborted || hasCode(error, "TIMEOUT")) node.tell({ type: "end-poll", id });
      throw error;
    }
  }

  #sleep(delayMs: number, signal: AbortSignal): Promise<void> {
    const { environment } = this.#options;
    return sleep(environment, delayMs * (0.5 + environment.random.next()), signal);
  }
}

/** Checks that the changes continue where the page before ended. @throws RangeError */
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
