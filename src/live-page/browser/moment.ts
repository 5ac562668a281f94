/** The state of the cluster at a moment, from the histories of its nodes. */

import {
  type EventAt,
  type History,
  lastBefore,
  type NodeHistory,
  type Outage,
  type ShownMember,
  type StateAt,
} from "./history.ts";
import { type LeaderSpan, leadershipAt, outagesOf } from "./leaders.ts";
import { listNames } from "./text.ts";

/**
 * The page's contact with a node. `up`: the node takes part. `down`: its process has ended. `silent`: its host does not
 * respond. `unknown`: the page has no records of the node at this moment.
 */
type Contact = "up" | "down" | "silent" | "unknown";

export interface NodeView {
  readonly id: string;
  readonly url: string;
  /** Its part in the cluster: `voter`, `learner`, or a role during a change of the members. */
  readonly part: string;
  readonly isVoter: boolean;
  readonly contact: Contact;
  /** The last known state. */
  readonly state: StateAt | null;
  /**
   * The time at which the node got its role in this term. For a node that does not respond, the start of its outage.
   */
  readonly sinceMs: number;
}

export interface ClusterMoment {
  readonly atMs: number;
  readonly nodes: readonly NodeView[];
  readonly voters: readonly NodeView[];
  /** The number of voters that make a majority. */
  readonly majority: number;
  /** The leader of the newest term. The leader of an older term might not know yet that it is replaced. */
  readonly leader: NodeView | null;
  /** The time since which no node knows a leader. It is `atMs` if a node knows a leader. */
  readonly leaderlessMs: number;
  readonly candidates: readonly NodeView[];
  readonly term: number;
  readonly lastIndex: number;
  readonly commitIndex: number;
  readonly sharedNode: History["sharedNode"];
}

const VOTING = ["voter", "demoting", "leaving"];

export const isUp = ({ contact }: NodeView): boolean => contact === "up";
export const isLost = ({ contact }: NodeView): boolean => contact === "down" || contact === "silent";
export const roleOf = ({ contact, state }: NodeView): string | null =>
  contact === "up" ? (state?.role ?? null) : null;

const CONTACT_LABELS = { up: "", down: "down", silent: "no response", unknown: "not recorded" } as const;

/** Returns the role of a node, or why it is not known. */
export const roleText = (node: NodeView): string => roleOf(node) ?? CONTACT_LABELS[node.contact];

export const listIds = (nodes: readonly NodeView[]): string => listNames(nodes.map(({ id }) => id));

/** Returns the members at a moment. */
function membersAt(history: History, atMs: number): readonly ShownMember[] {
  const { members } = history;
  return (members[lastBefore(members, atMs)] ?? members[0])?.members ?? [];
}

/** Returns when a node was removed from the cluster, or null. */
export function removedMs({ members }: History, id: string): number | null {
  const last = members.findLastIndex((change) => change.members.some((member) => member.id === id));
  return members[last + 1]?.atMs ?? null;
}

export function momentAt(history: History, atMs: number): ClusterMoment {
  const leadership = leadershipAt(history, atMs);
  const known = membersAt(history, atMs).map((member) => viewOf(history, member, atMs));
  const nodes = known.map((node) => (node.id === leadership?.node ? withLeadership(node, leadership, known) : node));
  const voters = nodes.filter(({ isVoter }) => isVoter);
  const running = nodes.filter(isUp);
  const terms = running.map(({ state }) => state?.term ?? 0);
  const leader =
    running
      .filter((node) => roleOf(node) === "leader")
      .sort((a, b) => (b.state?.term ?? 0) - (a.state?.term ?? 0))
      .at(0) ?? null;
  return {
    atMs,
    sharedNode: history.sharedNode,
    nodes,
    voters,
    majority: Math.floor(voters.length / 2) + 1,
    leader,
    leaderlessMs: Math.max(0, ...running.map(({ id }) => leaderlessSince(history, id, atMs))),
    candidates: running.filter((node) => ["candidate", "pre-candidate"].includes(roleOf(node) ?? "")),
    term: Math.max(0, ...terms),
    lastIndex: Math.max(0, ...running.map(({ state }) => state?.lastIndex ?? 0)),
    commitIndex: Math.max(0, ...nodes.map(({ state }) => state?.commitIndex ?? 0)),
  };
}

function viewOf(history: History, { id, url, role }: ShownMember, atMs: number): NodeView {
  const node = history.nodes.get(id);
  const state = node?.states[lastBefore(node.states, atMs)] ?? null;
  const outage = node === undefined ? undefined : outageAt(history, node, atMs);
  const contact = contactOf(history, id, atMs, outage, state);
  const sinceMs = outage?.fromMs ?? (node === undefined || state === null ? atMs : roleSince(node, atMs));
  return { id, url, part: role, isVoter: VOTING.includes(role), contact, state, sinceMs };
}

function contactOf(
  history: History,
  id: string,
  atMs: number,
  outage: Outage | undefined,
  state: StateAt | null,
): Contact {
  // A node that has never responded might still work, for example behind a firewall. The links of other nodes show
  // whether it does.
  if ((history.nodes.get(id)?.respondedMs ?? 0) === 0) return hasLinks(history, id, atMs) ? "unknown" : "down";
  if (outage !== undefined) return outage.isDown ? "down" : "silent";
  return state === null ? "unknown" : "up";
}

/** Whether any other node had a link to the node `id` at that moment. */
function hasLinks({ events, nodes }: History, id: string, atMs: number): boolean {
  const isAboutLink = ({ event }: EventAt): boolean =>
    event["peer"] === id && (event.type === "link-up" || event.type === "link-lost");
  const before = events.findLast((event) => event.atMs <= atMs && isAboutLink(event));
  if (before !== undefined) return before.event.type === "link-up";
  const after = events.find(isAboutLink);
  if (after !== undefined) return after.event.type === "link-lost";
  // No link has changed, so the current links count. Only nodes that still respond report current links.
  return [...nodes.values()].some(({ linked, outages }) => linked.has(id) && outages.at(-1)?.toMs !== null);
}

const outageAt = (history: History, node: NodeHistory, atMs: number): Outage | undefined =>
  outagesOf(history, node).find(({ fromMs, toMs }) => fromMs <= atMs && (toMs === null || atMs < toMs));

/**
 * Shows a node as the leader if its followers have recorded that. Its own records are lost if its process has ended.
 */
function withLeadership(node: NodeView, { term, fromMs }: LeaderSpan, others: readonly NodeView[]): NodeView {
  const state = others.find(
    (other) => isUp(other) && other.state?.term === term && other.state.leader === node.id,
  )?.state;
  if (node.contact !== "unknown" || state === undefined || state === null) return node;
  return { ...node, contact: "up", state: { ...state, role: "leader", leader: node.id }, sinceMs: fromMs };
}

/** Returns the time since which a node has had the role and the term that it has at `atMs`. */
function roleSince({ states }: NodeHistory, atMs: number): number {
  let i = lastBefore(states, atMs);
  const state = states[i];
  while (i > 0 && states[i - 1]?.role === state?.role && states[i - 1]?.term === state?.term) i -= 1;
  return states[i]?.atMs ?? atMs;
}

/** Returns the time since which a node has known no leader, or `atMs` if it knows a leader. */
function leaderlessSince(history: History, id: string, atMs: number): number {
  const { states } = history.node(id);
  const last = states.findLastIndex((state) => state.atMs <= atMs && state.leader !== null);
  return Math.min(states[last + 1]?.atMs ?? atMs, atMs);
}

/**
 * Returns the term of an entry in the log of a node. The term is at most `lastTerm`, that of the node's last entry,
 * because an old leader can have other entries than the rest of the cluster.
 */
export function termOfEntry({ terms }: History, index: number, lastTerm: number): number {
  let found = 0;
  let first = Number.POSITIVE_INFINITY;
  for (const [term, firstIndex] of terms) {
    if (firstIndex <= index && term > found) found = term;
    first = Math.min(first, term);
  }
  return Math.min(found === 0 ? first : found, lastTerm);
}

/** Returns the nodes whose votes a candidate has at a moment, including the candidate itself. */
export function votesFor(history: History, candidate: NodeView, atMs: number): readonly string[] {
  const isPreVote = candidate.state?.role === "pre-candidate";
  const votes = new Set([candidate.id]);
  for (let i = lastBefore(history.events, atMs); i >= 0; i--) {
    const found = history.events[i];
    if (found === undefined || found.atMs < candidate.sinceMs) break;
    const { node, event } = found;
    if (node !== candidate.id || event.type !== "vote-response-received") continue;
    if (event["isPreVote"] === isPreVote && event["rejection"] === null) votes.add(String(event["from"]));
  }
  return [...votes];
}

/** Returns the rate at which entries were committed in the `spanMs` before `atMs`. */
export function commitsPerSecond(history: History, atMs: number, spanMs = 1_000): number {
  const before = highestCommit(history, atMs - spanMs);
  return before === 0 ? 0 : (Math.max(0, highestCommit(history, atMs) - before) * 1_000) / spanMs;
}

const highestCommit = (history: History, atMs: number): number =>
  Math.max(0, ...[...history.nodes.values()].map(({ states }) => states[lastBefore(states, atMs)]?.commitIndex ?? 0));

/** Returns the longest write or flush that any node reports for the time around a moment; null if there was none. */
export function slowest(history: History, field: "commitMs" | "flushMs", atMs: number, spanMs = 1_500): number | null {
  const found = [...history.nodes.values()].flatMap(({ durations }) => {
    const { atMs: foundMs = 0, [field]: value = null } = durations[lastBefore(durations, atMs)] ?? {};
    return value !== null && foundMs > atMs - spanMs ? [value] : [];
  });
  return found.length === 0 ? null : Math.max(...found);
}
