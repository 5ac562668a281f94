/**
 * Remembers how far the log of each other member has come, to detect a disk that was restored from an older copy. A
 * member with such a disk has the same incarnation as before, but has forgotten votes and entries.
 *
 * A watermark has three numbers: the member's term, and the term and index of an entry. All three are on the member's
 * disk, and the entry is never replaced within that term. Watermarks are compared number by number. With an intact
 * disk, a member's term and last entry never fall below one of its watermarks.
 */

import { Alarm } from "../../base/async/alarm.ts";
import { hasCode } from "../../base/errors.ts";
import { findMember, getConfiguration, getLeader, logIndex, type Message, type Raft } from "../../raft/index.ts";
import type { ObservedMember } from "../../storage/index.ts";
import { normalizeUrl, type Peer } from "../../transport/actor-system/index.ts";
import type { Hello, Watermark } from "../../transport/link/index.ts";
import type { NodeContext } from "../context.ts";

/** A change waits this long, so that further changes can share its message or its write. */
const DELAY_MS = 250;
const MIN_WRITE_INTERVAL_MS = 1_000;
const MAX_WRITE_INTERVAL_MS = 30_000;
/**
 * Writes of the watermarks are spaced to take about this share of the time, so that they do not slow down the log on a
 * slow disk.
 */
const WRITE_SHARE = 0.05;

const isBelow = (a: Watermark, b: Watermark): boolean => (a[0] - b[0] || a[1] - b[1] || a[2] - b[2]) < 0;

/** Returns the watermark that a node sends whenever it connects: the state of its disk at its start. */
export const getStartWatermark = ({ term, log }: Raft): Watermark => [term, log.lastTerm, log.lastIndex];

export class Watermarks {
  readonly #context: NodeContext;
  /** The highest watermark of each member, by the id of the member. */
  readonly #observed: Map<string, ObservedMember>;
  readonly #sendAlarm: Alarm;
  readonly #writeAlarm: Alarm;
  #isWritten = true;
  /** The earliest time of the next write to disk; Infinity during a write. */
  #nextWriteMs = Number.NEGATIVE_INFINITY;
  #sent: Watermark = [0, 0, 0];

  constructor(context: NodeContext) {
    this.#context = context;
    this.#observed = new Map(context.identity.observed.map((member) => [member.id, member]));
    this.#sendAlarm = new Alarm(context.timers, () => this.#send());
    this.#writeAlarm = new Alarm(context.timers, () => this.#write());
  }

  /** Sends this node's watermark soon, if it has risen. Called after every step. */
  run(): void {
    const { raft, peers } = this.#context;
    if (!peers.isEmpty && this.#getUnsent() !== null) this.#sendAlarm.setFor(raft.nowMs + DELAY_MS);
  }

  stop(): void {
    this.#send();
    this.#write();
  }

  /**
   * Detects a rollback. Returns the watermark of an earlier process with the same data, if the process in `hello` has
   * started below that watermark. Otherwise returns null.
   */
  findForgotten({ name, incarnation, process, watermark }: Hello): Watermark | null {
    const observed = this.#observed.get(name);
    if (watermark === null || observed?.incarnation !== incarnation || observed.process === process) return null;
    return isBelow(watermark, observed.watermark) ? observed.watermark : null;
  }

  handleLinkUp(peer: Peer): void {
    const watermark = this.#getUnsent() ?? this.#sent;
    if (watermark[0] > 0) this.#context.peers.send(peer, { type: "watermark", watermark });
  }

  /**
   * Derives a watermark from a Raft message. That is safe because votes and acknowledgements are sent only once
   * durable.
   */
  handleMessage(peer: Peer, message: Message): void {
    const { term, log, role } = this.#context.raft;
    if (message.type === "append-entries-accepted" && message.term === term && role.name === "leader") {
      const entryTerm = log.termAt(message.matchIndex);
      if (entryTerm !== null) this.observe(peer, [term, entryTerm, message.matchIndex]);
    } else if (isTermDurable(message)) this.observe(peer, [message.term, 0, 0]);
  }

  /**
   * Raises the watermark of a member. Ignores a process at another URL than the member's, because a copy of the data
   * must not make the original look outdated.
   */
  observe({ hello }: Peer, watermark: Watermark): void {
    const { name: id, incarnation, process, url } = hello;
    const before = this.#observed.get(id);
    if (before?.incarnation === incarnation && !isBelow(before.watermark, watermark)) return;
    if (before?.process !== process) {
      const { raft, identity } = this.#context;
      const member = findMember(getConfiguration(raft), id);
      if (member === undefined || (member.incarnation ?? identity.incarnationOf(id)) !== incarnation) return;
      if (normalizeUrl(member.url) !== url) return;
    }
    this.#observed.set(id, { id, incarnation, process, watermark });
    this.#isWritten = false;
    this.#scheduleWrite();
  }

  /** Returns this node's watermark, or null if the other nodes already have it. */
  #getUnsent(): Watermark | null {
    const { raft } = this.#context;
    const { log, role, durableIndex, commitIndex, matchedIndex } = raft;
    const index = role.name === "leader" ? durableIndex : Math.min(durableIndex, Math.max(commitIndex, matchedIndex));
    const entryTerm = log.termAt(logIndex(index));
    if (entryTerm === null) return null;
    const watermark: Watermark = [raft.persistsInFlight.length === 0 ? raft.term : entryTerm, entryTerm, index];
    return isBelow(this.#sent, watermark) ? watermark : null;
  }

  #send(): void {
    const { raft, peers } = this.#context;
    const watermark = this.#getUnsent();
    if (watermark === null) return;
    this.#sent = watermark;
    // The leader has derived this watermark from the acknowledgement of its entry, see `handleMessage`.
    const informed = watermark[1] === raft.term ? getLeader(raft) : null;
    for (const peer of peers.all) if (peer.hello.name !== informed) peers.send(peer, { type: "watermark", watermark });
  }

  #scheduleWrite(): void {
    if (!this.#isWritten) this.#writeAlarm.setFor(Math.max(this.#nextWriteMs, this.#context.raft.nowMs + DELAY_MS));
  }

  #write(): void {
    if (this.#isWritten) return;
    const { clock, raft, identity, fail } = this.#context;
    const configuration = getConfiguration(raft);
    for (const id of this.#observed.keys()) if (findMember(configuration, id) === undefined) this.#observed.delete(id);
    this.#isWritten = true;
    this.#nextWriteMs = Number.POSITIVE_INFINITY;
    const startMs = clock.nowMs();
    identity
      .storeObserved([...this.#observed.values()])
      .catch((error: unknown) => {
        this.#isWritten = false;
        if (!hasCode(error, "DISK_FULL")) fail(error);
      })
      .finally(() => {
        const intervalMs = Math.min((clock.nowMs() - startMs) / WRITE_SHARE, MAX_WRITE_INTERVAL_MS);
        this.#nextWriteMs = startMs + Math.max(intervalMs, MIN_WRITE_INTERVAL_MS);
        this.#scheduleWrite();
      });
  }
}

function isTermDurable(message: Message): boolean {
  if (message.type === "request-vote") return !message.isPreVote;
  if (message.type === "request-vote-response") return !message.isPreVote && message.rejection === null;
  return message.type === "append-entries";
}
