/** The first argument of a method. Collects its effects, which happen only if the method returns. */

import * as v from "valibot";
import { checkOptions } from "../../../base/api/options.ts";
import { requireDelay, type TimeObject, WHEN, type When } from "../../../base/api/when.ts";
import { isSameBytes, utf8Length } from "../../../base/codec/bytes.ts";
import { encodeDecodable } from "../../../base/codec/value-codec.ts";
import type { Clock } from "../../../base/environment.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../../base/errors.ts";
import { MAX_RESPONSE_BYTES, MAX_TIME_MS } from "../../../base/limits.ts";
import { warn } from "../../../base/warning.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import { validateArgs } from "../../../machine/typed/validate-args.ts";
import { attemptMsOf } from "../../../security/token-rates.ts";
import {
  type ActorClient,
  type ActorContext,
  type AnyActor,
  type BroadcastOptions,
  nameOfActor,
  type OneWayClient,
  typeOf,
} from "../definition.ts";
import { MAX_TIMERS, SENT_CALL } from "../machine/arguments.ts";
import { type ActorTimer, type SentCall, splitName } from "../machine/state.ts";
import { type ActorCall, type Broadcast, chargedUserOf, InvalidCall } from "../messages.ts";
import type { Rows } from "../rows.ts";
import { CallRows, type RowChanges } from "./call-rows.ts";
import { encodeWithinLimit } from "./encode.ts";
import type { MethodRun } from "./method-run.ts";
import type { RowSet } from "./row-set.ts";
import { encodeState } from "./saved-state.ts";

export interface CallContextOptions {
  readonly id: string;
  readonly caller: string | null;
  readonly token: number;
  readonly clock: Pick<Clock, "timeMs">;
  readonly state: object;
  /** See the constructor of `CallRows`. */
  readonly getRows: () => RowSet;
  /** The actor's scheduled calls. Null if the method interleaves, and so can't change the actor. */
  readonly timers: readonly ActorTimer[] | null;
  readonly methods: Readonly<Record<string, unknown>>;
  readonly run: Pick<MethodRun, "call" | "signal" | "isAborted">;
  getUsers(): string[];
  createId(): string;
  getActor<A extends AnyActor>(definition: A, id: string, options: CallOptions): ActorClient<A>;
}

export interface CallEffects {
  readonly timers: readonly ActorTimer[];
  /** Whether the method has scheduled or cancelled a call. */
  readonly hasTimers: boolean;
  /** Null if the method has changed no rows. */
  readonly rowChanges: RowChanges | null;
  readonly isDestroyed: boolean;
  readonly broadcasts: readonly Broadcast[];
  readonly sent: readonly SentCall[];
  /** The size of `sent` in a save. */
  readonly sentBytes: number;
}

type Receiver = Pick<AnyActor, "name" | "args">;

/** The largest encoded arguments of a scheduled or one-way call. */
const MAX_ARGS_BYTES = 32 * 1024;
/**
 * The maximum total size of the one-way calls that one run of a method sends. They have to fit into its save, beside
 * the state.
 */
const MAX_SENT_BYTES = 256 * 1024;
/** An upper bound for the bytes that a one-way call adds to a save, apart from its names and arguments. */
const SENT_OVERHEAD_BYTES = 32;
/** The largest encoded message to subscribers. */
const MAX_MESSAGE_BYTES = 1_000_000;

/**
 * The context of one call. Its functions are arrow functions, so that methods can destructure it, as in
 * `{ broadcast }`.
 */
export class CallContext implements ActorContext<object> {
  readonly id: string;
  readonly caller: string | null;
  readonly fencingToken: number;
  readonly now: number;
  state: object;
  readonly #options: CallContextOptions;
  readonly #broadcasts: Broadcast[] = [];
  /** The bytes that this call may still broadcast. */
  #bytesLeft = MAX_RESPONSE_BYTES;
  readonly #sent: SentCall[] = [];
  #sentBytes = 0;
  #timers: readonly ActorTimer[];
  #hasTimers = false;
  /** Null until the method uses its rows. */
  #rows: CallRows | null = null;
  /** The encoded state at the time of `destroy`. Null unless the method has called it. */
  #destroyedState: Uint8Array | null = null;
  #hasEnded = false;

  constructor(options: CallContextOptions) {
    this.#options = options;
    this.id = options.id;
    this.caller = options.caller;
    this.fencingToken = options.token;
    this.now = options.clock.timeMs();
    this.state = options.state;
    this.#timers = options.timers ?? [];
  }

  get signal(): AbortSignal {
    return this.#options.run.signal;
  }

  get users(): string[] {
    return this.#options.getUsers();
  }

  get rows(): Rows {
    const { getRows, run, timers } = this.#options;
    this.#rows ??= new CallRows(getRows, run.call.usage, (isDeletion) => {
      if (!this.#checkRunning()) return;
      if (timers === null) throw readOnlyError(run.call, "change rows");
      if (this.#destroyedState !== null && !isDeletion) throw destroyedError("set a row");
    });
    return this.#rows.forMethod;
  }

  /**
   * Returns the effects of a method that has returned. For a stream, these are the effects since its last item.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the method has changed the state after `destroy`
   */
  takeFinalEffects(): CallEffects {
    const effects = this.takeEffects();
    if (this.#destroyedState === null) return effects;
    if (!isSameBytes(this.#destroyedState, this.#encodeState())) throw destroyedError("change the state");
    return { ...effects, timers: [], rowChanges: null, isDestroyed: true };
  }

  /** Returns no bytes for a state that can't be saved, because `destroy` has to work for such a state too. */
  #encodeState(): Uint8Array {
    try {
      return encodeState(this.#options.run.call.name, this.state);
    } catch {
      return new Uint8Array(0);
    }
  }

  /**
   * Returns and clears the effects since the previous item of a stream. `destroy` takes effect only when the stream
   * ends.
   */
  takeEffects(): CallEffects {
    const hasTimers = this.#hasTimers;
    const sentBytes = this.#sentBytes;
    this.#hasTimers = false;
    this.#sentBytes = 0;
    this.#bytesLeft = MAX_RESPONSE_BYTES;
    const broadcasts = this.#broadcasts.splice(0);
    const sent = this.#sent.splice(0);
    const rowChanges = this.#rows?.takeChanges() ?? null;
    return { timers: this.#timers, hasTimers, rowChanges, isDestroyed: false, broadcasts, sent, sentBytes };
  }

  readonly broadcast = (message: unknown, options?: BroadcastOptions): void => {
    if (!this.#checkRunning()) return;
    const { call } = this.#options.run;
    if (call.isViewer) throw readOnlyError(call, "broadcast");
    // The option is required, so that a private message whose `to` is undefined by mistake does not reach all users.
    if (options !== undefined) checkOptions<BroadcastOptions>("broadcast", options, { to: "string or string[]" });
    const to = options && [options.to].flat();
    if (to?.some((user) => !user.isWellFormed())) throw invalidArgument("A subject must not contain a lone surrogate.");
    const maxBytes = Math.min(MAX_MESSAGE_BYTES, this.#bytesLeft);
    const toBytes = to ? encodeWithinLimit("list of users", to, maxBytes).byteLength : 0;
    const bytes = encodeWithinLimit("broadcast", message, maxBytes - toBytes, { encode: encodeDecodable });
    this.#bytesLeft -= toBytes + bytes.byteLength;
    this.#broadcasts.push(to ? [bytes, to] : [bytes]);
  };

  readonly schedule = (when: When | TimeObject, method: string, ...args: readonly unknown[]): string => {
    if (!this.#checkRunning()) return "";
    if (this.#options.timers === null) throw readOnlyError(this.#options.run.call, "schedule calls");
    if (this.#destroyedState !== null) throw destroyedError("schedule a call");
    const nowMs = this.#options.clock.timeMs();
    const [{ delayMs, ...kind }] = requireDelay("schedule", when, WHEN, nowMs);
    const atMs = Math.min(nowMs + delayMs, MAX_TIME_MS);
    if (!Object.hasOwn(this.#options.methods, method))
      throw invalidArgument(`There is no method "${method}" to schedule.`);
    if (this.#timers.length >= MAX_TIMERS) {
      const remedy = "Cancel some, or schedule only the next call and let that call schedule its successor.";
      throw new ConclaveError("BUSY", `An actor can have at most ${MAX_TIMERS} scheduled calls. ${remedy}`);
    }
    const id = this.#options.createId();
    const encoded = encodeWithinLimit("arguments of a scheduled call", args, MAX_ARGS_BYTES);
    const causedBy = this.#findChargedUser(this.#options.run.call.name);
    const timer = {
      id,
      atMs,
      method,
      args: encoded,
      failures: 0,
      ...kind,
      ...(causedBy !== undefined && { causedBy }),
    };
    this.#timers = [...this.#timers, timer];
    this.#hasTimers = true;
    return id;
  };

  readonly cancel = (id: string): boolean => {
    if (!this.#checkRunning()) return false;
    if (this.#options.timers === null) throw readOnlyError(this.#options.run.call, "cancel calls");
    const left = this.#timers.filter((timer) => timer.id !== id);
    const existed = left.length < this.#timers.length;
    this.#timers = left;
    this.#hasTimers ||= existed;
    return existed;
  };

  readonly destroy = (): void => {
    if (!this.#checkRunning()) return;
    if (this.#options.timers === null) throw readOnlyError(this.#options.run.call, "destroy the actor");
    this.#destroyedState = this.#encodeState();
  };

  readonly actor = <A extends AnyActor>(definition: A, id: string, options: CallOptions = {}): ActorClient<A> => {
    checkOptions("actor", options, CALL_OPTIONS);
    // A user can reuse the id of an overtaken call for any method, and would get the results of its earlier inner calls.
    const { isOvertaken, user } = this.#options.run.call;
    if (isOvertaken && user !== null) throw overtakenError();
    return this.#options.getActor(definition, id, options);
  };

  readonly send = <A extends AnyActor>(definition: A, id: string): OneWayClient<A["methods"]> => {
    const name = nameOfActor(typeOf(definition), id);
    const client: Record<string, unknown> = {};
    for (const method of Object.keys(definition.methods)) {
      client[method] = (...args: readonly unknown[]) => this.#send(definition, name, method, args);
    }
    return client as OneWayClient<A["methods"]>;
  };

  #send(receiver: Receiver, name: string, method: string, args: readonly unknown[]): void {
    if (!this.#checkRunning()) return;
    if (this.#options.timers === null) throw readOnlyError(this.#options.run.call, "send calls");
    const encoded = encodeWithinLimit("arguments of a one-way call", args, MAX_ARGS_BYTES);
    const causedBy = this.#findChargedUser(name);
    const call: SentCall = causedBy === undefined ? [name, method, encoded] : [name, method, encoded, causedBy];
    if (!v.is(SENT_CALL, call)) throw invalidArgument(`"${name}" can't have a method "${method}".`);
    // Checked here, because the receiver can't report invalid arguments back to this method.
    validateArgs(receiver, method, args);
    const bytes =
      this.#sentBytes + SENT_OVERHEAD_BYTES + utf8Length(name + method + (causedBy ?? "")) + encoded.byteLength;
    checkSize("list of one-way calls of one method", bytes, MAX_SENT_BYTES);
    this.#sentBytes = bytes;
    this.#sent.push(call);
    this.#options.run.call.usage?.addTime(attemptMsOf(encoded));
  }

  /**
   * Returns the user toward whom a scheduled or one-way call to the actor `receiver` counts. If such a call has led to this
   * method, a further call of this actor to itself counts toward no user, because it might be one of endlessly many, as the
   * ticks of a game are.
   */
  #findChargedUser(receiver: string): string | undefined {
    const { call } = this.#options.run;
    return call.timer !== null && receiver === call.name ? undefined : chargedUserOf(call);
  }

  /** From now on, the context has no effects. */
  end(): void {
    this.#hasEnded = true;
  }

  /**
   * Returns false if the method has ended or was aborted. It does not throw, because a late use comes from a callback,
   * where an error would crash the process.
   */
  #checkRunning(): boolean {
    if (this.#options.run.isAborted) return false;
    if (this.#hasEnded) warnOfLateUse(this.#options.run.call);
    return !this.#hasEnded;
  }
}

/** Returns the error for a call that interleaves, and tries to have an effect. */
export const readOnlyError = ({ name, method, isViewer }: ActorCall, action: string): ConclaveError =>
  isViewer
    ? new InvalidCall("FORBIDDEN", `${name}.${method} can't ${action}, because the caller's token allows only reading.`)
    : invalidArgument(`${name}.${method} can't ${action}, because it interleaves. Remove it from \`interleave\`.`);

/** Returns the error for a call that tries to have an effect, although it `isOvertaken`. */
export const overtakenError = (): ConclaveError =>
  new InvalidCall(
    "RESPONSE_TOO_LARGE",
    "The call has changed nothing. Its response was lost, and it can't run again after later calls. Make a new call.",
  );

const destroyedError = (action: string): ConclaveError =>
  invalidArgument(
    `A method can't ${action} after \`destroy()\`, which deletes the actor when the method returns. ` +
      "Call `destroy()` last. To start again with new data, use another call, for example with `send`.",
  );

function warnOfLateUse({ name, method }: MethodRun["call"]): void {
  const what = `${splitName(name)[0]}.${method} has used its context after it had returned, which has no effect`;
  warn("context-used-late", `${what}. Await the work in the method, or use \`schedule\` for later work.`);
}
