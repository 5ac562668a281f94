/** The messages that wait to be sent to one page. */

import type { Socket } from "../../platform/runtime/environment.ts";
import { Outbox, TO_PAGE_CODEC, type ToPage } from "../protocol.ts";

/** With this much unsent, a page starts no requests, and its subscriptions and watches get a gap. */
const CONGESTED_BYTES = 4 * 1024 * 1024;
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

export class PageOutput {
  readonly #socket: Socket;
  readonly #rate: OutputRate;
  readonly #outbox = new Outbox(TO_PAGE_CODEC);
  /** The part of the outbox that counts toward other users, who share its values. */
  #sharedBytes = 0;
  #uncountedMs = 0;
  /** True if the user was above the rate after the most recent write. */
  #isPaused = false;

  constructor(socket: Socket, rate: OutputRate) {
    this.#socket = socket;
    this.#rate = rate;
  }

  get isEmpty(): boolean {
    return this.#outbox.byteLength === 0;
  }

  get isCongested(): boolean {
    return this.#outbox.bufferedBytes > CONGESTED_BYTES;
  }

  /** True when so little waits that subscriptions and watches can open again. */
  get canCatchUp(): boolean {
    return this.#outbox.bufferedBytes <= CONGESTED_BYTES / 4;
  }

  /** The estimated memory, without the buffer of the socket. */
  get bufferedBytes(): number {
    return this.#outbox.bufferedBytes - this.#sharedBytes;
  }

  /** @param userCount the number of users that share the memory of the message's value */
  add(message: ToPage, userCount: number): void {
    this.#outbox.add(message);
    this.#uncountedMs += MESSAGE_MS;
    if ("value" in message) this.#sharedBytes += Math.floor(message.value.length * (1 - 1 / userCount));
  }

  /**
   * Writes what the socket and the rate allow. Returns whether it has written anything. The first write of a connection
   * never waits, so no request starts without the page getting `accepted` before any close.
   */
  flush(): boolean {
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
  }

  get #canWrite(): boolean {
    return !this.#isPaused && !this.isEmpty && this.#socket.bufferedBytes < MAX_SOCKET_BYTES;
  }
}
