/**
 * The volatile messages that browsers send to the other browsers of an actor. They pass through the leader like
 * broadcasts, and so follow the announcements of revocations. But each step drops them before they could delay anything
 * else.
 */

import { sha256 } from "../base/codec/sha256.ts";
import { decodeAndMeasure, encodeValue } from "../base/codec/value-codec.ts";
import { messageOf, shorten } from "../base/errors.ts";
import { splitName } from "../features/actors/machine/state.ts";
import { readVolatile } from "../features/actors/messages.ts";
import { TOKEN_LIMITS, TokenLimit } from "../security/token-limits.ts";
import { HANDLED_BYTES_PER_MS, SharedRate, TokenRate } from "../security/token-rates.ts";
import { findDenial, type User } from "../security/tokens.ts";
import { SOCKET_BYTES_PER_MS } from "./browser-output.ts";
import { countUsers, type FeedFollower } from "./feeds.ts";
import { compact, type FromBrowser, MAX_VOLATILE_BYTES, TAB_ID_LENGTH, type Volatile } from "./protocol.ts";
import { isActorName, type Services } from "./requests.ts";

export type VolatileRequest = Extract<FromBrowser, { type: "volatile" }>;

const MESSAGES_PER_SECOND = 60;
const SECOND_MS = 1_000;
/** Less than a second, because the message that exceeds a `TokenRate` is still admitted. */
const BURST_MS = 984;
/** The size of a request to the leader, besides its value. */
const REQUEST_BYTES = 128;
/** Estimates of the time for passing a message to one browser, and for a message that can't be decoded. */
const COST_MS = { delivery: 0.01, invalid: 16 };
/** 80 bits, so that a user can't find an id that gives the tab of another user. */
const HASH_LENGTH = 20;
const MAX_ID_LENGTH = 64;
const MAX_REASON_LENGTH = 100;

/** Returns the name by which other browsers know a tab. @param id the browser's own choice */
export const tabOf = (subject: string, id: string): string =>
  sha256(encodeValue([subject, id])).slice(0, HASH_LENGTH) + id.slice(0, TAB_ID_LENGTH).replace(/[^\w-]/g, "");

export class VolatileMessages {
  readonly #services: Pick<Services, "context" | "cluster" | "actorTypes">;
  readonly #count: TokenRate;
  /** The work that each sender causes, which grows with the content and the room. */
  readonly #work: SharedRate;
  readonly #open = new TokenLimit(TOKEN_LIMITS.volatileBytes);

  constructor(services: Pick<Services, "context" | "cluster" | "actorTypes">) {
    const { clock } = services.context.environment;
    this.#services = services;
    this.#count = new TokenRate(clock, 1, BURST_MS);
    this.#work = new SharedRate(clock);
  }

  /** Counts a message toward the rate of its user. Returns false if it has to be dropped. */
  admit(subject: string): boolean {
    if (!this.#canWork(subject) || !this.#open.hasCapacity(subject) || this.#count.waitMs(subject) > 0) return false;
    this.#count.add(subject, SECOND_MS / MESSAGES_PER_SECOND);
    return true;
  }

  /** Returns the reason if the message is not allowed, and otherwise null, even if it was dropped. Never rejects. */
  async send(user: User, tab: string, { name, tabId, value }: VolatileRequest): Promise<string | null> {
    const { context, cluster, actorTypes } = this.#services;
    const isValid = isActorName(name) && tabId.length <= MAX_ID_LENGTH && value.length <= MAX_VOLATILE_BYTES;
    if (!isValid) return "The message is too large, or names no actor.";
    const problem = findDenial(user, "callActor", name) ?? this.#check(user.subject, value);
    if (problem !== null) return problem;
    const [type] = splitName(name);
    const bytes = REQUEST_BYTES + name.length + value.length;
    this.#open.add(user.subject, bytes);
    try {
      if (actorTypes.find(type)?.volatile !== true) {
        const startMs = context.environment.clock.nowMs();
        await actorTypes.readIfOlder(SECOND_MS);
        const access = actorTypes.find(type);
        if (access?.volatile === false) return `The definition of "${type}" needs the option \`volatile: true\`.`;
        const isLate = context.environment.clock.nowMs() - startMs > SECOND_MS;
        if (access === undefined || isLate || !cluster.isCurrent) return null;
      }
      await context.sendVolatile(name, user.subject, encodeValue([user.secretIds, tab, value]));
      return null;
    } finally {
      this.#open.add(user.subject, -bytes);
    }
  }

  /** Passes a message from the leader to the browsers of this gateway. */
  receive(followers: ReadonlySet<FeedFollower>, user: string, bytes: Uint8Array): void {
    const message = this.#canWork(user) ? readVolatile(bytes) : null;
    if (message === null) return;
    const [secretIds, tab, content] = message;
    // The sender's gateway might have sent the message before it has learned of the revocation.
    if (this.#services.cluster.isRevoked(secretIds)) return;
    // Counting browsers would let a user with many subscriptions silence the sender. That user's own rate covers them.
    this.#work.add(user, countUsers(followers) * (COST_MS.delivery + bytes.length / SOCKET_BYTES_PER_MS));
    const value = compact(encodeValue([user, tab, content] satisfies Volatile));
    for (const follower of followers) follower.onVolatile(value, tab);
  }

  #canWork(subject: string): boolean {
    return this.#services.cluster.isCurrent && this.#work.waitMs(subject) <= 0;
  }

  /** Returns why a value breaks the rules for the values of users, or null. */
  #check(subject: string, value: Uint8Array): string | null {
    try {
      this.#work.add(subject, decodeAndMeasure(value).memoryBytes / HANDLED_BYTES_PER_MS);
      return null;
    } catch (error) {
      this.#work.add(subject, COST_MS.invalid);
      return `The message is not valid: ${shorten(messageOf(error), MAX_REASON_LENGTH)}`;
    }
  }
}
