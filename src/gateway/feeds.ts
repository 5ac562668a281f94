/**
 * The subscriptions and watches of a gateway. All browsers that follow one topic, actor or prefix share a *feed*, so
 * the leader's work does not grow with their number, and each message is encoded once.
 *
 * The feed of a watch is the folder of its prefix, or the fourth folder from the top if the prefix has more. So this
 * process fetches a change at most four times, whichever watches the users choose. A key without a "/" has its own
 * feed, because the shared feed would get every change of the store.
 *
 * A feed counts toward the user who has started it, until its last browser leaves. If it counted only while that user
 * follows it, two accounts could start feeds for each other without end.
 */

import { retryUntilAvailable } from "../base/async/retry.ts";
import { encodeValue } from "../base/codec/value-codec.ts";
import { SeededMap } from "../base/collections/seeded-map.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import { OWN_REQUEST } from "../client/call.ts";
import type { Positioned, SentBroadcast } from "../features/actors/messages.ts";
import type { GatewayContext } from "../features/client.ts";
import type { Change } from "../features/key-value/responses.ts";
import type { Value } from "../features/key-value/values.ts";
import { TOKEN_LIMITS, TokenLimit } from "../security/token-limits.ts";
import { PrefixIndex } from "../server/requests/prefix-index.ts";
import type { ClusterView } from "./cluster-view.ts";
import { compact } from "./protocol.ts";

export type FeedKind = "topic" | "actor" | "key" | "prefix";

export interface FeedValue {
  readonly bytes: Uint8Array;
  /** 0 unless the value is a change of a key. */
  readonly revision: number;
  /**
   * The number of users that get the same bytes. Counting browsers would let one user hide the memory of its values.
   */
  readonly userCount: number;
}

export interface FeedFollower {
  readonly subject: string | null;
  /** The key of a watch for one key. Null for other followers. */
  readonly onlyKey: string | null;
  onValue(value: FeedValue): void;
  /** @param tab the sender */
  onVolatile(value: Uint8Array, tab: string): void;
  /** The feed is active, and might have missed values before. */
  onActive(): void;
  onError(error: unknown): void;
}

interface VolatileReceiver {
  receive(followers: ReadonlySet<FeedFollower>, user: string, bytes: Uint8Array): void;
}

interface Feed {
  /** The user who has started the feed. */
  readonly subject: string | null;
  readonly followers: Set<FeedFollower>;
  /** The watches by their prefix or key, so that a change costs nothing for the others. Null for a subscription. */
  readonly watches: PrefixIndex<FeedFollower> | null;
  readonly ending: AbortController;
  isActive: boolean;
}

const MINUTE_MS = 60_000;
/** The start of a key up to its last "/", or up to its fourth. */
const FEED_FOLDER = /^([^/]*\/){0,4}/;

/** A list after this key has the revision of the store, and no values. */
const LAST_KEY = "\u{10ffff}";

export class Feeds {
  readonly #context: GatewayContext;
  readonly #cluster: ClusterView;
  readonly #volatile: VolatileReceiver;
  readonly #feeds = new SeededMap<Feed>();
  readonly #subscriptions = new TokenLimit(TOKEN_LIMITS.subscriptionFeeds);
  readonly #watches = new TokenLimit(TOKEN_LIMITS.watchFeeds);
  #newActors = new TokenLimit(TOKEN_LIMITS.actors);
  #minuteEndMs = Number.NEGATIVE_INFINITY;

  constructor(context: GatewayContext, cluster: ClusterView, volatile: VolatileReceiver) {
    this.#context = context;
    this.#cluster = cluster;
    this.#volatile = volatile;
  }

  /** Returns a function that stops following the feed. @throws ConclaveError `BUSY` */
  follow(wanted: FeedKind, given: string, follower: FeedFollower): () => void {
    const kind = wanted === "key" && given.includes("/") ? "prefix" : wanted;
    const name = kind === "prefix" ? (FEED_FOLDER.exec(given)?.[0] ?? "") : given;
    const key = `${kind} ${name}`;
    const limit = isWatch(kind) ? this.#watches : this.#subscriptions;
    const feed = this.#feeds.get(key) ?? this.#start(kind, name, follower.subject, limit);
    this.#feeds.set(key, feed);
    feed.followers.add(follower);
    feed.watches?.add(given, follower);
    if (feed.isActive) follower.onActive();
    return () => {
      feed.watches?.delete(follower);
      if (!feed.followers.delete(follower) || feed.followers.size > 0) return;
      this.#feeds.delete(key);
      limit.add(feed.subject, -1);
      feed.ending.abort();
    };
  }

  /** @throws ConclaveError `BUSY` */
  #start(kind: FeedKind, name: string, subject: string | null, limit: TokenLimit): Feed {
    if (!limit.hasCapacity(subject)) {
      const what = isWatch(kind) ? "watch too many different prefixes" : "subscribe to too many different names";
      throw new ConclaveError("BUSY", `This user, or all users together, ${what}. Close some, or add a server.`);
    }
    if (kind === "actor") this.#countActor(subject);
    limit.add(subject, 1);
    const watches = isWatch(kind) ? new PrefixIndex<FeedFollower>() : null;
    const feed: Feed = { subject, followers: new Set(), watches, ending: new AbortController(), isActive: false };
    (isWatch(kind) ? this.#watch(kind, name, feed) : this.#subscribe(kind, name, feed)).catch((error) => {
      for (const follower of feed.followers) follower.onError(error);
    });
    return feed;
  }

  /** A subscription can wake an actor, which then stays in memory after the subscription has ended. */
  #countActor(subject: string | null): void {
    const nowMs = this.#context.environment.clock.nowMs();
    if (nowMs >= this.#minuteEndMs) {
      this.#newActors = new TokenLimit(TOKEN_LIMITS.actors);
      this.#minuteEndMs = nowMs + MINUTE_MS;
    }
    if (!this.#newActors.hasCapacity(subject)) {
      const who = "This user, or all users together,";
      throw new ConclaveError("BUSY", `${who} have subscribed to too many actors in this minute. Retry later.`);
    }
    this.#newActors.add(subject, 1);
  }

  async #subscribe(kind: FeedKind, name: string, feed: Feed): Promise<void> {
    const { client, environment, listen } = this.#context;
    const options = { ...OWN_REQUEST, signal: feed.ending.signal, onGap: () => activate(feed) };
    const onMessage = (message: unknown): void => pass([...feed.followers], message, 0);
    const onBroadcast = ([token, sequence, value, to]: SentBroadcast): void => {
      const users = new SeededMap<true>(); // A method might pass on a list that a user has chosen.
      for (const user of to ?? []) users.set(user, true);
      const followers = [...feed.followers].filter(({ subject }) => !to || (subject !== null && users.has(subject)));
      pass(followers, [token, sequence, value] satisfies Positioned, 0);
    };
    const onVolatile = (user: string, bytes: Uint8Array): void => this.#volatile.receive(feed.followers, user, bytes);
    const subscribe = () =>
      kind === "topic"
        ? client.subscribe(name, onMessage, options)
        : listen(name, onBroadcast, { ...options, onVolatile });
    await retryUntilAvailable(environment, subscribe, options.signal);
    activate(feed);
  }

  async #watch(kind: FeedKind, name: string, feed: Feed): Promise<void> {
    const { client, environment } = this.#context;
    const { signal } = feed.ending;
    for (;;) {
      // A watch without `fromRevision` would delay the program's commands until it has started.
      const { revision } = await retryUntilAvailable(
        environment,
        () => client.store.list("", { ...OWN_REQUEST, limit: 1, after: LAST_KEY, signal }),
        signal,
      );
      activate(feed);
      const changes: Change<Value>[] = [];
      try {
        const options = { fromRevision: revision + 1, signal };
        const watch = kind === "key" ? client.store.watch(name, options) : client.store.watchPrefix(name, options);
        for await (const change of watch) {
          changes.push(change);
          if (change.more) continue;
          const transaction = changes.splice(0);
          // A change can overtake the announcement of an earlier revocation.
          void this.#cluster.refresh().then(() => passTransaction(feed, transaction));
        }
      } catch (error) {
        if (!hasCode(error, "COMPACTED")) throw error;
      }
    }
  }
}

const isWatch = (kind: FeedKind): boolean => kind === "key" || kind === "prefix";

export function countUsers(followers: Iterable<FeedFollower>): number {
  const users = new Set<string | null>();
  for (const { subject } of followers) users.add(subject);
  return users.size;
}

function activate(feed: Feed): void {
  feed.isActive = true;
  for (const follower of feed.followers) follower.onActive();
}

/** The last change that a follower gets has no `more`, even if the transaction continues with other keys. */
function passTransaction({ watches }: Feed, changes: readonly Change<Value>[]): void {
  const followersOf = ({ key }: Change<Value>): FeedFollower[] =>
    watches?.find(key).filter(({ onlyKey }) => onlyKey === null || onlyKey === key) ?? [];
  const lasts = new Map<FeedFollower, Change<Value>>();
  for (const change of changes) for (const follower of followersOf(change)) lasts.set(follower, change);
  for (const change of changes) {
    const { more: _, ...end } = change;
    const followers = followersOf(change);
    const continuing = followers.filter((follower) => lasts.get(follower) !== change);
    const ending = followers.filter((follower) => lasts.get(follower) === change);
    pass(continuing, change, change.revision);
    pass(ending, end, change.revision);
  }
}

function pass(followers: readonly FeedFollower[], message: unknown, revision: number): void {
  if (followers.length === 0) return;
  const value = { bytes: compact(encodeValue(message)), revision, userCount: countUsers(followers) };
  for (const follower of followers) follower.onValue(value);
}
