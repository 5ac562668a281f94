/** The log level and message of every event. `log-events.md` lists them all; a test keeps it up to date. */

import type { BackupProgress } from "../../../backup.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { DISK_QUOTA_REMEDY, QUOTA_REMEDY } from "../../../base/errors.ts";
import { byteSize } from "../../../base/units.ts";
import type { DirectoryEvent } from "../../../directory/directory.ts";
import { describeFailure } from "../../../machine/failure-reports.ts";
import { describeWarning } from "../../../machine/warnings.ts";
import {
  DAMAGED_PAYLOADS,
  describeRestored,
  describeSecondCluster,
  describeStatesDiffer,
  describeUnreadable,
  NO_DISK_QUOTA,
  VOTE_KEPT,
} from "../../../server/event-texts.ts";
import type { NodeEvent } from "../../../server/index.ts";
import type { ActorEvent } from "../../../transport/actor-system/index.ts";
import { describeQuotaOwner } from "../../../transport/protocol/outcome.ts";
import { colourOf, colours, describeMissingPayloads } from "./text.ts";

/** Events of a process itself, and of the processes that it starts. */
type ProcessLifeEvent =
  | { readonly type: "child-started"; readonly child: string; readonly pid: number }
  /** One of `exitCode` and `signal` is null. */
  | {
      readonly type: "child-exited";
      readonly child: string;
      readonly exitCode: number | null;
      readonly signal: string | null;
      readonly expected: boolean;
    }
  | { readonly type: "child-stderr"; readonly child: string; readonly line: string }
  | {
      readonly type: "backup-saved";
      readonly file: string;
      readonly index: number;
      readonly bytes: number;
      readonly isRestored: boolean;
      readonly missingPayloads: number;
    }
  | ({ readonly type: "backup-progress" } & BackupProgress)
  | { readonly type: "backup-scheduled"; readonly dueAt: string }
  | { readonly type: "failed"; readonly code: string; readonly error: string }
  | { readonly type: "stopping" }
  | { readonly type: "stopped" };

export type ProcessEvent = NodeEvent | DirectoryEvent | ActorEvent | ProcessLifeEvent;

export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

export interface LogMessage {
  readonly level: LogLevel;
  /** One line, without control characters. */
  readonly text: string;
}

const debug = (text: string): LogMessage => ({ level: "debug", text });
const info = (text: string): LogMessage => ({ level: "info", text });
const warn = (text: string): LogMessage => ({ level: "warn", text });
const error = (text: string): LogMessage => ({ level: "error", text });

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

const node = (id: string): string => colourOf(id)(id);
const nodes = (ids: readonly string[]): string => ids.map(node).join(", ");

/**
 * Returns the level and text of an event. The strings in the event are escaped, because they can come from another
 * process, which must not be able to forge a log line.
 */
export const describeEvent = (event: ProcessEvent): LogMessage => describe(escaped(event));

const escaped = (event: ProcessEvent): ProcessEvent =>
  JSON.parse(JSON.stringify(event), (_key, value) => (typeof value === "string" ? onOneLine(value) : value));

function describe(event: ProcessEvent): LogMessage {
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
      return info(`${colours.bold(`leader of term ${event.term}`)}, elected by ${nodes(event.votes)}`);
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
      return error(`could not save a snapshot: ${event.reason}`);
    case "snapshot-offered":
      return info(`${node(event.to)} is behind the start of the log, offering it the snapshot at index ${event.index}`);
    case "fetching-snapshot": {
      const resumed = event.resumedAt > 0 ? `, resumed at byte ${event.resumedAt}` : "";
      return info(`fetching the snapshot at index ${event.index} from ${node(event.from)}${resumed}`);
    }
    case "snapshot-interrupted":
      return warn(`could not fetch the snapshot at index ${event.index} from ${node(event.from)}: ${event.reason}`);
    case "snapshot-installed":
      return info(`installed the snapshot at index ${event.index}`);
    case "snapshot-damaged":
      return error(`snapshot at index ${event.index} is damaged: ${event.reason}`);

    case "machine-failed": {
      const stack = event.stack ? `; stack: ${event.stack.replace(/\n */g, " ")}` : "";
      return error(`state machine threw an error at index ${event.index}: ${describeFailure(event)}${stack}`);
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
      return warn(`the state uses ${byteSize(event.stateBytes)} of ${byteSize(event.quotaBytes)}. ${QUOTA_REMEDY}`);
    case "quota-exceeded":
      return error(`quota exceeded: rejecting more data of ${describeQuotaOwner(event)}. ${QUOTA_REMEDY}`);
    case "quota-has-capacity":
      return info(
        `the memory quota is no longer full: ${byteSize(event.stateBytes)} of ${byteSize(event.quotaBytes)} are used`,
      );
    case "disk-quota-nearly-used":
      if (event.diskQuotaBytes === 0) return error(NO_DISK_QUOTA);
      return warn(
        `the state uses ${byteSize(event.diskBytes)} of the disk quota of ${byteSize(event.diskQuotaBytes)}. ${DISK_QUOTA_REMEDY}`,
      );
    case "disk-quota-exceeded":
      return error(`disk quota exceeded: rejecting more data of ${describeQuotaOwner(event)}. ${DISK_QUOTA_REMEDY}`);
    case "disk-quota-has-capacity":
      return info(
        `the disk quota is no longer full: ${byteSize(event.diskBytes)} of ${byteSize(event.diskQuotaBytes)} are used`,
      );

    case "payloads-unreadable":
      return error(describeUnreadable(event));
    case "payloads-damaged":
      return error(`${event.reason} ${DAMAGED_PAYLOADS}`);
    case "payloads-repaired":
      return info(`replaced ${event.count} damaged payloads by the copies of ${nodes([event.from])}`);
    case "fetch-progress":
      return info(`fetched ${byteSize(event.bytes)} of ${byteSize(event.totalBytes)} from ${nodes([event.from])}`);
    case "backup-progress":
    case "restore-progress":
      return info(`${event.step} ${byteSize(event.bytes)} of the backup's ${byteSize(event.totalBytes)}`);

    case "disk-full":
      return error("disk full: rejecting writes until there is space");
    case "disk-has-space":
      return info("disk has space again, accepting writes");
    case "too-many-open-files":
      return error("too many open files: waiting for a free descriptor; raise the limit of the process (ulimit -n)");
    case "can-open-files":
      return info("files can be opened again");
    case "stalled": {
      const count = event.count === 1 ? "" : `, the longest of ${event.count} times`;
      return warn(`event loop blocked for ${event.lagMs} ms${count}`);
    }

    case "registered":
      return debug(`registered with the directory at ${event.directory}`);
    case "rejected-by-directory":
      return warn(`directory at ${event.directory} does not accept this node as leader: ${event.reason}`);
    case "member-registered":
      return debug(`registered ${node(event.name)} at ${event.url}`);
    case "member-unregistered":
      return debug(`${node(event.name)} has disconnected`);
    case "leader-announced":
      return debug(`tells its clients that ${node(event.leader)} leads term ${event.term}`);
    case "leader-stepped-down":
      return debug(`${node(event.leader)} no longer leads term ${event.term}`);

    case "child-started":
      return debug(`started ${node(event.child)}, pid ${event.pid}`);
    case "child-exited": {
      const how =
        event.signal === null ? `has ended with exit code ${event.exitCode}` : `was killed by ${event.signal}`;
      return (event.expected ? debug : error)(`${node(event.child)} ${how}`);
    }
    case "child-stderr":
      return warn(`${node(event.child)}: ${event.line}`);
    case "backup-saved": {
      const saved = `saved ${byteSize(event.bytes)} up to index ${event.index} in ${event.file}`;
      if (event.missingPayloads > 0) return warn(`${saved}. ${describeMissingPayloads(event.missingPayloads)}`);
      if (event.isRestored) return info(`${saved}, and restored it as a test`);
      return warn(`${saved}, but can't test a restore: it contains a state machine that this program does not have`);
    }
    case "backup-scheduled":
      return info(`the folder has a recent backup; the next one is due at ${event.dueAt}`);
    case "failed":
      return error(`${event.code} ${event.error}`);
    case "stopping":
      return info("stopping");
    case "stopped":
      return info("stopped");
  }
}

type EventOf<Type extends ProcessEvent["type"]> = Extract<ProcessEvent, { readonly type: Type }>;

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
