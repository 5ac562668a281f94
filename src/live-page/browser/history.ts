/** Collects what the nodes have recorded, on one time axis. For a running cluster, it keeps the last ten minutes. */

import type {
  Quotas,
  RecordedMessage,
  RecordedState,
  Recording,
  TimedRecord,
} from "../../transport/protocol/recording.ts";
import type { SharedNodeStatus } from "../../transport/protocol/shared-node.ts";

export const HISTORY_MS = 600_000;
const MAX_RECORDS = 40_000;
const MAX_TERMS = 1_000;
/** The sender's and the receiver's record describe the same message only if they are at most this far apart. */
const MAX_FLIGHT_MS = 5_000;

/** The links of a process that ends are lost within this time. */
const LINKS_LOST_MS = 1_000;

export interface Timed {
  readonly atMs: number;
}

export interface StateAt extends Timed, Omit<RecordedState, "type"> {}

export type EventFields = { readonly type: string; readonly [field: string]: unknown };

export interface EventAt extends Timed {
  readonly node: string;
  readonly event: EventFields;
}

/**
 * A message between two nodes. `atMs` is the time of sending, which is an estimate unless `isSentKnown`. `receivedMs`
 * is null if only the sender has recorded the message.
 */
export interface MessageAt extends Timed {
  readonly from: string;
  readonly to: string;
  readonly message: RecordedMessage;
  readonly receivedMs: number | null;
  readonly isSentKnown: boolean;
}

export interface DurationsAt extends Timed {
  readonly commitMs: number | null;
  readonly flushMs: number | null;
}

/**
 * A period in which a node did not respond. `toMs` is null while the period lasts. `isDown` is true if the node's
 * process has ended.
 */
export interface Outage {
  readonly fromMs: number;
  readonly toMs: number | null;
  readonly isDown: boolean;
  /**
   * The time at which the page noticed the outage. In a hidden tab, that can be long after the node's final response.
   */
  readonly noticedMs: number;
}

export interface ShownMember {
  readonly id: string;
  readonly url: string;
  readonly role: string;
}

export interface MembersAt extends Timed {
  readonly members: readonly ShownMember[];
}

export class NodeHistory {
  /** The use of the quotas, according to the newest response. */
  quotas: Quotas | null = null;
  readonly id: string;
  /** The start of the node's process, by the node's own clock. */
  startedMs = 0;
  respondedMs = 0;
  states: StateAt[] = [];
  durations: DurationsAt[] = [];
  outages: Outage[] = [];
  /** The members to which the node had a link when it last responded. */
  linked: ReadonlySet<string> = new Set();

  constructor(id: string) {
    this.id = id;
  }
}

/**
 * Returns the position of the first item for which `isTrue` holds, or the length if there is none. This is a binary
 * search, so `isTrue` must also hold for all later items.
 */
export function firstWhere<T>(items: readonly T[], isTrue: (item: T) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isTrue(items[middle] as T)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Returns the position of the last item at or before `atMs`, or -1. */
export const lastBefore = (items: readonly Timed[], atMs: number): number =>
  firstWhere(items, (item) => item.atMs > atMs) - 1;

/** Inserts an item by its time. Most are newer than all others. */
function insert<T extends Timed>(items: T[], item: T): void {
  items.splice(lastBefore(items, item.atMs) + 1, 0, item);
}

const prune = <T extends Timed>(items: T[], oldestMs: number): T[] => {
  const first = Math.max(lastBefore(items, oldestMs), items.length - MAX_RECORDS, 0);
  return first === 0 ? items : items.slice(first);
};

export class History {
  readonly nodes = new Map<string, NodeHistory>();
  events: EventAt[] = [];
  messages: MessageAt[] = [];
  members: MembersAt[] = [];
  /** The first known index of each term. */
  readonly terms = new Map<number, number>();
  /** The leader of each term, and when a node first noticed it. */
  readonly leaders = new Map<number, { readonly node: string; readonly fromMs: number }>();
  cluster = "";
  /**
   * The process that runs the only node, according to the newest response. That process started the node at `sinceMs`.
   */
  sharedNode: (SharedNodeStatus & { readonly sinceMs: number }) | null = null;
  oldestMs = Number.POSITIVE_INFINITY;
  /** Changes with every addition, so that views know when to compute again. */
  version = 0;
  #commitIndex = 0;
  #configurationIndex = 0;

  node(id: string): NodeHistory {
    const found = this.nodes.get(id) ?? new NodeHistory(id);
    this.nodes.set(id, found);
    return found;
  }

  /**
   * Adds the response from a node.
   *
   * @param aheadMs how far the node's clock is ahead of the time axis
   */
  add(recording: Recording, aheadMs: number, respondedMs: number): void {
    const node = this.node(recording.id);
    if (recording.startedMs !== node.startedMs) this.#beginProcess(node, recording.startedMs - aheadMs, respondedMs);
    node.startedMs = recording.startedMs;
    this.cluster = recording.cluster;
    this.sharedNode =
      recording.sharedNode === undefined ? null : { ...recording.sharedNode, sinceMs: recording.startedMs - aheadMs };
    this.version += 1;
    for (const record of recording.records) this.#addRecord(node, record, record.atMs - aheadMs);
    this.#endOutage(node, recording, aheadMs, respondedMs);
    node.respondedMs = respondedMs;
    node.quotas = recording.quotas ?? null;
    node.linked = new Set(recording.members.flatMap(({ id, isLinked }) => (isLinked ? [id] : [])));
    const lastRecord = recording.records.at(-1);
    this.#noteMembers(recording, lastRecord === undefined ? respondedMs : lastRecord.atMs - aheadMs);
    if (recording.endMs === null) this.#prune(respondedMs - HISTORY_MS);
  }

  /**
   * Notes that a node does not respond.
   *
   * @param isDown true if its host refuses the connection
   */
  addSilence(id: string, isDown: boolean, noticedMs = 0): void {
    const node = this.node(id);
    if (node.outages.at(-1)?.toMs === null) return;
    node.outages.push({ fromMs: node.respondedMs, toMs: null, isDown, noticedMs });
    this.version += 1;
  }

  /**
   * Returns the time at which the other nodes lost their links to the node `id`. Returns null if the newest event about
   * that node in the period is a new link.
   */
  linkLostMs(id: string, fromMs: number, toMs: number): number | null {
    let lostMs: number | null = null;
    for (let i = lastBefore(this.events, toMs); i >= 0; i--) {
      const found = this.events[i];
      if (found === undefined || found.atMs < fromMs) break;
      if (lostMs !== null && found.atMs < lostMs - LINKS_LOST_MS) break;
      if (found.event["peer"] !== id) continue;
      if (found.event.type === "link-up" && lostMs === null) return null;
      if (found.event.type === "link-lost") lostMs = found.atMs;
    }
    return lostMs;
  }

  #beginProcess(node: NodeHistory, startedMs: number, noticedMs: number): void {
    const last = node.outages.at(-1);
    if (last?.toMs === null) node.outages.splice(-1, 1, { ...last, toMs: startedMs, isDown: true });
    else node.outages.push({ fromMs: node.respondedMs, toMs: startedMs, isDown: true, noticedMs });
  }

  /**
   * Ends the open outage of a node that responds again. If the node has records from that time, it was running and only
   * the page could not reach it, so the outage is deleted.
   */
  #endOutage(node: NodeHistory, { records }: Recording, aheadMs: number, respondedMs: number): void {
    const last = node.outages.at(-1);
    if (last?.toMs !== null) return;
    node.outages.pop();
    const resumedMs =
      records.map(({ atMs }) => atMs - aheadMs).find((atMs) => atMs > last.fromMs + 1_000) ?? respondedMs;
    const wasRunning = resumedMs < last.fromMs + 2_500 && resumedMs < respondedMs - 1_000;
    if (!wasRunning) node.outages.push({ ...last, toMs: Math.min(resumedMs, respondedMs) });
  }

  #addRecord(node: NodeHistory, record: TimedRecord, atMs: number): void {
    this.oldestMs = Math.min(this.oldestMs, atMs);
    switch (record.type) {
      case "state":
        this.#addState(node, { ...record, atMs });
        break;
      case "durations":
        insert(node.durations, { atMs, commitMs: record.commitMs, flushMs: record.flushMs });
        break;
      case "sent":
        this.#addSent({ atMs, from: node.id, to: record.to, message: record.message });
        break;
      case "received":
        this.#addReceived({ atMs, from: record.from, to: node.id, message: record.message });
        break;
      case "event":
        this.#addEvent(node, record.event, atMs);
        break;
    }
  }

  #addState(node: NodeHistory, state: StateAt): void {
    insert(node.states, state);
    this.#noteLeader(state);
    const known = this.terms.get(state.lastTerm);
    if (state.lastTerm > 0 && (known === undefined || state.lastIndex < known)) {
      this.terms.set(state.lastTerm, state.lastIndex);
      if (this.terms.size > MAX_TERMS) this.terms.delete(Math.min(...this.terms.keys()));
    }
  }

  #noteLeader({ leader, term, atMs }: StateAt): void {
    if (leader === null || atMs >= (this.leaders.get(term)?.fromMs ?? Number.POSITIVE_INFINITY)) return;
    this.leaders.set(term, { node: leader, fromMs: atMs });
    if (this.leaders.size > MAX_TERMS) this.leaders.delete(Math.min(...this.leaders.keys()));
  }

  #addEvent(node: NodeHistory, event: EventFields, atMs: number): void {
    insert(this.events, { atMs, node: node.id, event });
    const change = stateChange(event, node.id);
    const previous = node.states[lastBefore(node.states, atMs)];
    // Derives a state from the event, because roles change faster in an election than states are recorded.
    if (change !== null && previous !== undefined) {
      const state = { ...previous, ...change, atMs };
      insert(node.states, state);
      this.#noteLeader(state);
    }
    // Skips old configurations, which a node reports again when it starts or catches up.
    const index = event["index"] as number;
    if (event.type === "configuration-changed" && index >= this.#configurationIndex) {
      this.#configurationIndex = index;
      const { members } = event["configuration"] as { readonly members: readonly ShownMember[] };
      this.#addMembers({ atMs, members: members.map(({ id, url, role }) => ({ id, url, role })) });
    }
  }

  #addSent(sent: Timed & Pick<MessageAt, "from" | "to" | "message">): void {
    // Heartbeats and entries have no matching record, because only the sender records samples of them.
    const hasPair = !["heartbeat", "append-entries"].includes(sent.message.type);
    const pair = hasPair ? this.#findPair(sent, false) : null;
    const receivedMs = pair?.receivedMs ?? null;
    insert(this.messages, { ...sent, receivedMs, isSentKnown: true });
  }

  #addReceived(received: Timed & Pick<MessageAt, "from" | "to" | "message">): void {
    const pair = this.#findPair(received, true);
    const receivedMs = received.atMs;
    insert(this.messages, { ...received, atMs: pair?.atMs ?? receivedMs - 1, receivedMs, isSentKnown: pair !== null });
  }

  /** Removes and returns the record that the node at the other end has made of the same message. */
  #findPair({ atMs, from, to, message }: Timed & Pick<MessageAt, "from" | "to" | "message">, isSent: boolean) {
    const key = JSON.stringify(message);
    for (let i = this.messages.length - 1; i >= 0; i--) {
      const other = this.messages[i];
      if (other === undefined || other.atMs < atMs - MAX_FLIGHT_MS) return null;
      const isOpen = isSent ? other.receivedMs === null : !other.isSentKnown;
      if (!isOpen || other.from !== from || other.to !== to || JSON.stringify(other.message) !== key) continue;
      this.messages.splice(i, 1);
      return other;
    }
    return null;
  }

  /** Takes the members only from a node with the highest commit index, because other nodes may know older members. */
  #noteMembers({ members, id }: Recording, notedMs: number): void {
    const commitIndex = this.node(id).states.at(-1)?.commitIndex ?? 0;
    if (commitIndex < this.#commitIndex) return;
    this.#commitIndex = commitIndex;
    const atMs = this.members.length === 0 ? 0 : notedMs;
    this.#addMembers({ atMs, members: members.map(({ id, url, role }) => ({ id, url, role })) });
  }

  #addMembers(change: MembersAt): void {
    const members = change.members.toSorted((a, b) => a.id.localeCompare(b.id, "en", { numeric: true }));
    const previous = this.members[lastBefore(this.members, change.atMs)];
    if (JSON.stringify(previous?.members) !== JSON.stringify(members)) insert(this.members, { ...change, members });
  }

  #prune(oldestMs: number): void {
    if (this.oldestMs >= oldestMs - 10_000) return;
    this.oldestMs = oldestMs;
    this.events = prune(this.events, oldestMs);
    this.messages = prune(this.messages, oldestMs);
    this.members = prune(this.members, oldestMs);
    for (const node of this.nodes.values()) {
      node.states = prune(node.states, oldestMs);
      node.durations = prune(node.durations, oldestMs);
      node.outages = node.outages.filter(({ toMs }) => toMs === null || toMs > oldestMs);
    }
  }
}

/** Returns the fields of a node's state that one of its events changes, or null. */
function stateChange(event: EventFields, node: string): Partial<StateAt> | null {
  const term = event["term"] as number;
  switch (event.type) {
    case "pre-vote-started":
      return { role: "pre-candidate", term, leader: null };
    case "election-started":
      return { role: "candidate", term, leader: null };
    case "leader-elected":
      return { role: "leader", term, leader: node };
    case "stepped-down":
      return { role: "follower", leader: null };
    case "following":
      return { role: "follower", term, leader: event["leader"] as string };
    case "vote-response-sent":
      return event["isPreVote"] === false && event["rejection"] === null
        ? { role: "follower", term, leader: null }
        : null;
    default:
      return null;
  }
}
