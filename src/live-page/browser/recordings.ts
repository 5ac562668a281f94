/** Requests the recordings of all members, so that the page does not depend on a leader. */

import type { Recording } from "../../transport/protocol/recording.ts";
import { Clocks } from "./clocks.ts";
import { History } from "./history.ts";

const POLL_MS = 250;
const TIMEOUT_MS = 2_000;
/**
 * A node counts as silent when another node has responded to more polls than this since the node's most recent
 * response. A timer can't decide that, because on a busy host the browser and the server of the page are slow, too.
 */
const SILENT_POLLS = 5;
/** A running node records something every second, so records that are older than this are not the present. */
const RECORD_AGE_MS = 1_200;
const CONNECTION_LOST_MS = 3_000;

export type SourceStatus = "connecting" | "connected" | "lost";

interface Source {
  /** Null until the first response, which can come from any node. */
  id: string | null;
  /** The `after` of the next request, for the process that started at `startedMs`. */
  after: number;
  startedMs: number;
  isBusy: boolean;
  /** True once the page knows the state of the node: it has responded, has refused the connection, or is silent. */
  isTried: boolean;
  /** For each other source, the number of its responses since the most recent response from this source. */
  readonly responsesOfOthers: Map<Source, number>;
  /** Whether everything of a replay was received. */
  hasEnded: boolean;
}

const createSource = (id: string | null): Source => ({
  id,
  after: 0,
  startedMs: 0,
  isBusy: false,
  isTried: false,
  responsesOfOthers: new Map(),
  hasEnded: false,
});

export class Recordings {
  readonly history = new History();
  readonly clocks = new Clocks();
  readonly #pageUrl: string;
  readonly #sources = new Map<string, Source>();
  /** The first node that responds. It is polled separately until its id is known. */
  readonly #first = createSource(null);
  #respondedMs = 0;
  /** When the requests began again after a pause. */
  #resumedMs = 0;
  /** The end of a recording that is only replayed; null if the cluster is running. */
  endMs: number | null = null;

  constructor(pageUrl: string) {
    this.#pageUrl = pageUrl;
  }

  /** Requests are sent only while `isActive` returns true, for example while the page is visible. */
  start(isActive: () => boolean): void {
    setInterval(() => {
      if (!isActive()) return;
      if (this.#first.id === null) void this.#poll(this.#first);
      for (const source of this.#sources.values()) void this.#poll(source);
    }, POLL_MS);
    void this.#poll(this.#first);
  }

  /**
   * Call this when `isActive` has become true again. The page then waits for new responses, so that it neither shows
   * old records as the present nor reports their age as a failure.
   */
  resume(): void {
    if (this.endMs !== null || Date.now() - this.#respondedMs < RECORD_AGE_MS) return;
    this.#resumedMs = Date.now();
    for (const source of this.#sources.values()) {
      source.isTried = false;
      void this.#poll(source);
    }
  }

  /** True once the page knows for each member whether it responds. */
  get isReady(): boolean {
    return this.#sources.size > 0 && [...this.#sources.values()].every(({ isTried }) => isTried);
  }

  connection(nowMs: number): SourceStatus {
    if (this.#respondedMs === 0) return "connecting";
    if (this.endMs !== null) return "connected";
    if (this.#respondedMs < this.#resumedMs && nowMs - this.#resumedMs <= CONNECTION_LOST_MS) return "connecting";
    return nowMs - this.#respondedMs > CONNECTION_LOST_MS ? "lost" : "connected";
  }

  /** The time of the most recent response from any node, on the time axis. */
  get respondedMs(): number {
    return this.clocks.toAxis(this.#respondedMs);
  }

  async #poll(source: Source): Promise<void> {
    if (source.isBusy || source.hasEnded) return;
    source.isBusy = true;
    try {
      while ((await this.#request(source)).hasMore) source.responsesOfOthers.clear();
      source.isTried = true;
      this.#countResponse(source);
    } catch (error) {
      const isTimeout = error instanceof DOMException;
      if (!isTimeout) this.#noteSilence(source.id, true);
      // A refused connection counts only once another node has responded. A timeout counts only if no node responds,
      // because otherwise `#countResponse` decides.
      const connection = this.connection(Date.now());
      source.isTried ||= isTimeout ? connection === "lost" : connection !== "connecting";
    } finally {
      source.isBusy = false;
    }
  }

  /** Counts a response against all other nodes, and notes the nodes that have become silent. */
  #countResponse(responding: Source): void {
    responding.responsesOfOthers.clear();
    if (this.endMs !== null) return;
    for (const [id, source] of this.#sources) {
      if (source === responding) continue;
      const count = (source.responsesOfOthers.get(responding) ?? 0) + 1;
      source.responsesOfOthers.set(responding, count);
      if (count <= SILENT_POLLS) continue;
      this.#noteSilence(id, false);
      source.isTried = true;
    }
  }

  async #request(source: Source): Promise<Recording> {
    const url = new URL("recording", this.#pageUrl);
    if (source.id !== null) url.searchParams.set("node", source.id);
    url.searchParams.set("after", String(source.after));
    const sentMs = Date.now();
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS), cache: "no-store" });
    const receivedMs = Date.now();
    // The server responds in place of a node that is slow (504) or down.
    if (response.status === 504) throw new DOMException("The node has not responded to the server.", "TimeoutError");
    if (!response.ok) throw new Error(`status ${response.status}`);
    const recording = (await response.json()) as Recording;
    const isRestarted = source.startedMs !== 0 && source.startedMs !== recording.startedMs;
    source.startedMs = recording.startedMs;
    this.endMs = recording.endMs;
    if (isRestarted && source.after > 0 && recording.endMs === null) {
      source.after = 0;
      return { ...recording, hasMore: true };
    }
    source.after = recording.next;
    this.#add(recording, sentMs, receivedMs, source);
    return recording;
  }

  #add(recording: Recording, sentMs: number, receivedMs: number, source: Source): void {
    this.#respondedMs = receivedMs;
    const { id, endMs, records } = recording;
    if (endMs === null) {
      this.clocks.add(id, sentMs, receivedMs, recording.nowMs);
      const aheadMs = this.clocks.aheadMs(id);
      // Uses the node's time of the response, not `receivedMs`. A frozen tab receives a response late, and the node
      // might have stopped in the meantime.
      this.history.add(recording, aheadMs, recording.nowMs - aheadMs);
    } else {
      const lastMs = records.at(-1)?.atMs ?? recording.startedMs;
      this.history.add(recording, 0, lastMs);
      source.hasEnded = !recording.hasMore;
      if (source.hasEnded && lastMs < endMs - RECORD_AGE_MS) this.history.addSilence(id, true);
    }
    if (source.id === null) {
      source.id = id;
      this.#sources.set(id, source);
    }
    for (const { id } of recording.members) if (!this.#sources.has(id)) this.#sources.set(id, createSource(id));
    const members = this.history.members.at(-1)?.members ?? [];
    for (const id of this.#sources.keys()) {
      const isMember =
        members.some((member) => member.id === id) || recording.members.some((member) => member.id === id);
      if (!isMember && id !== recording.id) this.#sources.delete(id);
    }
  }

  /**
   * Notes that a node does not respond. Does nothing while no node responds, because the fault is then probably between
   * the nodes and this page.
   */
  #noteSilence(id: string | null, isDown: boolean): void {
    if (id === null || this.connection(Date.now()) !== "connected") return;
    this.history.addSilence(id, isDown, this.clocks.toAxis(Date.now()));
  }
}
