/**
 * The search for the leader, as a pure state machine: events in, effects out. The client subscribes to *sources*, which
 * are nodes and directories (optional name servers), and each source reports every change of leader. A *link* is a
 * connection to a source. If there are directories, they are asked first. While no leader is connected, the search asks
 * all sources again in *rounds*, with growing delays.
 */

import type { Closing } from "../transport/link/index.ts";
import { type LeaderView, NO_LEADER } from "../transport/protocol/leader.ts";
import type { MemberAddress } from "../transport/protocol/node.ts";

/** The leader of the cluster. */
export interface LeaderInfo {
  /** The Raft term in which this node is the leader. */
  readonly term: number;
  readonly id: string;
  readonly url: string;
}

/** A failed attempt to connect to a node or a directory (name server). */
export interface LinkFailure {
  readonly url: string;
  readonly reason: string;
}

/** A directory or a node. */
export interface Source {
  readonly isDirectory: boolean;
  /** True if the options of `connect` list this source. Such a source is never forgotten. */
  readonly isSeed: boolean;
  /** The id of the node. Null until the node has been reached, or reported by another source. */
  id: string | null;
  /** True if the search needs a link to this source. */
  isWanted: boolean;
  /**
   * The name of the process that listens at this URL, or null without a link. Behind a load balancer, it can change.
   */
  linkedTo: string | null;
  /** True if the linked node has another URL than this one, which then belongs to a load balancer or a tunnel. */
  isAlias: boolean;
  /** The most recent report over the current link. Null if there is none. */
  view: LeaderView | null;
  /** The reason why the most recent attempt to connect has failed. Null if it has not failed. */
  failure: Closing | null;
}

/** The best report of a leader so far. */
interface Report extends LeaderView {
  /** True if a node has reported this leader, and not only a directory. */
  isConfirmed: boolean;
  /** True if the leader has rejected a request or has not responded. Other nodes are asked before it is tried again. */
  isSuspect: boolean;
}

export interface Search {
  /** The sources by URL. The source that was reported most recently comes last. */
  readonly sources: Map<string, Source>;
  /** The URL of the node in this process, if there is one. */
  readonly ownNode: string | null;
  report: Report;
  /**
   * The term for which a directory has reported a wrong leader, or Infinity. Reports of directories for this term or a
   * later term are ignored.
   */
  distrustedTerm: number;
  /** The leader, if there is a link to it. */
  connected: LeaderInfo | null;
  /** The leader most recently announced to the program's listeners, whether or not it is connected. */
  announced: LeaderInfo | null;
  /** The number of rounds since the client was most recently connected to a leader. */
  rounds: number;
  hadLeader: boolean;
  /** True while a call to the leader has been open for longer than `HANG_MS`. */
  isHanging: boolean;
  /**
   * The times of three timers: the next round, the delayed connection of an idle client, and the next check for hanging
   * calls.
   */
  readonly dueMs: { round: number; connect: number; calls: number };
}

export type SearchEvent =
  | { readonly type: "start" }
  /** The time from `nextTickMs` has come. */
  | { readonly type: "tick" }
  /** A call needs the leader now. */
  | { readonly type: "call" }
  /** The leader rejected a request because it does not lead, or did not respond. */
  | { readonly type: "suspect" }
  | { readonly type: "report"; readonly from: string | null; readonly view: LeaderView }
  | { readonly type: "members"; readonly members: readonly MemberAddress[] }
  | { readonly type: "link-up"; readonly url: string; readonly name: string; readonly isAlias?: boolean }
  | { readonly type: "link-failed"; readonly url: string; readonly closing: Closing }
  /** A link is "lost" if it broke, and "closed" if the client has closed it because it was no longer needed. */
  | { readonly type: "link-lost" | "link-closed"; readonly url: string };

export type SearchEffect =
  /** Asks a linked source to report the leader, now and after each change. A directory is also asked for its nodes. */
  | { readonly type: "subscribe"; readonly url: string; readonly isDirectory: boolean }
  /** Closes the link to a source, and connects again. */
  | { readonly type: "redial"; readonly url: string }
  /** Asks the connected leader for the members. */
  | { readonly type: "fetch-members" }
  /** A leader is connected: a new one, or the same one in a new term or over a new link. */
  | { readonly type: "connected"; readonly leader: LeaderInfo }
  /** The connected leader is no longer trusted. Its link might stay open, but its responses might never come. */
  | { readonly type: "lost" }
  | { readonly type: "announce"; readonly leader: LeaderInfo | null }
  /** Emitted once for each URL and reason, until the URL can be reached again. */
  | { readonly type: "link-failed"; readonly failure: LinkFailure };

/** The inputs of one step other than its event, so that the step itself stays pure. */
export interface Readings {
  readonly nowMs: number;
  /** A random number, at least 0 and less than 1. */
  readonly random: number;
  /** The time at which the oldest open call to the leader has started; infinite if there is none. */
  readonly openSinceMs: number;
}

interface Step extends Readings {
  readonly search: Search;
  readonly effects: SearchEffect[];
}

const NEVER = Number.POSITIVE_INFINITY;
/**
 * The delay before the first round, in which directories can report a leader before the nodes are asked too. It doubles
 * with each round.
 */
const ROUND_MS = 100;
const MAX_ROUND_MS = 1_000;
/**
 * An idle client connects to a new leader after a random delay in this range. Thousands of clients that connect at once
 * would overload the leader (thundering herd).
 */
const MIN_IDLE_CONNECT_MS = 2_000;
const MAX_IDLE_CONNECT_MS = 10_000;
/**
 * If a call is open for this long, the client asks all nodes for the leader. The leader might be cut off, together with
 * the sources that would report its successor. This time is not shorter than `maxProposalWaitMs`, because a busy leader
 * can take that long to respond.
 */
const HANG_MS = 2_000;
/**
 * At this interval, in rounds, the client reconnects to a load balancer if the node behind it yields no leader. That
 * node might be cut off, or might have left the cluster, and the next connection can reach another node.
 */
const REDIAL_ROUNDS = 3;
/** The maximum number of sources that are remembered. */
const MAX_SOURCES = 128;

export function createSearch(directories: readonly string[], nodes: readonly string[], ownNode: string | null): Search {
  const sources = new Map<string, Source>();
  for (const url of [...directories, ...nodes, ...(ownNode === null ? [] : [ownNode])]) {
    const isDirectory = directories.includes(url);
    sources.set(url, { ...UNKNOWN_NODE, isDirectory, isSeed: true, isWanted: isDirectory || url === ownNode });
  }
  return {
    sources,
    ownNode,
    report: { ...NO_LEADER, isConfirmed: true, isSuspect: false },
    distrustedTerm: NEVER,
    connected: null,
    announced: null,
    rounds: 0,
    hadLeader: false,
    isHanging: false,
    dueMs: { round: NEVER, connect: NEVER, calls: NEVER },
  };
}

const UNLINKED = { linkedTo: null, isAlias: false, view: null };
const UNKNOWN_NODE = { ...UNLINKED, isDirectory: false, isSeed: false, id: null, isWanted: false, failure: null };

export const nextTickMs = ({ dueMs }: Search): number => Math.min(dueMs.round, dueMs.connect, dueMs.calls);

/** Returns false if the event `call` would change nothing, so that most calls can skip it. */
export const needsCallEvent = ({ dueMs }: Search): boolean => dueMs.connect !== NEVER || dueMs.calls === NEVER;

export const nodesOf = ({ sources }: Search): [string, Source][] => [...sources].filter(([, one]) => !one.isDirectory);

const hasDirectories = ({ sources }: Search): boolean => [...sources.values()].some(({ isDirectory }) => isDirectory);

/**
 * Handles an event. The caller, `LeaderTracker`, then opens links to the wanted sources, and carries out the effects.
 */
export function stepSearch(search: Search, event: SearchEvent, readings: Readings): SearchEffect[] {
  const step: Step = { ...readings, search, effects: [] };
  handle(step, event);
  if (search.connected !== null) {
    const wanted = [search.connected.url, ...observersBeside(search, search.connected)];
    for (const [url, node] of nodesOf(search)) node.isWanted = wanted.includes(url);
  }
  return step.effects;
}

function handle(step: Step, event: SearchEvent): void {
  const { search, nowMs } = step;
  const { dueMs, sources } = search;
  switch (event.type) {
    case "start":
      resume(step);
      return;
    case "tick":
      if (dueMs.round <= nowMs) askAll(step);
      if (dueMs.connect <= nowMs) connect(step);
      if (dueMs.calls <= nowMs) checkCalls(step);
      return;
    case "call":
      if (dueMs.connect !== NEVER) connect(step);
      checkCalls(step);
      return;
    case "suspect":
      suspect(step);
      return;
    case "report":
      if (sources.get(event.from ?? "")?.linkedTo) updateSource(search, event.from ?? "", { view: event.view });
      handleReport(step, event.view, sources.get(event.from ?? "")?.isDirectory === true);
      return;
    case "members":
      for (const { url, id } of event.members) addNode(search, url, id);
      return;
    case "link-up": {
      const source = addNode(search, event.url, event.name);
      source.linkedTo = event.name;
      source.isAlias = event.isAlias === true;
      source.failure = null;
      subscribe(step, event.url, source);
      return;
    }
    case "link-failed": {
      const { url, closing } = event;
      const source = sources.get(url);
      if (source?.isWanted !== true) return;
      const isRepeated = source.failure?.reason === closing.reason;
      source.failure = closing;
      if (!isRepeated) step.effects.push({ type: "link-failed", failure: { url, reason: closing.reason } });
      return;
    }
    case "link-lost":
      unlink(search, event.url);
      handleLinkLost(step, event.url);
      return;
    case "link-closed":
      unlink(search, event.url);
      updateSource(search, event.url, { failure: null });
  }
}

/** Also forgets which node an alias has led to, because the next link might lead to another node. */
function unlink(search: Search, url: string): void {
  updateSource(search, url, search.sources.get(url)?.isAlias ? { ...UNLINKED, id: null } : UNLINKED);
}

function updateSource({ sources }: Search, url: string, fields: Partial<Source>): void {
  const source = sources.get(url);
  if (source !== undefined) Object.assign(source, fields);
}

function handleLinkLost(step: Step, url: string): void {
  if (step.search.connected?.url === url) {
    disconnect(step);
    announce(step, null);
    resume(step);
  } else if (!hasDirectories(step.search)) {
    step.effects.push({ type: "fetch-members" }); // Another node might have replaced the lost node.
  }
}

function handleReport(step: Step, { term, leader }: LeaderView, isFromDirectory: boolean): void {
  const { search } = step;
  if (leader === null) {
    // The election in the newer term might fail, and the old leader might continue. The old leader is therefore only
    // suspected.
    if (search.announced !== null && term > search.announced.term) suspect(step);
    return;
  }
  if (!weighReport(search, term, leader.id, isFromDirectory)) {
    // The earlier report for this term might have had an outdated URL. Remembers this URL, so the next round tries it
    // too.
    if (search.connected !== null || term !== search.report.term) return;
    addNode(search, leader.url, leader.id);
    // An alias that has led to the leader before might now lead to another node.
    if (search.sources.get(search.report.leader?.url ?? "")?.id === leader.id) return;
    search.report = { ...search.report, leader };
    connect(step);
    return;
  }
  const isOlder = term < search.report.term;
  search.report = { term, leader, isConfirmed: !isFromDirectory, isSuspect: false };
  const source = addNode(search, leader.url, leader.id);
  // This report might be outdated, and its leader might have reported a successor already. A source does not repeat a
  // report by itself, so the client asks that node again.
  if (isOlder && source.linkedTo !== null)
    step.effects.push({ type: "subscribe", url: leader.url, isDirectory: false });
  const isIdle = search.hadLeader && step.openSinceMs === NEVER;
  if (search.connected !== null && search.connected.url !== leader.url) {
    disconnect(step);
    if (!isIdle) resume(step);
  }
  announce(step, { term, ...leader });
  if (!isIdle || source.linkedTo !== null) {
    connect(step);
    return;
  }
  search.dueMs.round = NEVER;
  if (search.dueMs.connect !== NEVER) return;
  search.dueMs.connect = step.nowMs + MIN_IDLE_CONNECT_MS + step.random * (MAX_IDLE_CONNECT_MS - MIN_IDLE_CONNECT_MS);
}

/**
 * Returns true if a report should replace the best report so far. Normally the report with the newer term wins.
 *
 * A newer term can be wrong, however, because a directory stores whatever it is sent, even by another cluster. A node's
 * report of an older term therefore wins if the reported leader has not been connected within a round, and is either
 * suspect or known only from a directory.
 */
function weighReport(search: Search, term: number, leader: string, isFromDirectory: boolean): boolean {
  const { report } = search;
  if (term >= search.distrustedTerm) {
    if (isFromDirectory) return false;
    search.distrustedTerm = NEVER;
  }
  if (term === report.term) report.isConfirmed ||= !isFromDirectory;
  if (term >= report.term) return term > report.term || leader !== report.leader?.id;
  const isDoubtful = !report.isConfirmed || report.isSuspect;
  if (isFromDirectory || !isDoubtful || search.connected !== null || search.rounds === 0) return false;
  search.distrustedTerm = report.term;
  return true;
}

function suspect(step: Step): void {
  step.search.report.isSuspect = true;
  disconnect(step);
  announce(step, null);
  scheduleRound(step);
}

/** Remembers a node. If there are too many sources, forgets the node that was reported longest ago. */
function addNode({ sources, report, connected }: Search, url: string, id: string): Source {
  const source = sources.get(url) ?? { ...UNKNOWN_NODE };
  if (source.isDirectory) return source;
  source.id = id;
  sources.delete(url);
  if (sources.size >= MAX_SOURCES) {
    const oldest = [...sources].find(
      ([old, { isSeed }]) => !isSeed && old !== report.leader?.url && old !== connected?.url,
    );
    if (oldest !== undefined) sources.delete(oldest[0]);
  }
  sources.set(url, source);
  return source;
}

function subscribe(step: Step, url: string, { isDirectory, linkedTo }: Source): void {
  const { search } = step;
  const { report } = search;
  step.effects.push({ type: "subscribe", url, isDirectory });
  if (isDirectory) return;
  // The client might be unable to reach the leader at its own URL, but reach it at this one, such as a forwarded port.
  const { leader, isSuspect } = report;
  const isLeader = search.connected === null && !isSuspect && leader !== null && leader.id === linkedTo;
  if (isLeader && !isLinked(search, leader)) search.report = { ...report, leader: { ...leader, url } };
  connect(step);
}

const isLinked = ({ sources }: Search, { id, url }: MemberAddress): boolean => sources.get(url)?.linkedTo === id;

/** Requests a link to the reported leader. If the link is already up, marks the leader as connected. */
function connect(step: Step): void {
  const { search } = step;
  const { term, leader, isSuspect } = search.report;
  search.dueMs.connect = NEVER;
  if (leader === null || isSuspect) return;
  updateSource(search, leader.url, { isWanted: true });
  if (!isLinked(search, leader)) {
    scheduleRound(step);
    return;
  }
  if (search.connected?.url === leader.url && search.connected.term === term) return;
  search.connected = { term, ...leader };
  search.hadLeader = true;
  search.dueMs.round = NEVER;
  search.rounds = 0;
  announce(step, search.connected);
  step.effects.push({ type: "connected", leader: search.connected });
  if (!hasDirectories(search)) step.effects.push({ type: "fetch-members" });
}

function disconnect({ search, effects }: Step): void {
  if (search.connected !== null) effects.push({ type: "lost" });
  search.connected = null;
}

function announce({ search, effects }: Step, leader: LeaderInfo | null): void {
  if (leader?.term === search.announced?.term && leader?.id === search.announced?.id) return;
  search.announced = leader;
  effects.push({ type: "announce", leader });
}

function resume(step: Step): void {
  if (hasDirectories(step.search)) scheduleRound(step);
  else askAll(step);
}

function scheduleRound({ search, nowMs, random }: Step): void {
  if (search.dueMs.round !== NEVER || search.connected !== null) return;
  search.dueMs.round = nowMs + Math.min(ROUND_MS * 2 ** search.rounds, MAX_ROUND_MS) * (0.5 + random);
}

/** One round: asks every source for the leader. Rounds follow until a leader is connected. */
function askAll(step: Step): void {
  const { search } = step;
  search.dueMs.round = NEVER;
  if (++search.rounds > 1 && !hasSteppedDown(search)) search.report.isSuspect = false;
  for (const [url, source] of search.sources) {
    source.isWanted = true;
    if (search.rounds % REDIAL_ROUNDS === 0 && isDeadEnd(search, source)) step.effects.push({ type: "redial", url });
    else if (source.linkedTo !== null) subscribe(step, url, source);
  }
  scheduleRound(step);
}

/** Whether the reported leader itself says that it knows no leader, as when it is cut off from the majority. */
const hasSteppedDown = ({ sources, report }: Search): boolean =>
  sources.get(report.leader?.url ?? "")?.view?.leader === null;

/** Whether an alias leads to a node that knows no leader, or only a leader to which the client has failed to connect. */
const isDeadEnd = ({ sources }: Search, { isSeed, isAlias, view }: Source): boolean =>
  isSeed && isAlias && view !== null && (view.leader === null || Boolean(sources.get(view.leader.url)?.failure));

function checkCalls({ search, nowMs, openSinceMs }: Step): void {
  search.isHanging = nowMs >= openSinceMs + HANG_MS;
  search.dueMs.calls = (search.isHanging ? nowMs : openSinceMs) + HANG_MS;
}

/**
 * Returns the nodes to stay linked to besides the leader, so that the client learns of a successor if the leader hangs.
 * One node is enough, preferably the node in this process. With directories, no other node is needed. Returns all nodes
 * while no other node is linked, or while the leader seems to hang.
 */
function observersBeside(search: Search, leader: MemberAddress): string[] {
  const others = nodesOf(search).filter(([url, { id, isSeed }]) => url !== leader.url && (isSeed || id !== leader.id));
  if (!search.isHanging) {
    if (search.ownNode !== null) return [search.ownNode];
    if (hasDirectories(search)) return [];
    const linked = others.find(([, { linkedTo }]) => linkedTo !== null);
    if (linked !== undefined) return [linked[0]];
  }
  return others.map(([url]) => url);
}
