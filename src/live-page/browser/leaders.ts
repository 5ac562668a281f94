/** Finds when nodes did not respond, and when each leader led. */

import { type History, lastBefore, type NodeHistory, type Outage } from "./history.ts";

export interface LeaderSpan {
  readonly node: string;
  readonly term: number;
  readonly fromMs: number;
  /** Null while it lasts. */
  readonly toMs: number | null;
}

interface Facts {
  readonly version: number;
  readonly outages: ReadonlyMap<NodeHistory, readonly Outage[]>;
  readonly leaderships: readonly LeaderSpan[];
}

/** Caches the facts, because every frame needs them, and they change only with the history. */
const known = new WeakMap<History, Facts>();

function factsOf(history: History): Facts {
  const found = known.get(history);
  if (found?.version === history.version) return found;
  const outages = new Map([...history.nodes.values()].map((node) => [node, findOutages(history, node)]));
  const facts = { version: history.version, outages, leaderships: findLeaderships(history, outages) };
  known.set(history, facts);
  return facts;
}

/** Links of a process that has ended are lost within this time. */
const LINK_LOST_MS = 3_000;

/**
 * Returns the outages of a node. Their starts are corrected by the records of the other nodes, which notice the end of
 * a process before the page does.
 */
export const outagesOf = (history: History, node: NodeHistory): readonly Outage[] =>
  factsOf(history).outages.get(node) ?? [];

const findOutages = (history: History, node: NodeHistory): readonly Outage[] =>
  node.outages.map((outage) => {
    const expectedMs = outage.fromMs + LINK_LOST_MS;
    if (!outage.isDown && outage.noticedMs <= expectedMs) return outage;
    // If the page was not polling when the outage began, the lost links of the other nodes give its start.
    const longestMs = outage.fromMs === 0 ? Number.POSITIVE_INFINITY : Math.max(expectedMs, outage.noticedMs);
    const untilMs = Math.min(longestMs, outage.toMs ?? longestMs);
    return { ...outage, fromMs: history.linkLostMs(node.id, outage.fromMs, untilMs) ?? outage.fromMs };
  });

/** Returns all known leaderships, oldest first. */
export const leadershipsOf = (history: History): readonly LeaderSpan[] => factsOf(history).leaderships;

function findLeaderships(history: History, outages: Facts["outages"]): readonly LeaderSpan[] {
  const leaders = [...history.leaders].sort(([a], [b]) => a - b);
  return leaders.map(([term, { node, fromMs }], i) => {
    const next = leaders[i + 1]?.[1].fromMs ?? Number.POSITIVE_INFINITY;
    const found = history.nodes.get(node);
    const outage = found && outages.get(found)?.find((each) => (each.toMs ?? next) > fromMs && each.fromMs > fromMs);
    const toMs = Math.min(next, outage?.fromMs ?? next, stepDownMs(history, term, fromMs, next) ?? next);
    return { node, term, fromMs, toMs: toMs === Number.POSITIVE_INFINITY ? null : toMs };
  });
}

function stepDownMs({ events }: History, term: number, fromMs: number, untilMs: number): number | null {
  for (let i = lastBefore(events, fromMs) + 1; i < events.length; i++) {
    const found = events[i];
    if (found === undefined || found.atMs > untilMs) return null;
    if (found.event.type === "stepped-down" && found.event["term"] === term) return found.atMs;
  }
  return null;
}

export const leadershipAt = (history: History, atMs: number): LeaderSpan | null =>
  leadershipsOf(history).findLast(({ fromMs, toMs }) => fromMs <= atMs && (toMs === null || atMs < toMs)) ?? null;
