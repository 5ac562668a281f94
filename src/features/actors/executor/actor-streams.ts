/**
 * The streams of one awake actor. Like the result of a call, each item is sent only after the changes before it are
 * saved.
 */

import { ConclaveError } from "../../../platform/errors.ts";
import type { ActorResponse } from "../messages.ts";
import { STREAM } from "../stream-messages.ts";
import type { ActorStore } from "./actor-store.ts";
import type { CallContext } from "./call-context.ts";
import type { AcceptedCalls } from "./call-sequencer.ts";
import type { MethodRun } from "./method-run.ts";
import type { Stream, Streams } from "./streams.ts";

export interface ActorStreamsOptions {
  readonly streams: Streams;
  readonly store: ActorStore;
  isLost(): boolean;
  /** Called when the caller of a stream has received all items, or is gone. */
  onClose(): void;
}

/** A method that has returned an async iterable. */
interface StreamingMethod {
  readonly from: MethodRun;
  readonly context: CallContext;
  /** Sends the response to the method's call. */
  resolve(response: ActorResponse): void;
}

export class ActorStreams {
  readonly #options: ActorStreamsOptions;
  /** The streams whose callers still read, even if their methods have ended. */
  readonly open = new Set<Stream>();
  /** The time at which this process began to close; null before that. */
  #closingSince: number | null = null;

  constructor(options: ActorStreamsOptions) {
    this.#options = options;
  }

  /** Limits the remaining time of all streams, because a closing process can't wait for an endless stream. */
  limit(nowMs: number): void {
    this.#closingSince ??= nowMs;
    for (const stream of this.open) stream.limit(this.#closingSince);
  }

  /** Runs a streaming method that can change the state. The other calls of the actor wait until it ends. */
  produce(items: AsyncIterable<unknown>, method: StreamingMethod, accepted: AcceptedCalls | undefined): Promise<void> {
    const { store } = this.#options;
    const { from, context, resolve } = method;
    const stream = this.#open(from, true);
    store.respond({ call: from.call, response: STREAM, broadcasts: [], resolve }, accepted);
    return stream.produce(items, (result) => {
      this.#checkOwner();
      const effects = context.takeEffects();
      from.call.usage?.addBytes(store.byteLength);
      const isSaved = store.commit({ result: new Uint8Array(), state: context.state, effects }, false, from.call);
      const response = { type: "done", result, isSaved } as const;
      store.respond({ call: null, response, broadcasts: effects.broadcasts, resolve: stream.add }, accepted);
      return store.isFull ? store.saving : null;
    });
  }

  /** Runs a streaming method that interleaves, and so can't change the state. */
  produceBeside(items: AsyncIterable<unknown>, { from, context, resolve }: StreamingMethod): Promise<void> {
    const stream = this.#open(from, false);
    resolve(STREAM);
    return stream.produce(items, (result) => {
      this.#checkOwner();
      this.#options.store.broadcast(context.takeEffects().broadcasts);
      stream.add({ type: "done", result, isSaved: false });
      return null;
    });
  }

  #open(from: MethodRun, isExclusive: boolean): Stream {
    const stream = this.#options.streams.open(from, isExclusive, () => {
      this.open.delete(stream);
      this.#options.onClose();
    });
    from.stream = stream;
    from.startStreaming();
    this.open.add(stream);
    if (this.#closingSince !== null) stream.limit(this.#closingSince);
    return stream;
  }

  #checkOwner(): void {
    if (this.#options.isLost()) throw new ConclaveError("LOST", "Another process can run the actor now.");
  }
}
