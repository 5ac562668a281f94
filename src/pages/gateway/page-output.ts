/**
 * The messages that wait to be sent to one page.
 *
 * Kernels and proxies buffer megabytes, so a socket does not show that a page has fallen behind. The items of
 * subscriptions and watches therefore have flow control: the page confirms them, and only about a second of them is in
 * flight. The rest is *held* here, where it can still be skipped. Responses overtake held items.
 */

import type { Clock, Socket } from "../../platform/runtime/environment.ts";
import { MARK_BYTES, MIN_WINDOW_BYTES, Outbox, TO_PAGE_CODEC, type ToPage, wireBytesOf } from "../protocol.ts";

/** With this much unsent, a page starts no requests, and its subscriptions and watches get a gap. */
const CONGESTED_BYTES = 4 * 1024 * 1024;
/** Items that are held for this long can be skipped. */
const LATE_MS = 3_000;
/** The window has grown by what the page has confirmed within about this time. */
const WINDOW_MS = 1_000;
/** The memory of a held item, besides its value. */
const HELD_BYTES = 256;
/** The rest waits in the outbox, where pages share their values. */
const MAX_SOCKET_BYTES = 16 * 1024;
const MAX_CHUNKS_PER_TURN = 16;
/** Estimates of the time that sending takes. */
const MESSAGE_MS = 0.005;
export const SOCKET_BYTES_PER_MS = 256 * 1024;
/** Less work than this is not counted yet, because counting each small message would cost a tenth of sending it. */
const MIN_COUNTED_MS = 0.25;

/** The rate of output of a page's user. */
export interface OutputRate {
  add(workMs: number): void;
  isExceeded(): boolean;
}

/** A subscription or a watch, between two gaps. */
export interface ItemSource {
  hasEnded(): boolean;
  /** Ends the source with a gap. */
  skip(): void;
}

type Item = Extract<ToPage, { type: "item" | "volatile" }>;

interface HeldItem {
  readonly item: Item;
  readonly userCount: number;
  readonly source: ItemSource;
  readonly sinceMs: number;
}

/** Returns the bytes of a value that count toward the other users who get it. */
const sharedBytesOf = ({ value }: Item, userCount: number): number => Math.floor(value.length * (1 - 1 / userCount));

export class PageOutput {
  /** The size of the data that all subscriptions and watches would load again after a gap. */
  loadBytes = 0;
  readonly #socket: Socket;
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #rate: OutputRate;
  readonly #outbox = new Outbox(TO_PAGE_CODEC);
  /** The part of the outbox that counts toward other users, who share its values. */
  #sharedBytes = 0;
  readonly #held = { items: [] as HeldItem[], bytes: 0, sharedBytes: 0 };
  /** The items in the outbox or in flight, and those of them that no `mark` follows yet. */
  #unconfirmedBytes = 0;
  #unmarkedBytes = 0;
  /** An exponentially decaying sum of the confirmed bytes. */
  #confirmed = { bytes: 0, atMs: Number.NEGATIVE_INFINITY };
  #uncountedMs = 0;
  /** True if the user was above the rate after the most recent write. */
  #isPaused = false;

  constructor(socket: Socket, clock: Pick<Clock, "nowMs">, rate: OutputRate) {
    this.#socket = socket;
    this.#clock = clock;
    this.#rate = rate;
  }

  /** Whether nothing waits for the socket. */
  get isEmpty(): boolean {
    return this.#outbox.byteLength === 0;
  }

  get hasHeldItems(): boolean {
    return this.#held.items.length > 0;
  }

  get isCongested(): boolean {
    return this.#unsentBytes > CONGESTED_BYTES;
  }

  /** True when so little waits that subscriptions and watches can open again. */
  get canCatchUp(): boolean {
    return this.#unsentBytes <= CONGESTED_BYTES / 4 && this.#freeBytes > 0;
  }

  /** The estimated memory, without the buffer of the socket. */
  get bufferedBytes(): number {
    return this.#unsentBytes - this.#sharedBytes - this.#held.sharedBytes;
  }

  add(message: ToPage): void {
    this.#outbox.add(message);
    this.#uncountedMs += MESSAGE_MS;
  }

  /** @param userCount the number of users that share the memory of the item's value */
  addItem(item: Item, userCount: number, source: ItemSource): void {
    if (!this.hasHeldItems && this.#freeBytes > 0) this.#release(item, userCount);
    else {
      this.#held.items.push({ item, userCount, source, sinceMs: this.#clock.nowMs() });
      this.#countHeld(item, userCount, 1);
    }
  }

  /** Returns false if it drops the message. The limit does not grow with the window, because a link can become slow. */
  addVolatile(item: Item): boolean {
    const isBehind = this.hasHeldItems || this.#isPaused || this.#outbox.byteLength > MAX_SOCKET_BYTES;
    if (isBehind || this.#unconfirmedBytes >= MIN_WINDOW_BYTES / 2) return false;
    this.#release(item, 1);
    return true;
  }

  /** Handles the page's response to a `mark`. A page that lies only fills its own socket. */
  confirm(claimedBytes: number): void {
    const bytes = Math.min(claimedBytes, this.#unconfirmedBytes);
    const atMs = this.#clock.nowMs();
    const decay = Math.exp((this.#confirmed.atMs - atMs) / WINDOW_MS);
    this.#unconfirmedBytes -= bytes;
    this.#confirmed = { bytes: this.#confirmed.bytes * decay + bytes, atMs };
  }

  /**
   * Writes what the socket and the rate allow. Returns whether it has written anything. The first write of a connection
   * never waits, so no request starts without the page getting `accepted` before any close.
   */
  flush(): boolean {
    if (this.hasHeldItems) this.#releaseHeld();
    if (this.#isLate) for (const { source } of this.#held.items) if (!source.hasEnded()) source.skip();
    this.#isPaused &&= this.#rate.isExceeded();
    let count = 0;
    for (; count < MAX_CHUNKS_PER_TURN && this.#canWrite; count++) {
      const chunk = this.#outbox.takeChunk();
      this.#sharedBytes = Math.max(0, this.#sharedBytes - chunk.length);
      this.#uncountedMs += chunk.length / SOCKET_BYTES_PER_MS;
      this.#socket.send(chunk);
    }
    if (count > 0 && this.#uncountedMs >= MIN_COUNTED_MS) {
      this.#rate.add(this.#uncountedMs);
      this.#uncountedMs = 0;
      this.#isPaused = this.#rate.isExceeded();
    }
    return count > 0;
  }

  clear(): void {
    this.#outbox.clear();
    this.#held.items = [];
  }

  get #unsentBytes(): number {
    return this.#outbox.bufferedBytes + this.#held.bytes + HELD_BYTES * this.#held.items.length;
  }

  /** The free part of the window. An item of any size fits if this is positive. */
  get #freeBytes(): number {
    return MIN_WINDOW_BYTES + this.#confirmed.bytes - this.#unconfirmedBytes;
  }

  /**
   * Whether a gap gets the page ahead. The items that collect during a large load, or behind a large item, are smaller
   * than that load or item if the link can carry them at all. So they are kept, and a load does not cause the next one.
   */
  get #isLate(): boolean {
    const { items, bytes } = this.#held;
    if (bytes <= Math.max(this.loadBytes, this.#unconfirmedBytes)) return false;
    return this.#clock.nowMs() - (items[0]?.sinceMs ?? Number.POSITIVE_INFINITY) > LATE_MS;
  }

  get #canWrite(): boolean {
    return !this.#isPaused && !this.isEmpty && this.#socket.bufferedBytes < MAX_SOCKET_BYTES;
  }

  #releaseHeld(): void {
    let count = 0;
    for (const { item, userCount, source } of this.#held.items) {
      if (!source.hasEnded() && this.#freeBytes <= 0) break;
      if (!source.hasEnded()) this.#release(item, userCount);
      this.#countHeld(item, userCount, -1);
      count++;
    }
    this.#held.items.splice(0, count);
  }

  #countHeld(item: Item, userCount: number, sign: 1 | -1): void {
    this.#held.bytes += sign * wireBytesOf(item.value);
    this.#held.sharedBytes += sign * sharedBytesOf(item, userCount);
  }

  #release(item: Item, userCount: number): void {
    this.add(item);
    this.#sharedBytes += sharedBytesOf(item, userCount);
    this.#unconfirmedBytes += wireBytesOf(item.value);
    this.#unmarkedBytes += wireBytesOf(item.value);
    if (this.#unmarkedBytes < MARK_BYTES) return;
    this.add({ type: "mark", bytes: this.#unmarkedBytes });
    this.#unmarkedBytes = 0;
  }
}
