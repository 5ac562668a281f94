/**
 * Flow control for calls and bulk data, so that Raft messages never wait behind them for long. A message can't overtake
 * the data that the operating system has buffered, which is several MiB if the receiver is slow. To keep that buffer
 * small, the receiver acknowledges the bytes that it gets, and the sender stays at most one window ahead of the
 * acknowledgements.
 */

import { TrafficClass } from "./frame.ts";

/**
 * The window: sending pauses while this many bytes are unacknowledged. The windows match the unanswered commands of a
 * client and one part of a snapshot, so neither has to wait for acknowledgements if the receiver keeps up.
 */
const WINDOW_BYTES = { [TrafficClass.call]: 4 * 1024 * 1024, [TrafficClass.bulk]: 512 * 1024 } as const;

/** One traffic class of a link: the frames that wait to be sent, and the count of what was received. */
export class FlowControl {
  readonly #send: (frame: Uint8Array) => void;
  #windowBytes: number;
  #waiting: Uint8Array[] = [];
  #waitingBytes = 0;
  #unacknowledgedBytes = 0;
  #receivedBytes = 0;

  constructor(traffic: keyof typeof WINDOW_BYTES, send: (frame: Uint8Array) => void) {
    this.#windowBytes = WINDOW_BYTES[traffic];
    this.#send = send;
  }

  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  /** Sends a frame, or keeps it until the window has room. */
  push(frame: Uint8Array): void {
    if (this.#waiting.length === 0 && !this.#isWindowFull) {
      this.#sendNow(frame);
      return;
    }
    this.#waiting.push(frame);
    this.#waitingBytes += frame.byteLength;
  }

  /** Handles an acknowledgement of this many bytes, and sends the frames that now fit into the window. */
  acknowledge(bytes: number): void {
    this.#unacknowledgedBytes = Math.max(0, this.#unacknowledgedBytes - bytes);
    this.#sendWaiting();
  }

  /** Sends everything that waits, because the link is about to close. */
  drain(): void {
    this.#windowBytes = Number.POSITIVE_INFINITY;
    this.#sendWaiting();
  }

  /**
   * Counts received bytes. Returns how many of them to acknowledge now; 0 if it is too early for an acknowledgement.
   */
  receive(bytes: number): number {
    this.#receivedBytes += bytes;
    if (this.#receivedBytes < this.#windowBytes / 4) return 0;
    const received = this.#receivedBytes;
    this.#receivedBytes = 0;
    return received;
  }

  get #isWindowFull(): boolean {
    return this.#unacknowledgedBytes >= this.#windowBytes;
  }

  #sendNow(frame: Uint8Array): void {
    this.#unacknowledgedBytes += frame.byteLength;
    this.#send(frame);
  }

  #sendWaiting(): void {
    let sent = 0;
    for (let frame = this.#waiting[0]; frame !== undefined && !this.#isWindowFull; frame = this.#waiting[sent]) {
      this.#waitingBytes -= frame.byteLength;
      this.#sendNow(frame);
      sent++;
    }
    if (sent > 0) this.#waiting.splice(0, sent);
  }
}
