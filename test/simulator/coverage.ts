/** Counts the situations that a run went through: a run without elections or truncated logs proves little. */

import type { DirectoryEvent } from "../../src/directory/directory.ts";
import type { NodeEvent } from "../../src/server/index.ts";

/** The counters at the start of a run. */
export const NO_COVERAGE = {
  /** Calls of virtual actors that clients have made. */
  actorCalls: 0,
  /** Calls of virtual actors that have ended with the result or the rejection of their method. */
  actorResponses: 0,
  /** Times that a slot, which is a group of virtual actors, moved to another process. */
  actorMoves: 0,
  jobsAdded: 0,
  jobsCompleted: 0,
  jobAttemptsFailed: 0,
  /** Jobs that were added while another job with their deduplication id had started. */
  jobsBehindSimilar: 0,
  /** Finished jobs with the default retention that were deleted because memory was short. */
  jobsEvicted: 0,
  /** Jobs that have failed because faults had damaged every copy of their data or their journal. */
  jobsDamaged: 0,
  /** Jobs that have added more jobs to another queue than fit into it. */
  fanOuts: 0,
  /** Starts of jobs while their queue was held back. */
  heldBackStarts: 0,
  /** Packs of steps that the workload `queue-journals` has stored. */
  journalsPacked: 0,
  /** Chunks of streams that pages have got. */
  chunksRead: 0,
  /** Commands that left work to a later command: of `drain`, `retryAll`, `pushBulk`, and a queue's timer. */
  drainsContinued: 0,
  retriesContinued: 0,
  pushesContinued: 0,
  wakesContinued: 0,
  /** In workflows: runs of the functions of steps, outcomes that a later run has replayed, and so on. */
  stepsRun: 0,
  callsReplayed: 0,
  suspensions: 0,
  messagesReceived: 0,
  undosRun: 0,
  childrenCalled: 0,
  runsBlocked: 0,
  /** Runs that were blocked because another release had stored the job's calls. */
  releasesBlocked: 0,
  /** Calls of `job.log` during a replay. */
  linesReplayed: 0,
  /** Functions that have ended after their job was suspended. */
  lateEnds: 0,
  /** Functions that have continued after a wait, without a replay. */
  runsContinued: 0,
  /** Times that the subscriber of a queue was told that it has missed events. */
  eventGaps: 0,
  /** Operations that clients have started with features other than actors and queues. */
  otherOperations: 0,
  elections: 0,
  /** Terms in which more than one server was a candidate. */
  contestedElections: 0,
  leadershipTransfers: 0,
  /** Times that a node removed entries because they conflicted with the log of a newer leader. */
  logTruncations: 0,
  logCompactions: 0,
  snapshotsTaken: 0,
  /** Snapshots received from another node. */
  snapshotsInstalled: 0,
  /** Snapshot transfers that continued after an interruption. */
  snapshotsResumed: 0,
  snapshotsCorrupted: 0,
  /** Large data, results and stacks that the workload `queue-backlogs` has received and checked. */
  payloadsRead: 0,
  /**
   * Times that a node has found a damaged payload file, and times that it has fetched intact copies from another node.
   */
  payloadFilesDamaged: 0,
  payloadRepairs: 0,
  /** Writes that a crash left incomplete on a disk. */
  tornWrites: 0,
  fullDisks: 0,
  membershipChanges: 0,
  /** Learners that became voters. */
  promotions: 0,
  nodesRemoved: 0,
  /** Nodes that came back without their disk and joined again. */
  rejoins: 0,
  sessionsExpired: 0,
  /** Locks, leases and jobs that clients were given. */
  grants: 0,
  /** Grants that ended before their clients released them. */
  grantsLost: 0,
  timersFired: 0,
  /** Commands that were rejected because the memory quota or the disk quota was full. */
  quotaRejections: 0,
  diskQuotaRejections: 0,
  /** Times that an actor loaded its rows, and times that it had to start again because a fault had cut off a load. */
  rowLoads: 0,
  rowLoadsCutOff: 0,
  /** Comparisons of the nodes' states. */
  comparisons: 0,
  /** Nodes whose state was found to differ from that of a majority. */
  divergences: 0,
  /** Diverged nodes that refused to start again, and then got an empty disk. */
  replacements: 0,
  /** Clients that could reach the cluster only through relays. */
  clientsBehindRelays: 0,
  /** Times that a page has connected to a web server, and times that it was told that it has missed messages. */
  browserConnections: 0,
  browserGaps: 0,
  /** Volatile messages that pages have received. */
  volatileMessages: 0,
  /** Runs of `onJoin` and `onLeave` whose changes were saved. */
  joinsSaved: 0,
  leavesSaved: 0,
  /** Times that faults were postponed, because an election or a call was late. */
  livenessWaits: 0,
  /** Runs that ended early, because the faults had left no majority that could continue. */
  unrecoverable: 0,
};

/** How often a run went through each situation that is worth testing. */
export type Coverage = Readonly<typeof NO_COVERAGE>;

/** Returns the number of all operations of clients, and the share of calls of actors and added jobs among them. */
export function sumOperations({ actorCalls, jobsAdded, otherOperations }: Coverage) {
  const operations = actorCalls + jobsAdded + otherOperations;
  return { operations, mainShare: (actorCalls + jobsAdded) / Math.max(1, operations) };
}

/** Increments a counter, by 1 by default. */
export type Count = (counter: keyof Coverage, by?: number) => void;

/** The events of nodes that are counted. */
const COUNTED_EVENTS: Partial<Record<(NodeEvent | DirectoryEvent)["type"], keyof Coverage>> = {
  "leadership-transfer-started": "leadershipTransfers",
  "states-agree": "comparisons",
  diverged: "divergences",
  "snapshot-taken": "snapshotsTaken",
  "snapshot-installed": "snapshotsInstalled",
  "snapshot-damaged": "snapshotsCorrupted",
  "payloads-damaged": "payloadFilesDamaged",
  "payloads-repaired": "payloadRepairs",
  compacted: "logCompactions",
  removed: "nodesRemoved",
  unrecognized: "rejoins",
  "disk-full": "fullDisks",
};

/** Counts an event that a node or the directory service has reported. */
export function countEvent(
  coverage: typeof NO_COVERAGE,
  event: NodeEvent | DirectoryEvent,
  isFromLeader: boolean,
): void {
  if (event.type === "recovered" && event.tornBytes > 0) coverage.tornWrites++;
  if (event.type === "sessions-expired") coverage.sessionsExpired += event.count;
  if (event.type === "fetching-snapshot" && event.resumedAt > 0) coverage.snapshotsResumed++;
  if (event.type === "configuration-changed" && event.isCommitted && isFromLeader) {
    coverage.promotions += event.configuration.members.filter(({ role }) => role === "incoming").length;
  }
  const counter = COUNTED_EVENTS[event.type];
  if (counter !== undefined) coverage[counter]++;
}
