/** Finds how much the clocks of the recorded hosts differ, so that the live page shows all records on one time axis. */

import type { Recording } from "../../../transport/protocol/recording.ts";

/** A message between two hosts, each time by the clock of that host. */
interface Passage {
  readonly from: string;
  readonly to: string;
  readonly sentMs: number;
  readonly receivedMs: number;
}

/** A recording, and when `conclave record` has sent the request for it and received the answer, by its own clock. */
export interface RecordingAnswer {
  readonly recording: Recording;
  readonly sentMs: number;
  readonly receivedMs: number;
}

/** Stands for the host on which `conclave record` has run. */
const RECORDER = "";
/** The clocks count whole milliseconds. */
const ROUNDING_MS = 1;

/** Returns the recordings of each node by its id, with all times by the clock of the first node. */
export function alignClocks(answers: readonly RecordingAnswer[]): ReadonlyMap<string, readonly Recording[]> {
  const replay = new Map<string, Recording[]>(answers.map(({ recording }) => [recording.id, []]));
  const votes = votesIn(answers.map(({ recording }) => recording));
  const aheadMs = findDifferences([...votes, ...requestsIn(answers)], [...replay.keys()]);
  for (const { recording } of answers) {
    const ownMs = aheadMs.get(recording.id) ?? 0;
    const records = recording.records.map((record) => ({ ...record, atMs: record.atMs - ownMs }));
    replay.get(recording.id)?.push({ ...recording, startedMs: recording.startedMs - ownMs, records });
  }
  return replay;
}

const requestsIn = (answers: readonly RecordingAnswer[]): Passage[] =>
  answers.flatMap(({ recording: { id, nowMs }, sentMs, receivedMs }) => [
    { from: RECORDER, to: id, sentMs, receivedMs: nowMs + ROUNDING_MS },
    { from: id, to: RECORDER, sentMs: nowMs, receivedMs: receivedMs + ROUNDING_MS },
  ]);

/** Returns the votes of which both sides have a record. Those that were repeated are left out, because some may be lost. */
function votesIn(recordings: readonly Recording[]): Passage[] {
  const votes = new Map<string, { from: string; to: string; sentMs: number[]; receivedMs: number[] }>();
  for (const { id, records } of recordings) {
    for (const record of records) {
      if (record.type !== "sent" && record.type !== "received") continue;
      const [from, to] = record.type === "sent" ? [id, record.to] : [record.from, id];
      const key = JSON.stringify([from, to, record.message]);
      const vote = votes.get(key) ?? { from, to, sentMs: [], receivedMs: [] };
      votes.set(key, vote);
      (record.type === "sent" ? vote.sentMs : vote.receivedMs).push(record.atMs);
    }
  }
  return [...votes.values()].flatMap(
    ({ from, to, sentMs: [sentMs, ...sent], receivedMs: [receivedMs, ...received] }) => {
      const isSingle = sent.length + received.length === 0;
      return isSingle && sentMs !== undefined && receivedMs !== undefined ? [{ from, to, sentMs, receivedMs }] : [];
    },
  );
}

/**
 * Returns how far each clock is ahead of the first one. No message arrives before it was sent, so messages in both directions
 * limit the difference of two clocks, as in NTP.
 */
function findDifferences(passages: readonly Passage[], nodes: readonly string[]): ReadonlyMap<string, number> {
  const limits = new Limits([...nodes, RECORDER]);
  // Clocks drift and are set, so newer messages count more.
  for (const passage of passages.toSorted((a, b) => b.receivedMs - a.receivedMs)) limits.add(passage);
  const [first = RECORDER, ...others] = nodes;
  const aheadMs = new Map([[first, 0]]);
  for (const node of others) {
    const minMs = Math.max(...[...aheadMs].map(([other, otherMs]) => otherMs - limits.get(node, other)));
    const maxMs = Math.min(...[...aheadMs].map(([other, otherMs]) => otherMs + limits.get(other, node)));
    // Most hosts use NTP themselves.
    const isPossiblyEqual = minMs <= 0 && maxMs >= 0;
    aheadMs.set(node, isPossiblyEqual ? 0 : (minMs + maxMs) / 2);
  }
  return aheadMs;
}

/** The most by which each clock can be ahead of each other one, according to all messages together. */
class Limits {
  readonly #ids: readonly string[];
  readonly #limits: ReadonlyMap<string, Map<string, number>>;

  constructor(ids: readonly string[]) {
    this.#ids = ids;
    this.#limits = new Map(ids.map((id) => [id, new Map([[id, 0]])]));
  }

  /** Returns how far the clock of `to` can be ahead of that of `from`. */
  get(from: string, to: string): number {
    return this.#limits.get(from)?.get(to) ?? Number.POSITIVE_INFINITY;
  }

  /** Ignores a message that contradicts the others. */
  add({ from, to, sentMs, receivedMs }: Passage): void {
    const limitMs = receivedMs - sentMs;
    if (limitMs >= this.get(from, to) || limitMs + this.get(to, from) < 0) return;
    for (const a of this.#ids) {
      for (const b of this.#ids) {
        const viaMs = this.get(a, from) + limitMs + this.get(to, b);
        if (viaMs < this.get(a, b)) this.#limits.get(a)?.set(b, viaMs);
      }
    }
  }
}
