/**
 * The volatile messages that pages send to the other pages of an actor. They pass through the leader like broadcasts,
 * and so follow the announcements of revocations. But each step drops them before they could delay anything else.
 */

import { splitName } from "../../features/actors/machine/state.ts";
import { sha256 } from "../../platform/codec/sha256.ts";
import { decodeFromUser, encodeValue } from "../../platform/codec/value-codec.ts";
import { messageOf, shorten } from "../../platform/errors.ts";
import { TOKEN_LIMITS, TokenLimit, TokenRate } from "../../platform/security/token-limits.ts";
import { findDenial, type User } from "../../platform/security/tokens.ts";
import { type FromPage, MAX_VOLATILE_BYTES } from "../protocol.ts";
import { isActorName, type Services } from "./requests.ts";

export type VolatileRequest = Extract<FromPage, { type: "volatile" }>;

const MESSAGES_PER_SECOND = 60;
const SECOND_MS = 1_000;
/** The memory of an open request to the leader, besides its value. */
const REQUEST_BYTES = 512;
/** 80 bits, so that a user can't find an id that gives the tab of another user. */
const TAB_LENGTH = 20;
const MAX_REASON_LENGTH = 100;

/** Returns the name by which other pages know a tab. @param id the page's own choice */
export const tabOf = (subject: string, id: string): string => sha256(encodeValue([subject, id])).slice(0, TAB_LENGTH);

export class VolatileSender {
  readonly #services: Services;
  readonly #rate: TokenRate;
  readonly #open = new TokenLimit(TOKEN_LIMITS.volatileBytes);

  constructor(services: Services) {
    this.#services = services;
    this.#rate = new TokenRate(services.context.environment.clock, 1, SECOND_MS - 1);
  }

  /** Counts a message toward the rate of its user. Returns false if it has to be dropped. */
  admit(subject: string): boolean {
    if (!this.#services.cluster.isCurrent || !this.#open.hasCapacity(subject)) return false;
    if (this.#rate.waitMs(subject) > 0) return false;
    this.#rate.add(subject, SECOND_MS / MESSAGES_PER_SECOND);
    return true;
  }

  /** Returns the reason if the message is not allowed, and otherwise null, even if it was dropped. Never rejects. */
  async send(user: User, tab: string, { name, value }: VolatileRequest): Promise<string | null> {
    const { context, cluster, actorTypes } = this.#services;
    const problem = findDenial(user, "callActor", name) ?? findProblem(name, value);
    if (problem !== null) return problem;
    const [type] = splitName(name);
    const bytes = REQUEST_BYTES + value.length;
    this.#open.add(user.subject, bytes);
    try {
      if (actorTypes.find(type)?.volatile !== true) {
        const startMs = context.environment.clock.nowMs();
        await actorTypes.read();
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
}

function findProblem(name: string, value: Uint8Array): string | null {
  if (!isActorName(name) || value.length > MAX_VOLATILE_BYTES) return "The message or its actor is too long.";
  try {
    decodeFromUser(value);
    return null;
  } catch (error) {
    return `The message is not valid: ${shorten(messageOf(error), MAX_REASON_LENGTH)}`;
  }
}
