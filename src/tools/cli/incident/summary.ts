/** The summary of a replayed incident. */

import type { NodeId } from "../../../raft/index.ts";
import type { ReplayEvent } from "./replay.ts";

export interface NodeSummary {
  readonly node: NodeId;
  /** The release of Conclave that the node has run last. */
  version: string;
  startedMs: number;
  /** The times of the first and the last step, by the clock of the node. */
  readonly fromMs: number;
  toMs: number;
  steps: number;
  readonly firstTerm: number;
  lastTerm: number;
  /** The elections that this node has started, and the votes that it has given to others. Without pre-votes. */
  elections: number;
  votes: number;
  restarts: number;
  /** How often a part was not recorded although the node has not restarted. */
  gaps: number;
  /** Up to this time the states were the same as on the node. Null if none was compared. */
  verifiedMs: number | null;
  readonly differences: Difference[];
}

/** A state that differs from that of the node. */
export interface Difference {
  readonly version: string;
  /** The last time when the states were equal; null if they never were. */
  readonly afterMs: number | null;
  readonly untilMs: number;
  readonly reason: string;
}

/** The start of a leadership, or the leader at the start of the recording. */
export interface Leadership {
  readonly atMs: number;
  readonly term: number;
  readonly leader: NodeId;
}

export class Summary {
  readonly #nodes = new Map<NodeId, NodeSummary>();
  readonly #leaders = new Map<number, Leadership>();

  get nodes(): readonly NodeSummary[] {
    return [...this.#nodes.values()].sort((a, b) => (a.node < b.node ? -1 : 1));
  }

  /** One for each term that had a leader. */
  get leaders(): readonly Leadership[] {
    return [...this.#leaders.values()].sort((a, b) => a.term - b.term);
  }

  add(event: ReplayEvent): void {
    const { node, version, timeMs, raft } = event;
    const summary = this.#nodes.get(node) ?? createSummary(event);
    if (event.type === "start" && this.#nodes.has(node)) {
      if (event.startedMs === summary.startedMs) summary.gaps++;
      else summary.restarts++;
    }
    this.#nodes.set(node, summary);
    summary.version = version;
    summary.startedMs = event.startedMs;
    summary.toMs = timeMs;
    summary.lastTerm = raft.term;
    if (raft.role.name === "leader" && !this.#leaders.has(raft.term)) {
      this.#leaders.set(raft.term, { atMs: timeMs, term: raft.term, leader: node });
    }
    if (event.type === "verified") summary.verifiedMs = timeMs;
    if (event.type === "difference") {
      summary.differences.push({ version, afterMs: summary.verifiedMs, untilMs: timeMs, reason: event.reason });
    }
    if (event.type !== "step") return;
    summary.steps++;
    for (const one of event.events) {
      if (one.type === "election-started") summary.elections++;
      if (one.type === "vote-response-sent" && !one.isPreVote && one.rejection === null) summary.votes++;
    }
  }
}

const createSummary = ({ node, version, startedMs, timeMs, raft }: ReplayEvent): NodeSummary => ({
  node,
  version,
  startedMs,
  fromMs: timeMs,
  toMs: timeMs,
  steps: 0,
  firstTerm: raft.term,
  lastTerm: raft.term,
  elections: 0,
  votes: 0,
  restarts: 0,
  gaps: 0,
  verifiedMs: null,
  differences: [],
});
