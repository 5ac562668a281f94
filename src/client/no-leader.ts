/** Explains why a client has found no leader, and decides whether its secret is the reason. */

import { ConclaveError } from "../platform/errors.ts";
import { warnOnce } from "../platform/runtime/warning.ts";
import { isRejectionCode, REJECTION_CODES, type RejectionCode } from "../platform/security/security.ts";
import type { Source } from "./leader-search.ts";

export interface SecretState {
  /** The cluster has accepted this client before. */
  readonly wasAccepted: boolean;
  /** The client fetches a token for each connection. */
  readonly canChange: boolean;
}

/** The most addresses that an error lists. */
const MAX_LISTED = 10;

/**
 * Returns `NO_LEADER`, or the error with which all addresses have rejected the secret.
 *
 * @param explanation of a node that has no leader
 */
export function noLeaderError(
  timeoutMs: number,
  sources: ReadonlyMap<string, Source>,
  secret: SecretState,
  explanation?: string,
): ConclaveError {
  // A node that processes share reports the port 0 as its own. Only the addresses that the client was given lead to it.
  const reachable = [...sources].filter(([url, { isSeed }]) => isSeed || !url.endsWith(":0"));
  const all = reachable.map(([, source]) => source);
  const attempts = reachable.map(([url, { linkedTo, failure }]) => ({
    url,
    reason: linkedTo !== null ? "it knows no leader" : (failure?.reason ?? "it has not answered"),
  }));
  const listed = attempts.slice(0, MAX_LISTED).map(({ url, reason }) => `${url}: ${reason.replace(/\.$/, "")}`);
  if (attempts.length > MAX_LISTED) listed.push(`and ${attempts.length - MAX_LISTED} more`);
  const tried = `Tried ${listed.join("; ")}.`;
  const code = findRejection(all);
  if (code === undefined) {
    const remedy = all.some(({ linkedTo }) => linkedTo !== null)
      ? "A leader needs a majority of the nodes, and the first start all of them: start those that do not run."
      : "Check these URLs, and that the nodes run.";
    const message = `No leader was found within ${timeoutMs} ms. ${explanation ?? `${tried} ${remedy}`}`;
    return new ConclaveError("NO_LEADER", message, { details: { attempts } });
  }
  // Only the cluster itself can report that a secret has expired. Any process at its addresses can report a wrong one,
  // such as a node that was started with the wrong secret by mistake.
  const isFinal = !secret.canChange && (code === "SECRET_EXPIRED" || !secret.wasAccepted);
  const remedy = "Check these URLs, and CONCLAVE_SECRET or the option `secret`.";
  const message = `No address has accepted this client. ${tried} ${remedy}`;
  // Workers and watches retry, so no caller may see the error.
  if (!isFinal) warnOnce(`${message} The client keeps trying.`);
  return new ConclaveError(code, message, { details: { attempts, isFinal } });
}

const findRejection = (all: readonly Source[]): RejectionCode | undefined =>
  Object.keys(REJECTION_CODES)
    .filter(isRejectionCode)
    .find((code) => all.every(({ linkedTo, failure }) => linkedTo === null && failure?.code === REJECTION_CODES[code]));
