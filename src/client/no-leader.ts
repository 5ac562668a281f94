/** Explains why a client has found no leader, and decides whether its secret is the reason. */

import { ConclaveError } from "../platform/errors.ts";
import { warn } from "../platform/runtime/warning.ts";
import { isRejectionCode, REJECTION_CODES, REVOKED, type RejectionCode } from "../platform/security/security.ts";
import type { Search, Source } from "./leader-search.ts";

export interface SecretState {
  /** The cluster has accepted this client before. */
  readonly wasAccepted: boolean;
  /** The client fetches a token for each connection. */
  readonly canChange: boolean;
}

/** The most addresses that an error lists. */
const MAX_LISTED = 10;

/**
 * Returns `NO_LEADER`, or the error with which the cluster has rejected the secret.
 *
 * @param explanation of a node that has no leader
 */
export function noLeaderError(
  timeoutMs: number,
  { sources, report }: Search,
  secret: SecretState,
  explanation?: string,
): ConclaveError {
  // A node that processes share reports the port 0 as its own. Only the addresses that the client was given lead to it.
  const reachable = [...sources].filter(([url, { isSeed }]) => isSeed || !url.endsWith(":0"));
  const all = reachable.map(([, source]) => source);
  const reasonOf = ({ isDirectory, linkedTo, failure }: Source): string => {
    if (linkedTo === null) return failure?.reason ?? "it has not answered";
    return isDirectory && report.leader !== null
      ? `the last known leader is ${report.leader.id}`
      : "it knows no leader";
  };
  const attempts = reachable.map(([url, source]) => ({ url, reason: reasonOf(source) }));
  const listed = attempts.slice(0, MAX_LISTED).map(({ url, reason }) => `${url}: ${reason.replace(/\.$/, "")}`);
  if (attempts.length > MAX_LISTED) listed.push(`and ${attempts.length - MAX_LISTED} more`);
  const tried = `Tried ${listed.join("; ")}.`;
  const code = findRejection(all, secret);
  if (code === undefined) {
    // Workers and watches retry, so no caller may see the error.
    if (all.some((source) => CODES.some((one) => hasRejected(source, one))))
      warn(
        "client-rejected",
        `No leader was found, and some addresses reject this client. ${tried} The client keeps trying.`,
      );
    const remedy = all.some(({ linkedTo }) => linkedTo !== null)
      ? "A leader needs a majority of the nodes, and the first start all of them: start those that do not run."
      : "Check these URLs, and that the nodes run.";
    const message = `No leader was found within ${timeoutMs} ms. ${explanation ?? `${tried} ${remedy}`}`;
    return new ConclaveError("NO_LEADER", message, { details: { attempts } });
  }
  // A revocation holds for the whole cluster, but a single node that reports an expiry may have a wrong clock.
  const isCertain = all.some(reportsRevocation) || all.every((source) => hasRejected(source, code));
  // Only the cluster itself can report that a secret has expired. Any process at its addresses can report a wrong one,
  // such as a node that was started with the wrong secret by mistake.
  const isFinal = isCertain && !secret.canChange && (code === "SECRET_EXPIRED" || !secret.wasAccepted);
  const message =
    code === "SECRET_EXPIRED"
      ? `The secret of this client has expired, or was revoked. ${tried} Get a new one.`
      : `No address has accepted this client. ${tried} Check these URLs, and CONCLAVE_SECRET or the option \`secret\`.`;
  if (!isFinal) warn("client-rejected", `${message} The client keeps trying.`);
  return new ConclaveError(code, message, { details: { attempts, isFinal } });
}

const CODES = Object.keys(REJECTION_CODES).filter(isRejectionCode);

const hasRejected = ({ linkedTo, failure }: Source, code: RejectionCode): boolean =>
  linkedTo === null && failure?.code === REJECTION_CODES[code];

const reportsRevocation = (source: Source): boolean =>
  hasRejected(source, "SECRET_EXPIRED") && source.failure?.reason === REVOKED;

function findRejection(all: readonly Source[], { canChange }: SecretState): RejectionCode | undefined {
  // Directories know no revocations, and neither does a node that is cut off.
  if (!canChange && all.some(reportsRevocation)) return "SECRET_EXPIRED";
  const isAccepted = all.some(({ isDirectory, linkedTo }) => !isDirectory && linkedTo !== null);
  if (!isAccepted && all.some((source) => hasRejected(source, "SECRET_EXPIRED"))) return "SECRET_EXPIRED";
  return CODES.find((code) => all.every((source) => hasRejected(source, code)));
}
