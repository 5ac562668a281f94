/** Finds the elections in the history, and what caused each. */

import type { EventAt, History } from "./history.ts";

export interface Election {
  /** When the previous leader was lost, or the first candidate asked for votes. */
  readonly fromMs: number;
  readonly wonMs: number;
  /** The part that slow playback shows: from the winning attempt to shortly after the victory. */
  readonly slowFromMs: number;
  readonly slowToMs: number;
  readonly winner: string;
  readonly votes: readonly string[];
  readonly term: number;
  /** Earlier terms in which no candidate got a majority, and when each began. */
  readonly failed: ReadonlyMap<number, number>;
  readonly cause: "leader-lost" | "timeout" | "transfer" | "first";
  /** The leader that was lost or that handed over. */
  readonly previous: string | null;
  /** The part that slow playback shows, divided into steps from one vote message to the next. */
  readonly paces: readonly Pace[];
}

/** A part of an election between two messages, and how long slow playback shows it. */
interface Pace {
  readonly fromMs: number;
  readonly toMs: number;
  readonly shownMs: number;
}

const STARTS = ["pre-vote-started", "election-started"];
/** Slow playback covers at most this much time before the victory. Earlier attempts are shown at full speed. */
const MAX_SLOW_MS = 1_500;
const LEAD_IN_MS = 20;
/** Time for the first entry of the new leader to be committed. */
const LEAD_OUT_MS = 60;
const MAX_LINKS_LOST_MS = 3_000;
/**
 * A vote takes less than a millisecond, and the wait before it takes hundreds of milliseconds. Slow playback therefore
 * has a speed for each part, so that the user can read every part.
 */
const MIN_SHOWN_MS = 600;
const MAX_SHOWN_MS = 3_500;
const SHOWN_PER_MS = 150;
/** If an election would take longer than this to show, only its end is shown slowly. */
const MAX_SHOWN_TOTAL_MS = 30_000;
/** About the time until the first entry of a leader is committed. */
const FIRST_COMMIT_MS = 10;
/** Messages that are closer together are shown as one step. */
const TOGETHER_MS = 0.1;
const VOTES = ["request-vote", "request-vote-response", "timeout-now"];

/** Returns the elections that a candidate has won, oldest first. */
export function findElections(history: History): readonly Election[] {
  const elections: Election[] = [];
  let starts: EventAt[] = [];
  for (const found of history.events) {
    if (STARTS.includes(found.event.type)) starts.push(found);
    // Drops the attempts of a node when it follows a leader. The `leader-elected` event of that leader can be missing,
    // because its records are lost if its process has ended.
    if (found.event.type === "following") starts = starts.filter(({ node }) => node !== found.node);
    if (found.event.type !== "leader-elected") continue;
    elections.push(electionOf(history, starts, found));
    starts = [];
  }
  return elections;
}

function electionOf(history: History, starts: readonly EventAt[], won: EventAt): Election {
  const own = starts.filter(({ node }) => node === won.node);
  const attempt = own.findLast(({ event }) => event.type === "pre-vote-started") ?? own.at(-1) ?? won;
  const first = starts[0] ?? won;
  const term = Number(won.event["term"]);
  const previous = leaderBefore(history, term);
  const cause = causeOf(first, own.at(-1), previous);
  const lostMs =
    cause === "leader-lost" && previous !== null
      ? history.linkLostMs(previous, first.atMs - MAX_LINKS_LOST_MS, first.atMs)
      : null;
  const fromMs = lostMs ?? first.atMs;
  const startMs = won.atMs - fromMs < MAX_SLOW_MS ? fromMs : Math.max(attempt.atMs, won.atMs - MAX_SLOW_MS);
  const slowToMs = won.atMs + LEAD_OUT_MS;
  const paces = pacesOf(history, startMs - LEAD_IN_MS, won.atMs, slowToMs);
  return {
    fromMs,
    wonMs: won.atMs,
    slowFromMs: paces[0]?.fromMs ?? won.atMs,
    slowToMs,
    winner: won.node,
    votes: won.event["votes"] as readonly string[],
    term,
    failed: failedTerms(starts, term),
    cause,
    previous,
    paces,
  };
}

function failedTerms(starts: readonly EventAt[], wonTerm: number): ReadonlyMap<number, number> {
  const failed = new Map<number, number>();
  for (const { atMs, event } of starts) {
    const term = Number(event["term"]);
    if (event.type === "election-started" && term < wonTerm && !failed.has(term)) failed.set(term, atMs);
  }
  return failed;
}

function pacesOf({ messages }: History, fromMs: number, wonMs: number, toMs: number): readonly Pace[] {
  const times = messages
    .filter(({ message }) => VOTES.includes(message.type))
    .flatMap(({ atMs, receivedMs }) => (receivedMs === null ? [atMs] : [atMs, receivedMs]))
    .filter((atMs) => atMs > fromMs && atMs < wonMs)
    .sort((a, b) => a - b);
  const paces: Pace[] = [];
  let lastMs = fromMs;
  for (const nextMs of [...times, wonMs, wonMs + FIRST_COMMIT_MS, toMs]) {
    if (nextMs - lastMs < TOGETHER_MS) continue;
    const shownMs = Math.min(Math.max((nextMs - lastMs) * SHOWN_PER_MS, MIN_SHOWN_MS), MAX_SHOWN_MS);
    paces.push({ fromMs: lastMs, toMs: nextMs, shownMs });
    lastMs = nextMs;
  }
  let first = paces.length;
  for (let totalMs = 0; first > 0; first--) {
    totalMs += paces[first - 1]?.shownMs ?? 0;
    if (totalMs > MAX_SHOWN_TOTAL_MS) break;
  }
  return paces.slice(first);
}

function leaderBefore({ leaders }: History, term: number): string | null {
  const last = Math.max(...[...leaders.keys()].filter((other) => other < term));
  return leaders.get(last)?.node ?? null;
}

function causeOf(first: EventAt, last: EventAt | undefined, previous: string | null): Election["cause"] {
  if (previous === null) return "first";
  if (last?.event["isTransfer"] === true) return "transfer";
  return first.event["reason"] === "leader-link-lost" ? "leader-lost" : "timeout";
}

/** Returns the election that slow playback shows at a moment. */
export const electionAt = (elections: readonly Election[], atMs: number): Election | null =>
  elections.findLast(({ slowFromMs, slowToMs }) => slowFromMs <= atMs && atMs <= slowToMs) ?? null;
