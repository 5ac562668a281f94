/** Controls the moment that the page shows. Playback follows the present, plays the past, or is paused. */

import { type Election, electionAt } from "./elections.ts";

/** How fast playback catches up with the newest moment after an election. */
const CATCH_UP_RATE = 4;
/** If live playback is less than this far behind, it catches up at `CLOSE_RATE`, which is not visible. */
const CLOSE_MS = 400;
const CLOSE_RATE = 1.05;
/** Live playback that is at most this far behind counts as the present. */
const PRESENT_MS = 1_000;

export class Playback {
  atMs = 0;
  isPlaying = true;
  /** Whether playback follows the newest moment, apart from elections that it slows down. */
  isLive = true;
  slowsElections = true;
  /** The speed of playback; 1 is real time. */
  rate = 1;

  /** Advances playback by the real time that has passed in the browser, in milliseconds. */
  advance(elapsedMs: number, newestMs: number, elections: readonly Election[]): void {
    if (!this.isPlaying) return;
    if (this.atMs === 0) this.atMs = newestMs;
    const behindMs = newestMs - this.atMs;
    const election = this.slowsElections ? electionAt(elections, this.atMs) : null;
    const pace = election?.paces.find(({ toMs }) => toMs > this.atMs);
    if (pace !== undefined) this.rate = (pace.toMs - pace.fromMs) / pace.shownMs;
    else if (!this.isLive || behindMs < CLOSE_MS) this.rate = 1;
    else this.rate = CATCH_UP_RATE;
    // Jumps to the present if it is far behind. Elections can follow each other faster than they are shown.
    const isFarBehind = this.isLive && election === null && behindMs > 60_000;
    const rate = this.isLive && this.rate === 1 ? CLOSE_RATE : this.rate;
    const nextMs = isFarBehind ? newestMs : Math.min(this.atMs + elapsedMs * rate, pace?.toMs ?? newestMs);
    const start = this.slowsElections
      ? elections.find(({ slowFromMs }) => slowFromMs > this.atMs && slowFromMs < nextMs)
      : undefined;
    this.atMs = Math.min(start?.slowFromMs ?? nextMs, newestMs);
    if (this.atMs >= newestMs) this.isLive = true;
  }

  /** Whether playback shows the newest moment. An election in slow motion counts as the past from its start. */
  isPresent(newestMs: number): boolean {
    return this.isLive && newestMs - this.atMs <= (this.rate < 1 ? 0 : PRESENT_MS);
  }

  follow(newestMs: number): void {
    this.rate = 1;
    this.isLive = true;
    this.isPlaying = true;
    this.atMs = newestMs;
  }

  /** Shows a moment of the past, and stops there. */
  show(atMs: number): void {
    this.atMs = atMs;
    this.isLive = false;
    this.isPlaying = false;
  }

  /** Plays from a moment of the past. */
  playFrom(atMs: number): void {
    this.show(atMs);
    this.isPlaying = true;
  }

  /**
   * Pauses or continues playback.
   *
   * @param replay the first and last moment of a replay, which starts again after its end; null for a running cluster
   */
  toggle(replay: { readonly fromMs: number; readonly toMs: number } | null = null): void {
    if (replay !== null && !this.isPlaying && this.atMs >= replay.toMs) this.atMs = replay.fromMs;
    this.isPlaying = !this.isPlaying;
    this.isLive = false;
  }
}
