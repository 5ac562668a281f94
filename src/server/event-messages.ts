/**
 * The level and text of each event of a node, for logs, for `onEvent` and for process warnings. `log-events.md` lists
 * them all; a test keeps it up to date.
 */

import { DISK_QUOTA_REMEDY, QUOTA_REMEDY } from "../base/errors.ts";
import { byteSize } from "../base/units.ts";
import { describeFailure } from "../machine/failure-reports.ts";
import { describeWarning } from "../machine/warnings.ts";
import { describeQuotaOwner } from "../transport/protocol/outcome.ts";
import type { NodeEvent } from "./events.ts";

export type LogLevel = "debug" | "info" | "warn" | "error";

/** Its strings can come from another process, so they have to be escaped before they are printed. */
export interface EventText {
  readonly level: LogLevel;
  readonly text: string;
  /** The part that differs between events with the same cause. A process warning is not repeated for it. */
  readonly detail?: string | undefined;
}

const debug = (text: string): EventText => ({ level: "debug", text });
const info = (text: string): EventText => ({ level: "info", text });
const warn = (text: string, detail?: string): EventText => ({ level: "warn", text, detail });
const error = (text: string, detail?: string): EventText => ({ level: "error", text, detail });

export const AT_LEVEL = { debug, info, warn, error };

/** Returns the message of an event in a log. */
export const joinDetail = ({ text, detail }: EventText): string => (detail ? `${text} (${detail})` : text);

/** Highlights parts of a text, for a terminal. */
interface TextStyle {
  readonly node: (id: string) => string;
  readonly bold: (text: string) => string;
}

const PLAIN: TextStyle = { node: (id) => id, bold: (text) => text };

/** With the default timeouts, a heartbeat that is later than this can cause an election. */
export const MAX_LAG_MS = 2_250;

const PRE_VOTE_REASONS = {
  "election-timeout": "election timeout",
  "leader-link-lost": "lost the leader",
  "split-vote": "split vote",
} as const;

const VOTE_REJECTIONS = {
  "has-leader": "the leader is alive",
  "already-voted": "already voted in this term",
  "outdated-log": "the candidate's log is behind",
  "election-in-progress": "an election is in progress",
  "outdated-term": "the candidate's term is behind",
} as const;

const STEP_DOWN_REASONS = {
  "higher-term": "a newer term has begun",
  "quorum-lost": "no contact with a majority",
  transferred: "leadership was transferred",
  removed: "removed from the cluster",
} as const;

const ADMIN_REQUESTS = {
  change: "membership change",
  transfer: "leadership transfer",
  "revoke-secret": "revocation of a secret",
  "take-snapshot": "backup",
  "start-cluster": "start of a new cluster",
} as const;

const ROLES = {
  voter: "",
  learner: " (learner)",
  incoming: " (becoming a voter)",
  demoting: " (becoming a learner)",
  leaving: " (leaving)",
} as const;

/**
 * Close codes of WebSockets (RFC 6455, 7.4.1). In this order, they mean that the link is no longer needed, that the
 * other process is stopping, and that the link broke.
 */
const NORMAL = 1000;
const GOING_AWAY = 1001;
const ABNORMAL = 1006;

export function describeNodeEvent(event: NodeEvent, { node, bold } = PLAIN): EventText {
  const nodes = (ids: readonly string[]): string => ids.map(node).join(", ");
  switch (event.type) {
    case "listening":
      return info(`listening on ${event.url}`);
    case "recovered":
      return event.lastIndex === 0 ? debug("starting with an empty log") : info(recoveredText(event));
    case "new-cluster-forced":
      return warn(newClusterText(event));
    case "backup-restored":
      return warn(describeRestored(event));
    case "restore-skipped":
      return warn(`${event.file} is not restored: ${event.reason}`);

    case "link-up":
      return debug(`connected to ${node(event.peer)}`);
    case "link-lost":
      if (event.code === NORMAL) return debug(`the connection to ${node(event.peer)} is closed: ${event.reason}`);
      if (event.code === GOING_AWAY) return debug(`${node(event.peer)} closed the connection: ${event.reason}`);
      return warn(`lost the connection to ${node(event.peer)}${event.code === ABNORMAL ? "" : `: ${event.reason}`}`);
    case "link-rejected":
      return warn(`connection with ${node(event.peer)} rejected: ${event.reason}`);
    case "protocol-error":
      return warn(`closed the connection with ${event.peer}, which sent invalid data: ${event.reason}`);
    case "invalid-message":
      return warn(`ignored an invalid message from ${node(event.from)}: ${event.reason}`);
    case "access-denied": {
      const address = event.remoteAddress === null ? "" : ` at ${event.remoteAddress}`;
      return warn(`access denied to ${event.peer}${address}: ${event.reason}`);
    }
    case "admin-request":
      return info(`${event.peer} at ${event.remoteAddress ?? "this host"} requests: ${ADMIN_REQUESTS[event.request]}`);
    case "plain-text-accepted":
      return warn(`accepting connections in plain text${event.hasSecret ? "" : ", and without a secret"}`);
    case "mailbox-full":
      return warn(`mailbox of actor "${event.actor}" is full, rejected messages: ${event.rejected}`);
    case "handler-failed":
      return error(`actor "${event.actor}" failed (${event.count} times so far): ${event.error}`);

    case "first-start":
      return info(`first start: waiting until ${nodes(event.waitsFor)} have registered this node`);
    case "bootstrapped":
      return info(`bootstrapped: waiting until a majority of ${nodes(event.nodes)} has started`);
    case "admitted":
      return debug("the first start is complete, this node can vote now");
    case "joining":
      return info(`joining the cluster through ${event.through}`);
    case "join-rejected":
      return warn(`${event.by} rejected the request to join: ${event.reason}`);
    case "unrecognized":
      return warn(
        `${node(event.by)} remembers other data of this node, which is probably lost: joining again as a new node`,
      );
    case "removed":
      return warn("removed from the cluster, stopping");
    case "second-cluster":
      return error(describeSecondCluster(event));
    case "vote-kept":
      return warn(VOTE_KEPT);
    case "no-leader":
      return warn(event.reason);

    case "pre-vote-started":
      return info(`${PRE_VOTE_REASONS[event.reason]}, requesting pre-votes for term ${event.term + 1}`);
    case "election-started":
      return info(`candidate in term ${event.term}${event.isTransfer ? ", to take over from the leader" : ""}`);
    case "vote-response-sent": {
      const vote = `${event.isPreVote ? "pre-vote" : "vote"} for ${node(event.to)} in term ${event.term}`;
      return debug(
        event.rejection === null ? `granted ${vote}` : `rejected ${vote}: ${VOTE_REJECTIONS[event.rejection]}`,
      );
    }
    case "vote-response-received": {
      const vote = event.isPreVote ? "pre-vote" : "vote";
      const { rejection } = event;
      if (rejection === null) return debug(`received ${vote} from ${node(event.from)}`);
      return debug(`${node(event.from)} rejected the ${vote}: ${VOTE_REJECTIONS[rejection]}`);
    }
    case "leader-elected":
      return info(`${bold(`leader of term ${event.term}`)}, elected by ${nodes(event.votes)}`);
    case "following":
      return info(`following ${node(event.leader)} in term ${event.term}`);
    case "stepped-down":
      return info(`stepped down as leader of term ${event.term}: ${STEP_DOWN_REASONS[event.reason]}`);
    case "quorum-lost":
      if (event.isStarting) return info(`no contact with a majority yet, only with ${nodes(event.reachable)}`);
      return error(
        `no contact with a majority, only with ${nodes(event.reachable)}: writes wait until more nodes respond`,
      );
    case "quorum-regained":
      return info("in contact with a majority again");
    case "leadership-transfer-started":
      return info(`transferring leadership to ${node(event.to)}`);
    case "leadership-transfer-failed":
      return warn(`could not transfer leadership${event.to === null ? "" : ` to ${node(event.to)}`}`);
    case "follower-caught-up":
      return debug(`${node(event.follower)} has caught up to index ${event.index}`);

    case "configuration-changed": {
      const members = event.configuration.members.map(({ id, role }) => node(id) + ROLES[role]).join(", ");
      return event.isCommitted ? info(`members: ${members}`) : debug(`members, not committed yet: ${members}`);
    }
    case "configuration-rolled-back":
      return warn(`membership change at index ${event.index} was rolled back`);

    case "snapshot-taken":
      return info(`saved a snapshot at index ${event.index}: ${byteSize(event.bytes)}, ${Math.round(event.tookMs)} ms`);
    case "compacted":
      return debug(`removed the log up to index ${event.through}, ${byteSize(event.logBytes)} left`);
    case "snapshot-failed":
      return error(SNAPSHOT_FAILED, event.reason);
    case "snapshot-offered":
      return info(`${node(event.to)} is behind the start of the log, offering it the snapshot at index ${event.index}`);
    case "fetching-snapshot": {
      const resumed = event.resumedAt > 0 ? `, resumed at byte ${event.resumedAt}` : "";
      return info(`fetching the snapshot at index ${event.index} from ${node(event.from)}${resumed}`);
    }
    case "snapshot-interrupted":
      if (event.isDiskFull) return error(`The node can't catch up. ${event.reason}`);
      return warn(`could not fetch the snapshot at index ${event.index} from ${node(event.from)}: ${event.reason}`);
    case "snapshot-installed":
      return info(`installed the snapshot at index ${event.index}`);
    case "snapshot-damaged":
      return error(`snapshot at index ${event.index} is damaged: ${event.reason}`);

    case "machine-failed": {
      const stack = event.stack ? `; stack: ${event.stack}` : "";
      return error(`A state machine has failed: ${describeFailure(event)}`, `at index ${event.index}${stack}`);
    }
    case "version-activated":
      return info(`cluster version ${event.version} is active, nodes of older releases can no longer join`);
    case "jobs-failed":
    case "steps-not-undone":
    case "schedule-blocked":
    case "failed-jobs-evicted":
    case "cache-full":
    case "rate-limiter-full":
      return warn(describeWarning(event));
    case "sessions-expired":
      return debug(`expired ${event.count} idle client sessions`);

    case "states-agree":
      return debug(`${nodes(event.nodes)} have the same state at index ${event.index}`);
    case "states-differ":
      return error(describeStatesDiffer(event));
    case "comparison-failed":
      return warn(`could not compute the digest of the state at index ${event.index}: ${event.reason}`);
    case "diverged":
      return error(
        `STATE DIVERGED at index ${event.index}: ${nodes(event.others)} agree, this node does not. It stops.`,
      );

    case "quota-changed":
      return info(`the quota of the state is ${byteSize(event.quotaBytes)}`);
    case "quota-nearly-used":
      return warn(
        `The state of the cluster nears its quota. ${QUOTA_REMEDY}`,
        describeUse(event.stateBytes, event.quotaBytes),
      );
    case "quota-exceeded":
      return error(`quota exceeded: rejecting more data of ${describeQuotaOwner(event)}. ${QUOTA_REMEDY}`);
    case "quota-has-capacity":
      return info(`the memory quota is no longer full: ${describeUse(event.stateBytes, event.quotaBytes)}`);
    case "disk-quota-nearly-used":
      if (event.diskQuotaBytes === 0) return error(NO_DISK_QUOTA);
      return warn(
        `The cluster nears its disk quota. ${DISK_QUOTA_REMEDY}`,
        describeUse(event.diskBytes, event.diskQuotaBytes),
      );
    case "disk-quota-exceeded":
      return error(`disk quota exceeded: rejecting more data of ${describeQuotaOwner(event)}. ${DISK_QUOTA_REMEDY}`);
    case "disk-quota-has-capacity":
      return info(`the disk quota is no longer full: ${describeUse(event.diskBytes, event.diskQuotaBytes)}`);

    case "payloads-unreadable":
      return error(describeUnreadable(event));
    case "payloads-damaged":
      return error(`${event.reason} ${DAMAGED_PAYLOADS}`);
    case "payloads-repaired":
      return info(`replaced ${event.count} damaged payloads by the copies of ${nodes([event.from])}`);
    case "fetch-progress":
      return info(`fetched ${byteSize(event.bytes)} of ${byteSize(event.totalBytes)} from ${nodes([event.from])}`);
    case "restore-progress":
      return describeBackupProgress(event);

    case "disk-full":
      return error(DISK_FULL);
    case "disk-has-space":
      return info("disk has space again, accepting writes");
    case "too-many-open-files":
      return error("too many open files: waiting for a free descriptor; raise the limit of the process (ulimit -n)");
    case "can-open-files":
      return info("files can be opened again");
    case "stalled": {
      const count = event.count === 1 ? "" : `, the longest of ${event.count} times`;
      const text = `event loop blocked for ${event.lagMs} ms${count}`;
      return event.lagMs > MAX_LAG_MS ? warn(BLOCKED, text) : warn(text);
    }

    case "registered":
      return debug(`registered with the directory at ${event.directory}`);
    case "rejected-by-directory":
      return warn(`directory at ${event.directory} does not accept this node as leader: ${event.reason}`);
  }
}

type EventOf<Type extends NodeEvent["type"]> = Extract<NodeEvent, { readonly type: Type }>;

function recoveredText({ lastIndex, term, commitIndex, snapshotIndex, tornBytes }: EventOf<"recovered">): string {
  const torn = tornBytes === 0 ? "" : `; removed ${tornBytes} bytes of an incomplete write`;
  const snapshot = snapshotIndex === 0 ? "" : `snapshot at index ${snapshotIndex}, `;
  return `loaded ${snapshot}log to index ${lastIndex}, committed to ${commitIndex}, term ${term}${torn}`;
}

/** Tells the operator all consequences of a forced new cluster, because this step cannot be undone. */
function newClusterText({ others, lastIndex, lastTerm, commitIndex }: EventOf<"new-cluster-forced">): string {
  const sentences = [
    `FORCED A NEW CLUSTER from the data of this node alone, whose log ended at index ${lastIndex} of term ${lastTerm}.`,
    "Later writes are lost.",
  ];
  if (lastIndex !== commitIndex) {
    sentences.push(`Entries after index ${commitIndex} count as committed now, even if they were not before.`);
  }
  if (others.length > 0) {
    sentences.push(`Before you start ${others.join(", ")} again, delete their data and use --join.`);
  }
  return sentences.join(" ");
}

export const describeBackupProgress = (progress: { step: string; bytes: number; totalBytes: number }): EventText =>
  info(`${progress.step} ${byteSize(progress.bytes)} of the backup's ${byteSize(progress.totalBytes)}`);

const describeUse = (bytes: number, quotaBytes: number): string =>
  `${byteSize(bytes)} of ${byteSize(quotaBytes)} are used`;

const BLOCKED =
  "The event loop was blocked, or the process suspended, for so long that its node failed to respond to other processes. Move " +
  "long work to a worker thread, or run the nodes in processes of their own, and `connect` to them.";
const DISK_FULL = "The disk of the node is full, so it writes nothing. Free some space. The node needs no restart.";
const SNAPSHOT_FAILED = "The node can't save a snapshot. Until it can, its log grows, and new jobs may be rejected.";

/** The text of the event `disk-quota-nearly-used` for a quota of 0, see `server/disk-quota-keeper.ts`. */
const NO_DISK_QUOTA =
  "The disk quota is 0, so new jobs are rejected, because the leader or a majority can't save snapshots. Their logs " +
  "have the reason. Usually a disk is full.";

const describeSecondCluster = ({ id, url }: EventOf<"second-cluster">): string =>
  `TWO CLUSTERS: ${id} at ${url} belongs to another cluster than this replica. They share neither data nor locks. Stop ` +
  "the replicas of the wrong one, and keep their data until you are sure.";

const describeStatesDiffer = (event: EventOf<"states-differ">): string =>
  `STATES DIFFER at index ${event.index}, and no majority agrees: ${event.groups.map((ids) => `[${ids.join(", ")}]`).join(", ")}. ` +
  'Stop the writes, and save the state of the right node with "conclave client backup FILE --node ID". ' +
  "Then stop all nodes, and restore that backup into empty data directories.";

const describeRestored = (event: EventOf<"backup-restored">): string =>
  `RESTORED ${event.file}, which was saved at ${event.savedAt}. Later writes are lost. Revisions and fencing tokens ` +
  `continue from ${event.index}.`;

const VOTE_KEPT =
  "This replica stops without giving its vote away: it has reached no leader, or its process exits too early. Keep its " +
  "data, and start it again if the cluster has no leader. Let the program await node.close() before it exits.";

/** Follows the description of a damaged payload file. */
const DAMAGED_PAYLOADS =
  "The node replaces the file, and copies the damaged data of jobs from other members. A job fails only if no member " +
  "has its data. Check the disk of this node.";

const describeUnreadable = ({ reason, count }: EventOf<"payloads-unreadable">): string =>
  `${reason.replace(/\.$/, "")}. ${count > 1 ? `In all, ${count} files can't be read. ` : ""}Jobs wait until their ` +
  "data can be read, or another member has sent it. Check the disk of this node. If a file is lost for good, replace " +
  "it by an empty file: its jobs then fail, unless another member has their data.";
