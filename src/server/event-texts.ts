/** The descriptions of those events that both logs and process warnings show. */

/** The text of the event `disk-quota-nearly-used` for a quota of 0, see `server/disk-quota-keeper.ts`. */
export const NO_DISK_QUOTA =
  "The disk quota is 0, so new jobs are rejected, because the leader or a majority can't save snapshots. Their logs " +
  "have the reason. Usually a disk is full.";

/** The text of the event `second-cluster`. */
export const describeSecondCluster = ({ id, url }: { readonly id: string; readonly url: string }): string =>
  `TWO CLUSTERS: ${id} at ${url} belongs to another cluster than this replica. They share neither data nor locks. Stop ` +
  "the replicas of the wrong one, and keep their data until you are sure.";

/** The text of the event `states-differ`. */
export const describeStatesDiffer = (event: {
  readonly index: number;
  readonly groups: readonly (readonly string[])[];
}): string =>
  `STATES DIFFER at index ${event.index}, and no majority agrees: ${event.groups.map((ids) => `[${ids.join(", ")}]`).join(", ")}. ` +
  'Stop the writes, and save the state of the right node with "conclave client backup FILE --node ID". ' +
  "Then stop all nodes, and restore that backup into empty data directories.";

/** The text of the event `backup-restored`. */
export const describeRestored = (event: {
  readonly file: string;
  readonly savedAt: string;
  readonly index: number;
}): string =>
  `RESTORED ${event.file}, which was saved at ${event.savedAt}. Later writes are lost. Revisions and fencing tokens ` +
  `continue from ${event.index}.`;

/** The text of the event `vote-kept`. */
export const VOTE_KEPT =
  "This replica stops without giving its vote away: it has reached no leader, or its process exits too early. Keep its " +
  "data, and start it again if the cluster has no leader. Let the program await node.close() before it exits.";

/** Follows the description of a damaged payload file. */
export const DAMAGED_PAYLOADS =
  "The node replaces the file, and copies the damaged data of jobs from other members. A job fails only if no member " +
  "has its data. Check the disk of this node.";

/** Returns the text of the event `payloads-unreadable`. */
export const describeUnreadable = ({ reason, count }: { readonly reason: string; readonly count: number }): string =>
  `${reason.replace(/\.$/, "")}. ${count > 1 ? `In all, ${count} files can't be read. ` : ""}Jobs wait until their ` +
  "data can be read, or another member has sent it. Check the disk of this node. If a file is lost for good, replace " +
  "it by an empty file: its jobs then fail, unless another member has their data.";
