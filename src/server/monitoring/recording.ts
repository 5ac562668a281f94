/** Serves requests for what a node has recorded: over HTTP for the live page, and over links for `conclave ui`. */

import { describeQuotas, type QuotaSizes } from "../../machine/quota-use.ts";
import type { MemberView } from "../../transport/protocol/node.ts";
import type { Recording } from "../../transport/protocol/recording.ts";
import type { NodeContext } from "../context.ts";
import type { Peers } from "../membership/peers.ts";

type RecordingContext = Pick<NodeContext, "cluster" | "raft" | "recorder" | "getSharedNode"> & {
  readonly peers: Pick<Peers, "isLinked">;
  readonly replicated?: QuotaSizes;
};

/** Returns a `Recording` with the records after the number `after`, as JSON. */
export function getRecording(
  { cluster, raft, peers, recorder, replicated, getSharedNode }: RecordingContext,
  members: readonly MemberView[],
  after: number,
): string {
  const { startedMs, timeMs } = recorder;
  const { json, next, hasMore } = recorder.read(after);
  const ownId = raft.config.id;
  const head: Omit<Recording, "records"> = {
    cluster,
    id: ownId,
    startedMs,
    nowMs: timeMs,
    members: members.map(({ id, url, role }) => ({
      id,
      url,
      role,
      recordingUrl: `${httpUrlOf(url)}/ui/recording`,
      isLinked: id === ownId || peers.isLinked(id),
    })),
    sharedNode: getSharedNode?.(),
    quotas: replicated && describeQuotas(replicated),
    next,
    hasMore,
    endMs: null,
  };
  return `${JSON.stringify(head).slice(0, -1)},"records":${json}}`;
}

/** Returns the URL of the pages of a node. */
export const httpUrlOf = (url: string): string => url.replace(/^ws/, "http").replace(/\/$/, "");
