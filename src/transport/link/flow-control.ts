/**
 * Splits and paces the data of one link, so that control frames never wait behind it for long. A frame can't overtake
 * the bytes that the operating system and the routers have buffered, so the sender has to keep these buffers short.
 *
 * The sender puts a *mark* after each quarter of its *window*, and the receiver acknowledges each mark. The sender
 * stays at most one window ahead of the acknowledgements. The window follows the acknowledged rate, as in FAST TCP (Wei
 * and others, 2006): it has the bytes that the link carries in a round trip plus `QUEUE_MS`. Links that share an uplink
 * all see its queue in their round trips, so together they keep that queue short too.
 *
 * While little data is under way, marks are *lazy*: they and their acknowledgements travel in messages that are sent
 * anyway, and measure nothing.
 */

import { ByteReader, ByteWriter } from "../../base/codec/bytes.ts";
import { List } from "../../base/collections/short-lived.ts";
import type { Clock } from "../../base/environment.ts";
import {
  type Frame,
  HEADER_BYTES,
  LinkKind,
  linkFrame,
  MalformedFrame,
  partOf,
  TrafficClass,
  trafficOf,
} from "./frame.ts";

const KiB = 1024;
/** The time for which data should wait in the buffers of the network. */
const QUEUE_MS = 250;
/**
 * Other traffic, a new route or a blocked event loop can delay all marks, and a smaller window would not help. The
 * marks then arrive close together. The window is therefore at least `TRAIN_FACTOR` times the bytes that have arrived
 * within this time. The receiver's clock measures that, because acknowledgements can pile up on their way back.
 */
const TRAIN_MS = 30;
/** Gives `MAX_GROWTH`, because the bytes before the first mark of a train do not count. */
const TRAIN_FACTOR = 4;
/** Four new links that share 0.5 Mbit/s send their initial windows within a second. */
const WINDOW_BYTES = { min: 4 * KiB, initial: 16 * KiB, max: 4096 * KiB } as const;
/** The limit for each round trip, because a rate limiter lets the first bytes of a burst pass at full speed. */
const MAX_GROWTH = 3;
const MARKS_PER_WINDOW = 4;
/**
 * A link can become slow while no data waits, so the next burst starts with at most this window. Growing again takes a
 * few round trips. If these are long, the link keeps what 100 Mbit/s carry in one of them, for `MAX_IDLE_MS`.
 */
const RESTART_BYTES = 32 * KiB;
const LONG_TRIP_MS = 10;
const KEPT_BYTES_PER_MS = 12_500;
export const MAX_IDLE_MS = 10_000;
/** The time of that round trip rises by at most 50 ms in a second, because a busy event loop delays single marks. */
const TRIP_RISE = 0.05;
/** Data that is on its way for longer than this is a slow transfer, see `transferMs`. */
const SLOW_MS = 250;

/** A transfer counts as running for this time after its most recent progress. */
export const TRANSFER_GAP_MS = 1_500;

/** Whether a slow transfer is running. @param transferMs see `FlowControl.transferMs` */
export const isTransferring = (transferMs: number, nowMs: number): boolean => nowMs - transferMs <= TRANSFER_GAP_MS;

/** The correlation of a mark. `slow` is like `prompt`, and says that the sender's data has waited for `SLOW_MS`. */
const MarkType = { lazy: 0, prompt: 1, slow: 2 } as const;

export interface FlowControlOptions {
  readonly clock: Pick<Clock, "nowMs">;
  /** The largest frame that the other side may send in parts. */
  readonly maxFrameBytes: number;
  /** The largest body of a part. */
  readonly maxPartBytes: number;
  /** See `Socket.isBatched`. Marks then form no trains. */
  isBatched(): boolean;
  send(frame: Uint8Array): void;
  /** Ends the current message, so that its frames arrive without waiting for later frames. */
  flush(): void;
}

/** The frames of one traffic class, which stay in order. */
interface Queue {
  readonly waiting: List<Uint8Array>;
  /** The bytes of the first waiting frame's body that were sent. */
  offset: number;
  /** The received parts of a frame. They are copied, because a view would keep the whole message of each part alive. */
  incomplete: { readonly body: ByteWriter; readonly bytes: number; readonly sinceMs: number } | null;
}

interface Mark {
  /** The bytes that the link had sent before this mark, and the share of them that was unacknowledged. */
  readonly position: number;
  readonly bytesAhead: number;
  readonly sentMs: number;
  readonly isLazy: boolean;
}

const createQueue = (): Queue => ({ waiting: new List(), offset: 0, incomplete: null });

export class FlowControl {
  /** The most recent time at which a transfer made progress, in either direction, and more of its data was to come. */
  progressMs = Number.NEGATIVE_INFINITY;
  /** Like `progressMs`, for a slow transfer. */
  transferMs = Number.NEGATIVE_INFINITY;
  /** The most recently measured round trip, with the time that it has spent in queues; 0 if none was measured. */
  roundTripMs = 0;
  /** The bytes that wait for the window. */
  waitingBytes = 0;
  readonly #options: FlowControlOptions;
  readonly #calls = createQueue();
  readonly #bulk = createQueue();
  #lastQueue = this.#bulk;
  #windowBytes: number = WINDOW_BYTES.initial;
  #waitingSinceMs = 0;
  #sentBytes = 0;
  #markedBytes = 0;
  #acknowledgedBytes = 0;
  #measuredMs = 0;
  /** The unacknowledged marks, oldest first. */
  readonly #marks: Mark[] = [];
  /** The marks of the other side that this side has not acknowledged yet. */
  #receivedMarks = 0;
  #shortestTripMs = Number.POSITIVE_INFINITY;
  /** The shortest round trip of the last seconds. */
  #recentTripMs = Number.POSITIVE_INFINITY;
  /** The first mark of the current `TRAIN_MS`, with its arrival on the clock of the receiver. */
  #train = { startMs: Number.NEGATIVE_INFINITY, position: 0 };

  constructor(options: FlowControlOptions) {
    this.#options = options;
  }

  /** Sends a frame of the class `call` or `bulk`, or keeps it until the window has space. */
  push(frame: Uint8Array): void {
    if (this.waitingBytes === 0) {
      this.#waitingSinceMs = this.#options.clock.nowMs();
      if (this.#windowBytes > RESTART_BYTES && this.#waitingSinceMs > this.#measuredMs + MAX_IDLE_MS) this.#restart();
    }
    this.#queueOf(trafficOf(frame)).waiting.add(frame);
    this.waitingBytes += frame.byteLength;
    this.#sendWaiting();
  }

  /** Sends everything that waits, because the link is about to close. */
  drain(): void {
    while (this.waitingBytes > 0) this.#options.send(this.#takePart(this.#options.maxPartBytes));
  }

  /** Frees all frames, because the link has closed. */
  clear(): void {
    for (const queue of [this.#calls, this.#bulk]) Object.assign(queue, createQueue());
    this.waitingBytes = 0;
    this.#marks.length = 0;
  }

  /** Returns the acknowledgement of the marks that have arrived, for the caller to send; null if there are none. */
  takeAcknowledgement(): Uint8Array | null {
    const count = this.#receivedMarks;
    if (count === 0) return null;
    this.#receivedMarks = 0;
    const arrivedMs = this.#options.isBatched() ? Number.NaN : this.#options.clock.nowMs();
    return linkFrame(LinkKind.acknowledgement, count, new ByteWriter(8).f64(arrivedMs).finish());
  }

  /** @throws MalformedFrame */
  receiveAcknowledgement({ correlation: count, body }: Frame): void {
    if (body.byteLength !== 8) throw new MalformedFrame("an acknowledgement has no time");
    const marks = this.#marks.splice(0, count);
    this.#acknowledgedBytes = Math.max(this.#acknowledgedBytes, marks.at(-1)?.position ?? 0);
    const mark = marks.findLast(({ isLazy }) => !isLazy);
    if (mark !== undefined) this.#resizeWindow(mark, new ByteReader(body).f64());
    this.#sendWaiting();
  }

  /** Notes the time that a message and its response have taken. */
  addRoundTrip(tripMs: number): void {
    this.roundTripMs = tripMs;
    this.#shortestTripMs = Math.min(this.#shortestTripMs, tripMs);
  }

  /** Handles a mark of the other side. Returns false if its acknowledgement may wait for another frame. */
  receiveMark({ correlation: type }: Frame): boolean {
    this.#receivedMarks++;
    if (type !== MarkType.lazy) this.#noteProgress(type === MarkType.slow);
    return type !== MarkType.lazy;
  }

  /** Joins the parts of a frame. Returns null until the last part is there. @throws MalformedFrame */
  receive(frame: Frame): Frame | null {
    const queue = this.#queueOf(frame.traffic);
    if (frame.traffic === TrafficClass.control || (queue.incomplete === null && !frame.hasMore)) return frame;
    const { clock, maxFrameBytes } = this.#options;
    const nowMs = clock.nowMs();
    if (queue.incomplete === null) {
      const bytes = frame.correlation;
      if (bytes > maxFrameBytes) throw new MalformedFrame("a frame in parts is too large");
      queue.incomplete = { body: new ByteWriter(bytes), bytes, sinceMs: nowMs };
    }
    const { body, bytes, sinceMs } = queue.incomplete;
    if (body.length + frame.body.byteLength > bytes) throw new MalformedFrame("a frame in parts is too large");
    this.#noteProgress(nowMs - sinceMs >= SLOW_MS);
    body.raw(frame.body);
    if (frame.hasMore) return null;
    // Otherwise a few bytes could make this side allocate a large frame again and again.
    if (body.length < bytes) throw new MalformedFrame("a frame in parts is shorter than announced");
    queue.incomplete = null;
    return { ...frame, body: body.finish() };
  }

  /** Forgets an outdated window, and the old bytes that no mark has followed, which would count as a high rate. */
  #restart(): void {
    this.#windowBytes = RESTART_BYTES;
    this.#acknowledgedBytes = this.#sentBytes;
    this.#markedBytes = this.#sentBytes;
  }

  #noteProgress(isSlow: boolean): void {
    this.progressMs = this.#options.clock.nowMs();
    if (isSlow) this.transferMs = this.progressMs;
  }

  #queueOf(traffic: number): Queue {
    return traffic === TrafficClass.call ? this.#calls : this.#bulk;
  }

  #sendWaiting(): void {
    const { maxPartBytes, send } = this.#options;
    while (this.waitingBytes > 0 && this.#freeBytes > 0) {
      // Saves messages and copies by not splitting the rest, if all of it fits.
      const fits = this.waitingBytes <= Math.min(this.#freeBytes, maxPartBytes);
      const part = this.#takePart(fits ? maxPartBytes : Math.min(this.#markBytes, maxPartBytes));
      this.#sentBytes += part.byteLength;
      send(part);
      if (this.#needsMark) this.#sendMark();
    }
    const keptBytes = this.#recentTripMs < LONG_TRIP_MS ? RESTART_BYTES : KEPT_BYTES_PER_MS * this.#recentTripMs;
    if (this.waitingBytes === 0) this.#windowBytes = Math.min(this.#windowBytes, keptBytes);
    // The window might have shrunk, or might be full of bytes that only lazy marks follow.
    if (this.#needsMark || (this.waitingBytes > 0 && !this.#awaitsAcknowledgement)) this.#sendMark();
  }

  get #awaitsAcknowledgement(): boolean {
    return this.#marks.findLast(({ isLazy }) => !isLazy) !== undefined;
  }

  get #freeBytes(): number {
    return this.#windowBytes - (this.#sentBytes - this.#acknowledgedBytes);
  }

  get #markBytes(): number {
    return Math.ceil(this.#windowBytes / MARKS_PER_WINDOW);
  }

  get #needsMark(): boolean {
    return this.#sentBytes - this.#markedBytes >= this.#markBytes;
  }

  /** Takes a frame, or its next part. The two queues take turns, so that calls do not wait until a snapshot is sent. */
  #takePart(maxBytes: number): Uint8Array {
    const other = this.#lastQueue === this.#calls ? this.#bulk : this.#calls;
    const queue = other.waiting.size > 0 ? other : this.#lastQueue;
    const node = queue.waiting.firstNode;
    if (node === null) throw new RangeError("no frame waits");
    this.#lastQueue = queue;
    const part = partOf(node.item, queue.offset, maxBytes);
    const bodyBytes = part.byteLength - HEADER_BYTES;
    this.waitingBytes -= bodyBytes;
    queue.offset += bodyBytes;
    if (HEADER_BYTES + queue.offset === node.item.byteLength) {
      this.waitingBytes -= HEADER_BYTES;
      queue.waiting.remove(node);
      queue.offset = 0;
    }
    return part;
  }

  #sendMark(): void {
    const { clock, send, flush } = this.#options;
    const sentMs = clock.nowMs();
    const position = this.#sentBytes;
    this.#markedBytes = position;
    const bytesAhead = position - this.#acknowledgedBytes;
    const isLazy = this.waitingBytes === 0 && bytesAhead < Math.min(this.#windowBytes, RESTART_BYTES);
    this.#marks.push({ position, bytesAhead, sentMs, isLazy });
    const isSlow = sentMs - this.#waitingSinceMs >= SLOW_MS;
    send(linkFrame(LinkKind.mark, isLazy ? MarkType.lazy : isSlow ? MarkType.slow : MarkType.prompt));
    if (!isLazy) flush();
  }

  /** @param arrivedMs the time at which the mark has arrived, on the clock of the other side; NaN if it is unknown */
  #resizeWindow({ position, bytesAhead, sentMs }: Mark, arrivedMs: number): void {
    const nowMs = this.#options.clock.nowMs();
    const tripMs = Math.max(nowMs - sentMs, Number.EPSILON);
    this.#recentTripMs = Math.min(tripMs, this.#recentTripMs + (nowMs - this.#measuredMs) * TRIP_RISE);
    this.#measuredMs = nowMs;
    this.addRoundTrip(tripMs);
    const isUnderWay = this.waitingBytes > 0 || this.#awaitsAcknowledgement;
    if (isUnderWay) this.#noteProgress(nowMs - Math.min(this.#waitingSinceMs, sentMs) >= SLOW_MS);
    const isInTrain = arrivedMs <= this.#train.startMs + TRAIN_MS && !this.#options.isBatched();
    if (!isInTrain) this.#train = { startMs: arrivedMs, position };
    const trainBytes = Math.min(position - this.#train.position, (bytesAhead * MAX_GROWTH) / TRAIN_FACTOR);
    const growth = Math.min((this.#shortestTripMs + QUEUE_MS) / tripMs, MAX_GROWTH);
    // A mark with little data ahead of it says nothing against the window, unless it is late.
    const leastBytes = growth >= 1 ? this.#windowBytes : WINDOW_BYTES.min;
    const bytes = Math.max(bytesAhead * growth, trainBytes * TRAIN_FACTOR, leastBytes);
    this.#windowBytes = Math.min(bytes, WINDOW_BYTES.max);
  }
}
