/** Checks the access tokens of browsers, and what they allow. */

import type { Clock } from "../base/environment.ts";
import { ConclaveError, messageOf, shorten } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { MAX_SECRET_LENGTH } from "./authenticator.ts";
import { type CheckedGrant, checkGrant, identityOf, parseGrants } from "./grant.ts";
import { type Grant, hasRight, type Names, NOT_FOR_TOKENS, type Permission } from "./rights.ts";
import { hasSecretPrefix } from "./secret.ts";
import type { Security } from "./security.ts";

/** The owner of a verified token. */
export interface User {
  readonly subject: string;
  /** Revoking any of these ids revokes the token. They include the subject. */
  readonly secretIds: readonly string[];
  /** The time of day at which the token expires; infinite if it never does. */
  readonly expiresAt: number;
  readonly names: Names;
}

export type Authenticate = (token: string) => Promise<Grant | null>;

/** The limit for unfinished calls of `authenticate`. A call keeps its memory even after its connection has closed. */
const MAX_OPEN_CHECKS = 500;
/** The lifetime of a grant of `authenticate` that has no `expiresAt`. The browser offers its token again in time. */
const DEFAULT_GRANT_MS = 10 * 60_000;
const MAX_QUOTED_LENGTH = 100;

const NOT_ACCEPTED = "The server does not accept the token. Log in again.";
const NEEDS_USER =
  "Its result names no user, so all such users would share their limits and their calls. Return a `subject` or an `id`.";

export class TokenVerifier {
  readonly #clock: Clock;
  readonly #getSecurity: () => Security | undefined;
  readonly #authenticate: Authenticate | undefined;
  #openChecks = 0;

  constructor(clock: Clock, getSecurity: () => Security | undefined, authenticate: Authenticate | undefined) {
    this.#clock = clock;
    this.#getSecurity = getSecurity;
    this.#authenticate = authenticate;
  }

  /**
   * Checks neither the expiry nor revocations.
   *
   * @throws ConclaveError `WRONG_SECRET`; `UNREACHABLE` if `authenticate` has failed. A browser can get these messages
   */
  async verify(token: string): Promise<User> {
    const isOwn = hasSecretPrefix(token);
    const grants = token.length > MAX_SECRET_LENGTH ? [] : isOwn ? this.#readOwn(token) : await this.#readOther(token);
    const names = grants.at(-1)?.names ?? null;
    const identity = identityOf(grants);
    const { caller, expiresAt } = identity;
    // `accessToken` gives each token an id, but the holder of a secret can compute a token without one.
    const subject = caller ?? grants.at(-1)?.id ?? null;
    if (names === null || subject === null) throw new ConclaveError("WRONG_SECRET", NOT_ACCEPTED);
    const secretIds = [...new Set([...identity.secretIds, subject])];
    return { subject, secretIds, expiresAt, names: hasRight(identity, "write") ? names : { ...names, callActor: [] } };
  }

  #readOwn(token: string): readonly CheckedGrant[] {
    try {
      return parseGrants(this.#getSecurity()?.verifyToken?.(token) ?? []);
    } catch {
      return []; // The holder of a token or a secret has appended a grant that is not valid.
    }
  }

  /** If `authenticate` throws, only the operator sees the error's text. */
  async #readOther(token: string): Promise<readonly CheckedGrant[]> {
    try {
      if (++this.#openChecks > MAX_OPEN_CHECKS) throw new Error(`${MAX_OPEN_CHECKS} earlier calls have not returned.`);
      const grant = (await this.#authenticate?.(token)) ?? null;
      if (grant === null) return [];
      const checked = checkGrant(grant);
      if (checked.names === null) throw new TypeError(`\`allow\` must list names. ${NOT_FOR_TOKENS}`);
      if (checked.subject === null && checked.id === null) throw new TypeError(NEEDS_USER);
      if (checked.expiresAt !== Number.POSITIVE_INFINITY) return [checked];
      return [{ ...checked, expiresAt: this.#clock.timeMs() + DEFAULT_GRANT_MS }];
    } catch (cause) {
      warn("authenticate-failed", `\`authenticate\` has failed: ${messageOf(cause)}`);
      throw new ConclaveError("UNREACHABLE", "The server can't check the token now.");
    } finally {
      this.#openChecks--;
    }
  }
}

/** A permission for one name, or `readPrefix` for all keys that begin with the name. */
export type Action = Permission | "readPrefix";

const ACTIONS: Readonly<Record<Action, string>> = {
  readKey: "reading the key",
  readPrefix: "reading all keys that begin with",
  subscribeToTopic: "subscribing to the topic",
  subscribeToActor: "subscribing to the actor",
  callActor: "calling the actor",
};

/** Returns why a token does not allow an action, or null if it does. */
export function findDenial({ names }: User, action: Action, name: string): string | null {
  const isPrefix = action === "readPrefix";
  const allows = (allowed: string): boolean =>
    allowed.endsWith("/") ? name.startsWith(allowed) : !isPrefix && allowed === name;
  if (names[isPrefix ? "readKey" : action].some(allows)) return null;
  const quoted = JSON.stringify(shorten(name, MAX_QUOTED_LENGTH));
  return `The token does not allow ${ACTIONS[action]} ${quoted}. Check its \`allow\`.`;
}
