/**
 * The messages that wait to be sent to one browser.
 *
 * Kernels and proxies buffer megabytes, so a socket does not show that a browser has fallen behind. The items of
 * subscriptions and watches therefore have flow control: the browser confirms them, and only about a second of them is
 * in flight. The rest is *held* here, where it can still be skipped. Responses overtake held items.
 */

import { addToCount } from "../base/collections/counts.ts";
import type { Clock, Socket } from "../base/environment.ts";
import {
  ChunkWriter,
  MARK_BYTES,
  MIN_WINDOW_BYTES,
  TO_BROWSER_CODEC,
  type ToBrowser,
  wireBytesOf,
} from "./protocol.ts";

/** With this much in the outbox, a browser starts no requests. With this much held, items are skipped at once. */
const CONGESTED_BYTES = 4 * 1024 * 1024;
/** The held items are then reduced to this much, so that many items can arrive before the next search of them all. */
const RELIEVED_BYTES = 0.75 * CONGESTED_BYTES;
/** Items that are held for this long can be skipped. */
const LATE_MS = 3_000;
/** The window has grown by what the browser has confirmed within about this time. */
const WINDOW_MS = 1_000;
/** The memory of a held item, besides its value. */
const HELD_BYTES = 128;
/** The rest waits in the outbox, where browsers share their values. */
const MAX_SOCKET_BYTES = 16 * 1024;
const MAX_CHUNKS_PER_TURN = 16;
/** Estimates of the time for sending a message, for searching one held item, and for sending bytes. */
const MESSAGE_MS = 0.005;
const SEARCH_MS = 0.0001;
export const SOCKET_BYTES_PER_MS = 256 * 1024;
/** Less work than this is not counted yet, because counting each small message would cost a tenth of sending it. */
const MIN_COUNTED_MS = 0.25;

/** The rate of output of a browser's user. */
export interface OutputRate {
  add(workMs: number): void;
  isExceeded(): boolean;
}

/** A subscription or a watch, between two gaps. */
export interface ItemSource {
  /** The size of its held items. */
  heldBytes: number;
  /**
   * The size of its load, or of the largest message that its items had to wait for. See `BrowserOutput.#skipIfLate`.
   */
  toleratedBytes: number;
  hasEnded(): boolean;
  /** Ends the source with a gap. */
  skip(): void;
}

type Item = Extract<ToBrowser, { type: "item" | "volatile" }>;

interface HeldItem {
  readonly item: Item;
  readonly userCount: number;
  readonly source: ItemSource;
  readonly sinceMs: number;
}

const heldBytesOf = ({ value }: Item): number => HELD_BYTES + value.length;

/** Returns the bytes of a value that count toward the other users who get it. */
const sharedBytesOf = ({ value }: Item, userCount: number): number => Math.floor(value.length * (1 - 1 / userCount));

export class BrowserOutput {
  /** True while the browser sends a large message. Its confirmations wait behind that, so the window does not apply. */
  isReceiving = false;
  readonly #socket: Socket;
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #rate: OutputRate;
  readonly #outbox = new ChunkWriter(TO_BROWSER_CODEC);
  /** The part of the outbox that counts toward other users, who share its values. */
  #sharedBytes = 0;
  readonly #held = { items: [] as HeldItem[], sources: new Set<ItemSource>(), bytes: 0, sharedBytes: 0 };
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
    return this.#outbox.bufferedBytes > CONGESTED_BYTES;
  }

  /** True when so little waits that subscriptions and watches can open again. */
  get canCatchUp(): boolean {
    return this.#outbox.bufferedBytes <= CONGESTED_BYTES / 4 && this.#canRelease && !this.#isPaused;
  }

  /** The estimated memory, without the buffer of the socket. */
  get bufferedBytes(): number {
    return this.#outbox.bufferedBytes - this.#sharedBytes + this.#held.bytes - this.#held.sharedBytes;
  }

  add(message: ToBrowser): void {
    this.#outbox.add(message);
    this.#uncountedMs += MESSAGE_MS;
  }

  /** @param userCount the number of users that share the memory of the item's value */
  addItem(item: Item, userCount: number, source: ItemSource): void {
    source.toleratedBytes = Math.max(source.toleratedBytes, item.value.length);
    if (!this.hasHeldItems && this.#canRelease) this.#release(item, userCount);
    else {
      const held = { item, userCount, source, sinceMs: this.#clock.nowMs() };
      this.#held.items.push(held);
      this.#count(held, 1);
      if (this.#held.bytes > CONGESTED_BYTES) this.#skipCongested();
    }
  }

  /** Returns false if it drops the message. The limit does not grow with the window, because a link can become slow. */
  addVolatile(item: Item): boolean {
    const isBehind = this.hasHeldItems || this.#isPaused || this.#outbox.byteLength > MAX_SOCKET_BYTES;
    if (isBehind || this.#unconfirmedBytes >= MIN_WINDOW_BYTES / 2) return false;
    this.#release(item, 1);
    return true;
  }

  /** Handles the browser's response to a `mark`. A browser that lies only fills its own socket. */
  confirm(claimedBytes: number): void {
    const bytes = Math.min(claimedBytes, this.#unconfirmedBytes);
    const atMs = this.#clock.nowMs();
    const decay = Math.exp((this.#confirmed.atMs - atMs) / WINDOW_MS);
    this.#unconfirmedBytes -= bytes;
    this.#confirmed = { bytes: this.#confirmed.bytes * decay + bytes, atMs };
  }

  /**
   * Writes what the socket and the rate allow. Returns whether it has written anything. The first write of a connection
   * never waits, so no request starts without the browser getting `accepted` before any close.
   */
  flush(): boolean {
    if (this.hasHeldItems) this.#releaseHeld();
    if (this.hasHeldItems) this.#skipIfLate();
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
    this.#held.sources.clear();
  }

  /** Whether the window has space. An item of any size fits then. */
  get #canRelease(): boolean {
    const hasSpace = this.isReceiving || this.#unconfirmedBytes < MIN_WINDOW_BYTES + this.#confirmed.bytes;
    return hasSpace && !this.isCongested;
  }

  get #canWrite(): boolean {
    return !this.#isPaused && !this.isEmpty && this.#socket.bufferedBytes < MAX_SOCKET_BYTES;
  }

  #releaseHeld(): void {
    let count = 0;
    for (const held of this.#held.items) {
      if (!held.source.hasEnded() && !this.#canRelease) break;
      if (!held.source.hasEnded()) this.#release(held.item, held.userCount);
      this.#count(held, -1);
      count++;
    }
    this.#held.items.splice(0, count);
  }

  /**
   * Skips only if a gap gets the browser ahead. The items that collect during a large load, or behind a large message,
   * are smaller than that load or message if the link can carry them at all. They are kept, so a load does not cause
   * the next.
   */
  #skipIfLate(): void {
    const { items, sources } = this.#held;
    const lateMs = this.#clock.nowMs() - LATE_MS;
    if ((items[0] as HeldItem).sinceMs >= lateMs) return;
    const excessOf = ({ heldBytes, toleratedBytes }: ItemSource): number => Math.max(0, heldBytes - toleratedBytes);
    let excess = [...sources].reduce((sum, source) => sum + excessOf(source), 0);
    if (excess <= this.#unconfirmedBytes) return;
    const late = new Set(items.filter(({ sinceMs }) => sinceMs < lateMs).map(({ source }) => source));
    const skipped = new Set<ItemSource>();
    for (const source of this.#sortSources(excessOf)) {
      if (late.size === 0 || excess <= this.#unconfirmedBytes) break;
      skipped.add(source);
      late.delete(source);
      excess -= excessOf(source);
    }
    this.#skip(skipped);
  }

  #skipCongested(): void {
    const sizes = new Map<ItemSource, number>();
    for (const { source, item } of this.#held.items) addToCount(sizes, source, heldBytesOf(item));
    const skipped = new Set<ItemSource>();
    let { bytes } = this.#held;
    for (const source of this.#sortSources(({ heldBytes }) => heldBytes)) {
      if (bytes <= RELIEVED_BYTES) break;
      skipped.add(source);
      bytes -= sizes.get(source) ?? 0;
    }
    this.#skip(skipped);
  }

  /** The largest sources are skipped first, so that a busy room causes no gap in a quiet one. */
  #sortSources(sizeOf: (source: ItemSource) => number): ItemSource[] {
    return [...this.#held.sources].sort((one, other) => sizeOf(other) - sizeOf(one));
  }

  /** Drops the held items of all these sources in one pass, because a browser can have a thousand sources. */
  #skip(sources: ReadonlySet<ItemSource>): void {
    for (const source of sources) if (!source.hasEnded()) source.skip();
    this.#uncountedMs += SEARCH_MS * this.#held.items.length;
    for (const held of this.#held.items) if (sources.has(held.source)) this.#count(held, -1);
    this.#held.items = this.#held.items.filter(({ source }) => !sources.has(source));
  }

  #count({ item, userCount, source }: HeldItem, sign: 1 | -1): void {
    source.heldBytes += sign * wireBytesOf(item.value);
    this.#held.bytes += sign * heldBytesOf(item);
    this.#held.sharedBytes += sign * sharedBytesOf(item, userCount);
    if (source.heldBytes > 0) this.#held.sources.add(source);
    else this.#held.sources.delete(source);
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
