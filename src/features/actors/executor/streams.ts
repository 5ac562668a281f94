/**
 * The streams that the actors of this process produce. See `stream-messages.ts`, and `stream-reader.ts` for the
 * caller's side.
 */

import { Alarm } from "../../../base/async/alarm.ts";
import { sleep } from "../../../base/async/wait.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { Clock } from "../../../base/environment.ts";
import { ConclaveError, hasCode } from "../../../base/errors.ts";
import { TOKEN_LIMITS, TokenLimit } from "../../../security/token-limits.ts";
import type { Turns } from "../../shared/turns.ts";
import {
  type ActorCall,
  type ActorResponse,
  chargedUserOf,
  failed,
  InvalidCall,
  idOf,
  KEEP_ALIVE_MS,
  MOVED,
} from "../messages.ts";
import {
  REPORTED_SHARE,
  STREAM,
  type StreamItems,
  type StreamRequest,
  WINDOW_BYTES,
  WINDOW_ITEMS,
} from "../stream-messages.ts";
import type { ActorStore } from "./actor-store.ts";
import type { CallContext } from "./call-context.ts";
import type { AcceptedCalls } from "./call-sequencer.ts";
import { encodeWithinLimit } from "./encode.ts";
import type { MethodRun } from "./method-run.ts";
import { withoutInternals } from "./remote-calls.ts";
import type { Revocations } from "./revocations.ts";

/** Sends items to the caller. */
export type SendItems = (message: StreamItems) => Promise<unknown> | undefined;

export interface StreamsOptions {
  readonly clock: Clock;
  readonly turns: Turns;
  readonly revocations: Revocations;
}

/** Returns whether other callers wait for a stream to end. Null if its method interleaves, so that no call waits for it. */
type HoldsUpOthers = (() => boolean) | null;

type SaveItem = (item: Uint8Array) => Promise<void> | null;

/** The maximum number of streams in one process. */
const MAX_STREAMS = 10_000;
/** The largest encoded item. It has to fit into one message together with up to `WINDOW_BYTES` of other items. */
const MAX_ITEM_BYTES = 512 * 1024;
/** A stream ends if its caller sends nothing for this time. */
const SILENT_MS = 10 * KEEP_ALIVE_MS;
/** A stream that is slowed down notices within this time that another caller waits for its actor. */
const WAITING_CHECK_MS = 50;
/** A process that closes waits this long for a stream that interleaves. It changes nothing, and is often endless. */
const MAX_CLOSING_READ_MS = 1_000;

export class Streams {
  readonly #options: StreamsOptions;
  /** The open streams, by the id of their call. */
  readonly #open = new SeededMap<Stream>();
  readonly #ofUsers = new TokenLimit(TOKEN_LIMITS.streams);
  readonly #memory = new TokenLimit(TOKEN_LIMITS.streamBytes);

  constructor(options: StreamsOptions) {
    this.#options = options;
  }

  has(call: ActorCall): boolean {
    return this.#open.size > 0 && this.#open.has(idOf(call));
  }

  /** @param onClose called when the caller has received all items, or is gone. @throws ConclaveError `BUSY` */
  open(run: MethodRun, holdsUpOthers: HoldsUpOthers, onClose: () => void): Stream {
    const { user, args, usage } = run.call;
    const bytes = args.byteLength + (usage?.memoryBytes ?? 0);
    if (this.#open.size >= MAX_STREAMS || !this.#ofUsers.hasCapacity(user) || !this.#memory.hasCapacity(user)) {
      const problem = "The streams of this user, or of all callers, are too many or take too much memory";
      throw new InvalidCall("BUSY", `${problem}. End some, or retry later.`);
    }
    const count = (change: 1 | -1): void => {
      this.#ofUsers.add(user, change);
      this.#memory.add(user, change * bytes);
    };
    const id = idOf(run.call);
    const stream = new Stream(this.#options, this.#memory, run, holdsUpOthers, () => {
      if (this.#open.get(id) === stream) this.#open.delete(id);
      // The stream counts toward its user's limit until its method has ended, because the method might continue without
      // its reader.
      void stream.produced.then(() => count(-1));
      onClose();
    });
    this.#open.set(id, stream);
    count(1);
    return stream;
  }

  read(name: string, request: StreamRequest, send: SendItems): void {
    const stream = this.#open.get(request.stream);
    const isAllowed = stream?.run.call.name === name && (stream.run.call.isViewer || !request.isViewer);
    if (isAllowed && stream.read(request, send)) return;
    if (request.action === "close") return;
    // Tells the caller that the stream is lost. The caller ignores this message if it has received more items by now.
    send({ stream: request.stream, name, round: request.round, start: request.received, items: [], end: MOVED })?.catch(
      () => {},
    );
  }

  /** Notes that a caller still waits for the response to its call, after which it will read the stream. */
  keepAlive(id: string): void {
    this.#open.get(id)?.keepAlive();
  }

  stop(): void {
    for (const stream of [...this.#open.values()]) stream.leave();
  }
}

export class Stream {
  readonly run: MethodRun;
  readonly #clock: Clock;
  readonly #turns: Turns;
  readonly #revocations: Revocations;
  /** The memory of the streams of all users. */
  readonly #memory: TokenLimit;
  readonly #holdsUpOthers: HoldsUpOthers;
  readonly #onClose: () => void;
  readonly #alarm: Alarm;
  /** Null until the caller's first `StreamRequest`. */
  #reader: { readonly id: string; readonly send: SendItems } | null = null;
  /** The items that can be sent, from `#consumed` on. */
  readonly #items: Uint8Array[] = [];
  /** The sizes of the items from `#consumed` on, including the items that still wait for a save. */
  readonly #sizes: number[] = [];
  #bytes = 0;
  #consumed = 0;
  #received = 0;
  #sent = 0;
  #round = 0;
  #end: ActorResponse | null = null;
  #willSend = false;
  #onRead: (() => void) | null = null;
  #heardAtMs: number;
  /** The time at which the stream fails, because its method has waited too long for the caller to read. */
  #stallsAtMs = Number.POSITIVE_INFINITY;
  /** The time at which this process, which is closing, stops waiting for the stream. */
  #closesAtMs = Number.POSITIVE_INFINITY;
  /** Whether the stream has ended for the caller, which then gets no further items. */
  hasLeft = false;
  /** Resolves when the method has ended. */
  produced = Promise.resolve();

  constructor(
    { clock, turns, revocations }: StreamsOptions,
    memory: TokenLimit,
    run: MethodRun,
    holdsUpOthers: HoldsUpOthers,
    onClose: () => void,
  ) {
    this.#clock = clock;
    this.#turns = turns;
    this.#revocations = revocations;
    this.#memory = memory;
    this.run = run;
    this.#holdsUpOthers = holdsUpOthers;
    this.#onClose = onClose;
    this.#heardAtMs = clock.nowMs();
    this.#alarm = new Alarm(clock, () => this.#checkTime());
    this.#checkTime();
  }

  /**
   * Runs the method to its end.
   *
   * @param save saves the method's changes before an item, and then passes the item to `add`. If it returns a promise,
   * the method waits for that
   */
  produce(items: AsyncIterable<unknown>, save: SaveItem): Promise<void> {
    const result = this.#produce(items, save);
    this.produced = result.catch(() => {});
    return result;
  }

  async #produce(items: AsyncIterable<unknown>, save: SaveItem): Promise<void> {
    const { run } = this;
    const iterator = items[Symbol.asyncIterator]();
    try {
      for (;;) {
        while (this.#isFull) await this.#waitForReader();
        if (this.hasLeft) await run.waitFor(sleep(this.#clock, 1));
        const waitMs = run.call.usage?.waitMs ?? 0;
        if (waitMs > 0) await this.#waitForRate(waitMs);
        if (!this.hasLeft) run.suspendDeadline();
        for (let delay = this.#waitToContinue(); delay !== null; delay = this.#waitToContinue())
          await run.waitFor(delay);
        if (!this.#revocations.check(run.call))
          run.abort(new ConclaveError("SECRET_EXPIRED", "The secret of the caller is revoked."));
        run.throwIfAborted();
        if (!this.hasLeft) run.restartDeadline();
        const next = iterator.next();
        const { done, value } = (await run.waitFor(next)) as IteratorResult<unknown>;
        run.throwIfAborted();
        if (done === true) return;
        const item = encodeWithinLimit("item of a stream", value, MAX_ITEM_BYTES);
        if (!this.hasLeft) {
          this.#sizes.push(item.byteLength);
          this.#addBytes(item.byteLength);
        }
        const saving = save(item);
        if (saving !== null) await run.waitFor(saving);
      }
    } catch (error) {
      // Aborts the method, and lets it run its `finally` block: at once, or when it reaches its next `yield`.
      run.abandon();
      void (async () => iterator.return?.())().catch(() => {});
      throw error;
    }
  }

  /** Slows a user down, but not while other callers wait for the stream to end. */
  async #waitForRate(waitMs: number): Promise<void> {
    const stepMs = this.#holdsUpOthers === null ? waitMs : WAITING_CHECK_MS;
    for (let leftMs = waitMs; leftMs > 0 && this.#holdsUpOthers?.() !== true; leftMs -= stepMs)
      await this.run.waitFor(sleep(this.#clock, Math.min(leftMs, stepMs)));
  }

  /**
   * Returns null if the method can continue now. Otherwise returns a promise, after which this function has to be
   * called again.
   */
  #waitToContinue(): Promise<void> | null {
    return this.#revocations.wait(this.run.call) ?? this.#turns.wait("item");
  }

  /** Queues an item for the caller. It is called in order, after the changes before the item are saved. */
  readonly add = (response: ActorResponse): void => {
    if (this.#end !== null || this.hasLeft) return;
    if (response.type === "done") this.#items.push(response.result);
    else this.end(response);
    this.#sendSoon();
  };

  /** Queues the end of the stream, with the method's result or error. */
  readonly end = (response: ActorResponse): void => {
    const { call } = this.run;
    this.#end ??= call.user === null ? response : withoutInternals(response, call);
    this.#sendSoon();
  };

  /**
   * Handles a request of the caller. Returns false if the caller closes the stream, or asks for items that are already
   * deleted.
   */
  read({ stream: id, action, round, received, consumed }: StreamRequest, send: SendItems): boolean {
    if (round < this.#round) return true; // Another gateway has continued the stream.
    if (action === "close") this.leave();
    if (action === "close" || received < this.#consumed) return false;
    this.#reader = { id, send };
    this.keepAlive();
    this.#received = Math.min(received, this.#consumed + this.#items.length);
    const freed = this.#sizes.splice(0, Math.max(0, Math.min(consumed, this.#received) - this.#consumed));
    this.#items.splice(0, freed.length);
    this.#consumed += freed.length;
    for (const bytes of freed) this.#addBytes(-bytes);
    const canRepeat = round > this.#round && (this.run.call.usage?.waitMs ?? 0) <= 0;
    if (canRepeat) this.#round = round;
    this.#sent = canRepeat ? this.#received : Math.max(this.#sent, this.#received);
    if (canRepeat || action === "probe") this.#sendSoon();
    if (freed.length > 0 || !this.#isFull) this.#onRead?.();
    return true;
  }

  keepAlive(): void {
    this.#heardAtMs = this.#clock.nowMs();
  }

  /** Limits the remaining time of the stream, because the process closes. It gets at most as long as one item may take. */
  limit(closingSince: number): void {
    const { limitMs } = this.run;
    this.#closesAtMs = closingSince + (this.#holdsUpOthers === null ? Math.min(limitMs, MAX_CLOSING_READ_MS) : limitMs);
    this.#alarm.setFor(this.#closesAtMs);
  }

  /**
   * Ends the stream for its caller. If `MethodRun.cancel` refuses to abort the method, the method continues until its
   * deadline.
   */
  leave(): void {
    if (this.hasLeft) return;
    this.hasLeft = true;
    this.#addBytes(-this.#bytes);
    this.#alarm.cancel();
    this.run.cancel();
    this.run.restartDeadline();
    this.#onRead?.();
    this.#onClose();
  }

  #addBytes(bytes: number): void {
    this.#bytes += bytes;
    this.#memory.add(this.run.call.user, bytes);
  }

  get #isFull(): boolean {
    if (this.hasLeft) return false;
    // A user above the limit gets the smallest window for which the caller still reports its progress.
    const share = this.#memory.hasCapacity(this.run.call.user) ? 1 : REPORTED_SHARE;
    return this.#reader === null || this.#sizes.length >= share * WINDOW_ITEMS || this.#bytes >= share * WINDOW_BYTES;
  }

  async #waitForReader(): Promise<void> {
    this.run.suspendDeadline();
    if (this.#holdsUpOthers !== null) this.#stallsAtMs = this.#clock.nowMs() + this.run.limitMs;
    this.#alarm.setFor(this.#stallsAtMs);
    try {
      await this.run.waitFor(new Promise<void>((resolve) => (this.#onRead = resolve)));
    } finally {
      this.#stallsAtMs = Number.POSITIVE_INFINITY;
      this.#onRead = null;
    }
  }

  #checkTime(): void {
    const nowMs = this.#clock.nowMs();
    const { name, method } = this.run.call;
    if (nowMs >= this.#closesAtMs) {
      this.run.abort(new ConclaveError("LOST", `The process that runs "${name}" closes.`));
      this.#fail(MOVED);
    } else if (nowMs >= this.#stallsAtMs) {
      const why = `its caller has not read for ${Math.round(this.run.limitMs)} ms, while other calls have to wait`;
      const remedy = "Read faster, let the method interleave, or raise `maxRunMs` of its type";
      this.#fail(failed(new InvalidCall("TIMEOUT", `${name}.${method} was aborted, because ${why}. ${remedy}.`)));
    } else if (nowMs >= this.#heardAtMs + SILENT_MS) this.leave();
    else this.#alarm.setFor(Math.min(this.#heardAtMs + SILENT_MS, this.#stallsAtMs, this.#closesAtMs));
  }

  /**
   * Ends the stream with an error. If that message is lost, the caller learns at its next request that the stream is
   * gone.
   */
  #fail(end: ActorResponse, items = this.#items.slice(this.#received - this.#consumed)): void {
    const { name } = this.run.call;
    this.#reader
      ?.send({ stream: this.#reader.id, name, round: this.#round, start: this.#received, items, end })
      ?.catch(() => {});
    this.leave();
  }

  #sendSoon(): void {
    if (this.#willSend) return;
    this.#willSend = true;
    this.#clock.defer(() => this.#send());
  }

  #send(): void {
    this.#willSend = false;
    const start = this.#sent;
    const items = this.#items.slice(start - this.#consumed);
    const isConfirmed = this.#received === this.#consumed + this.#items.length;
    // While items are unconfirmed, even a message without items is sent, because its `start` shows their loss.
    if (this.#reader === null || this.hasLeft || (isConfirmed && this.#end === null)) return;
    this.#sent += items.length;
    for (const { byteLength } of items) this.run.call.usage?.addBytes(byteLength);
    const { name } = this.run.call;
    const message = { stream: this.#reader.id, name, round: this.#round, start, items, end: this.#end };
    this.#reader.send(message)?.catch((error) => {
      if (hasCode(error, "TOO_LARGE")) this.#fail(failed(new InvalidCall(error.code, error.message)), []);
    });
  }
}

export interface ActorStreamsOptions {
  readonly streams: Streams;
  readonly store: ActorStore;
  readonly owner: StreamsOwner;
}

/** The parts of `AwakeActor` that its streams need. */
export interface StreamsOwner {
  isLost(): boolean;
  /** Whether a call or a hook waits for the actor, and does not count toward this user. */
  hasOtherCallers(user: string | undefined): boolean;
  /** Called when a method that interleaves has ended, and when the caller of a stream has all items or is gone. */
  onInterleavedEnd(): void;
}

/** A method that has returned an async iterable. */
interface StreamingMethod {
  readonly from: MethodRun;
  readonly context: CallContext;
  /** Sends the response to the method's call. */
  resolve(response: ActorResponse): void;
}

/**
 * The streams of one awake actor. Like the result of a call, each item is sent only after the changes before it are
 * saved.
 */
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
    const { store, owner } = this.#options;
    const { from, context, resolve } = method;
    // The first item saves that the call has run. Otherwise its user could repeat it without the inner calls so far.
    let mustSave = from.call.user !== null && from.hasCalled;
    const stream = this.#open(from, () => owner.hasOtherCallers(chargedUserOf(from.call)));
    store.respond({ call: from.call, response: STREAM, broadcasts: [], resolve }, accepted);
    return stream.produce(items, (result) => {
      this.#checkOwner();
      const effects = context.takeEffects();
      from.call.usage?.addBytes(store.byteLength);
      const isSaved = store.commit({ result: new Uint8Array(), state: context.state, effects }, mustSave, from.call);
      mustSave = false;
      const response = { type: "done", result, isSaved } as const;
      store.respond({ call: null, response, broadcasts: effects.broadcasts, resolve: stream.add }, accepted);
      return store.isFull ? store.saving : null;
    });
  }

  /** Runs a streaming method that interleaves, and so can't change the state. */
  produceBeside(items: AsyncIterable<unknown>, { from, context, resolve }: StreamingMethod): Promise<void> {
    const stream = this.#open(from, null);
    resolve(STREAM);
    return stream.produce(items, (result) => {
      this.#checkOwner();
      this.#options.store.broadcast(context.takeEffects().broadcasts);
      stream.add({ type: "done", result, isSaved: false });
      return null;
    });
  }

  #open(from: MethodRun, holdsUpOthers: HoldsUpOthers): Stream {
    const stream = this.#options.streams.open(from, holdsUpOthers, () => {
      this.open.delete(stream);
      this.#options.owner.onInterleavedEnd();
    });
    from.stream = stream;
    from.startStreaming();
    this.open.add(stream);
    if (this.#closingSince !== null) stream.limit(this.#closingSince);
    return stream;
  }

  #checkOwner(): void {
    if (this.#options.owner.isLost()) throw new ConclaveError("LOST", "Another process can run the actor now.");
  }
}
