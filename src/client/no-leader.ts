/** Explains why a client has reached no leader, and decides whether its secret is the reason. */

import { ConclaveError } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { isRejectionCode, REJECTION_CODES, REVOKED, type RejectionCode } from "../security/security.ts";
import type { Search, Source } from "./leader-search.ts";

/** The maximum number of addresses that an error lists. */
const MAX_LISTED = 10;

/**
 * Returns the error for a call that has reached no leader. That is `NO_LEADER`, unless the cause is a rejected secret. It
 * is `TIMEOUT` if a node knows a leader that this client can't reach.
 *
 * @param sources the sources that the client dials
 * @param wasAccepted true if the cluster has accepted this client before
 * @param explanation a node's own explanation of why it has no leader
 */
export function noLeaderError(
  timeoutMs: number,
  { sources }: Pick<Search, "sources">,
  wasAccepted: boolean,
  explanation?: string,
): ConclaveError {
  const all = [...sources.values()];
  const { attempts, tried } = describeAttempts(sources);
  warnOfRejection(sources, wasAccepted);
  const code = findRejection(all, wasAccepted);
  if (code !== undefined) {
    const isFinal = isRejectedForGood(all, wasAccepted);
    return new ConclaveError(code, describeRejection(code, tried), { details: { attempts, isFinal } });
  }
  const leader = findUnreachableLeader(all);
  if (leader !== undefined) {
    const problem = `The leader is ${leader}, but this client has not reached it within ${timeoutMs} ms.`;
    const remedy = "Check the network between these addresses and the leader.";
    return new ConclaveError("TIMEOUT", `${problem} ${tried} ${remedy}`, { details: { attempts } });
  }
  const message = `No leader was found within ${timeoutMs} ms. ${explanation ?? `${tried} ${findRemedy(all)}`}`;
  return new ConclaveError("NO_LEADER", message, { details: { attempts } });
}

/** Warns of a rejection that is not final. Workers and watches retry silently, so no caller might ever see an error. */
export function warnOfRejection(sources: Search["sources"], wasAccepted: boolean): void {
  const all = [...sources.values()];
  const isRejected = all.some((source) => CODES.some((code) => hasRejected(source, code)));
  if (!isRejected || isRejectedForGood(all, wasAccepted)) return;
  const { tried } = describeAttempts(sources);
  const code = findRejection(all, wasAccepted);
  const problem =
    code === undefined
      ? `No leader was reached, and some addresses reject this client. ${tried}`
      : describeRejection(code, tried);
  warn("client-rejected", `${problem} The client keeps trying.`);
}

function describeAttempts(sources: Search["sources"]) {
  const attempts = [...sources].map(([url, source]) => ({ url, reason: reasonOf(source) }));
  const listed = attempts.slice(0, MAX_LISTED).map(({ url, reason }) => `${url}: ${reason.replace(/\.$/, "")}`);
  if (attempts.length > MAX_LISTED) listed.push(`and ${attempts.length - MAX_LISTED} more`);
  return { attempts, tried: `Tried ${listed.join("; ")}.` };
}

/** Does not advise starting nodes if all of them run. A client that knows only one source can't tell that. */
function findRemedy(all: readonly Source[]): string {
  const nodes = all.filter(({ isDirectory }) => !isDirectory);
  if (nodes.length > 1 && nodes.every(({ linkedTo }) => linkedTo !== null))
    return "These nodes run. Check the network to them and between them, and what they report.";
  return all.some(({ linkedTo }) => linkedTo !== null)
    ? "A leader needs a majority of the nodes, and a new cluster needs all of them. Start the nodes that are down."
    : "Check these URLs, and that the nodes run.";
}

/** Whether the sources have rejected the client's secret, and waiting can't change that. */
export function isRejectedForGood(all: readonly Source[], wasAccepted: boolean): boolean {
  const code = findRejection(all, wasAccepted);
  if (code === undefined) return false;
  // One report of a revocation is proof. An expiry is certain only if all sources report it, because a single node
  // might have a wrong clock.
  const isCertain =
    code !== "SECRET_EXPIRED" || all.some(reportsRevocation) || all.every((source) => hasRejected(source, code));
  // A client that was accepted before keeps trying after a "wrong secret", because any process can send that rejection,
  // such as a node that was started with the wrong secret. Only the real cluster can report an expired secret.
  return isCertain && (code === "SECRET_EXPIRED" || !wasAccepted);
}

const CODES = Object.keys(REJECTION_CODES).filter(isRejectionCode);

function describeRejection(code: RejectionCode, tried: string): string {
  if (code === "SECRET_EXPIRED")
    return `The secret of this client has expired, or was revoked. ${tried} Get a new one.`;
  return `No address has accepted this client. ${tried} Check these URLs, and CONCLAVE_SECRET or the option \`secret\`.`;
}

function reasonOf({ linkedTo, view, failure }: Source): string {
  if (linkedTo === null) return failure?.reason ?? "it has not responded";
  return view?.leader ? `the last known leader is ${view.leader.id}` : "it knows no leader";
}

/**
 * Returns the id of the leader in the newest term that a linked node reports, unless the client has a link to that
 * leader. Directories do not count, because they keep reporting a leader that has ended.
 */
function findUnreachableLeader(all: readonly Source[]): string | undefined {
  const views = all.flatMap(({ isDirectory, view }) => (isDirectory ? [] : (view ?? [])));
  const term = Math.max(...views.map((view) => view.term));
  const id = views.find((view) => view.term === term && view.leader !== null)?.leader?.id;
  return all.some(({ linkedTo }) => linkedTo === id) ? undefined : id;
}

const hasRejected = ({ linkedTo, failure }: Source, code: RejectionCode): boolean =>
  linkedTo === null && failure?.code === REJECTION_CODES[code];

const reportsRevocation = (source: Source): boolean =>
  hasRejected(source, "SECRET_EXPIRED") && source.failure?.reason === REVOKED;

function findRejection(all: readonly Source[], wasAccepted: boolean): RejectionCode | undefined {
  // One report of a revocation is enough, because directories (name servers) and cut-off nodes do not know of
  // revocations.
  if (all.some(reportsRevocation)) return "SECRET_EXPIRED";
  const isAccepted = all.some(({ isDirectory, linkedTo }) => !isDirectory && linkedTo !== null);
  if (!isAccepted && all.some((source) => hasRejected(source, "SECRET_EXPIRED"))) return "SECRET_EXPIRED";
  // A node that is down can't report a missing secret, but it would need that secret too.
  const isMissing = !wasAccepted && all.some((source) => hasRejected(source, "SECRET_REQUIRED"));
  if (isMissing && all.every(({ failure }) => failure !== null)) return "SECRET_REQUIRED";
  return CODES.find((code) => all.every((source) => hasRejected(source, code)));
}
