/**
 * The caller's side of the protocol for streams: it passes each item on once and in order. See `stream-messages.ts`, and
 * `streams.ts` for the side of the executor, which is the process that runs the actor.
 */

import { Alarm } from "../../../base/async/alarm.ts";
import { isRetryable } from "../../../base/async/retry.ts";
import type { Clock } from "../../../base/environment.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { toConclaveError } from "../../../client/errors.ts";
import { errorOfResponse, KEEP_ALIVE_MS } from "../messages.ts";
import type { StreamItems, StreamRequest } from "../stream-messages.ts";

export interface StreamSource {
  readonly clock: Clock;
  /** The id of the call. */
  readonly id: string;
  /** The actor, such as `agent/1`. */
  readonly name: string;
  /** The actor and the method, such as `agent/1.answer`. */
  readonly title: string;
  /** Whether the actor has moved away from the executor that produces the stream. */
  hasMoved(): boolean;
  send(request: StreamRequest): Promise<unknown> | undefined;
  /** Called when the receiver no longer needs messages. */
  onClose(): void;
}

export interface StreamSink {
  onItem(item: Uint8Array): void;
  /** Called once, after the final item. The executor keeps the stream until `close` is called. */
  onEnd(error: Error | null): void;
}

export type StreamPosition = Pick<StreamRequest, "round" | "received" | "consumed">;

export class StreamReceiver {
  readonly #source: StreamSource;
  readonly #sink: StreamSink;
  readonly #alarm: Alarm;
  readonly #position: { round: number; received: number; consumed: number };
  #phase: "open" | "ended" | "closed" = "open";

  constructor(source: StreamSource, sink: StreamSink, start: StreamPosition = { round: 0, received: 0, consumed: 0 }) {
    this.#source = source;
    this.#sink = sink;
    this.#position = { round: start.round, received: start.received, consumed: start.consumed };
    this.#alarm = new Alarm(source.clock, () => (source.hasMoved() ? this.end(this.#lostError()) : this.#probe()));
  }

  /** Asks for all items that have not arrived, because they are lost. */
  repeat(): void {
    this.#position.round++;
    this.#probe();
  }

  receive({ name, round, start, items, end }: StreamItems): void {
    const position = this.#position;
    if (this.#phase !== "open" || name !== this.#source.name) return;
    // A gap in an earlier round needs no new request, because the missing items are already being resent.
    if (start > position.received && round === position.round) this.repeat();
    if (start > position.received || start + items.length < position.received) return;
    for (const item of items.slice(position.received - start)) {
      position.received++;
      this.#sink.onItem(item);
    }
    if (end?.type === "done") this.end(null);
    else if (end !== null) this.end(end.type === "failed" ? errorOfResponse(end.error) : this.#lostError());
  }

  /** Records how many items are read. @param isUrgent false if the next probe can report that */
  setConsumed(consumed: number, isUrgent: boolean): void {
    if (consumed <= this.#position.consumed || consumed > this.#position.received) return;
    this.#position.consumed = consumed;
    if (isUrgent && this.#phase === "open") this.#send("continue");
  }

  end(error: Error | null): void {
    if (this.#phase !== "open") return;
    this.#phase = "ended";
    this.#alarm.cancel();
    this.#sink.onEnd(error);
  }

  /** Ends the stream at its executor. */
  close(): void {
    if (this.#phase !== "closed") this.#send("close");
    this.detach();
  }

  /** Stops receiving, and leaves the stream open, so that another process can continue it. */
  detach(): void {
    if (this.#phase === "closed") return;
    this.#phase = "closed";
    this.#alarm.cancel();
    this.#source.onClose();
  }

  /** Also tells the executor that this caller is alive. */
  #probe(): void {
    if (this.#phase !== "open") return;
    this.#alarm.setFor(this.#source.clock.nowMs() + KEEP_ALIVE_MS);
    this.#send("probe");
  }

  #send(action: StreamRequest["action"]): void {
    this.#source.send({ stream: this.#source.id, action, ...this.#position })?.catch((error) => {
      if (!isRetryable(error)) this.end(toConclaveError(error));
    });
  }

  #lostError(): ConclaveError {
    const what = `The stream of ${this.#source.title} has ended after ${this.#position.received} items`;
    const why = "its process has stopped, or has lost the actor or this caller";
    return new ConclaveError("LOST", `${what}, because ${why}. Call the method again to continue.`);
  }
}
