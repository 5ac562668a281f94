/**
 * Decides which attempts of calls an executor runs. An executor is a process that runs actors, and each sending of a
 * call is an attempt. The state machine already guarantees that a call is saved at most once. This class avoids running
 * the method of a repeated call again. It also ensures that a late attempt can't change the state after the caller was
 * told that its call has changed nothing.
 */

import { decodeValue, encodeValue } from "../../../base/codec/value-codec.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { ClientEnvironment, Clock, Timer } from "../../../base/environment.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { warn } from "../../../base/warning.ts";
import type { ClientOf } from "../../../client/machine-client.ts";
import { CAUSED_TOO_MUCH } from "../machine/caused-memory.ts";
import type { actors } from "../machine/machine.ts";
import { type CallStatus, GENERATION_MS, isCausedByUser } from "../machine/saved-calls.ts";
import { type ActorCall, type ActorResponse, attemptOf, failed, idOf, MAX_KEEP_ALIVE_MS, MOVED } from "../messages.ts";
import { givenUpError } from "./method-run.ts";

export interface AttemptsOptions {
  readonly environment: Pick<ClientEnvironment, "clock" | "warn">;
  machine(): ClientOf<typeof actors>;
  /** Runs the method. Never rejects. */
  run(call: ActorCall): Promise<ActorResponse>;
  /** Ends a call that waits or runs. */
  cancel(call: ActorCall): void;
}

/** A call that waits or runs. */
interface OpenAttempt {
  /** The attempt that has arrived most recently. Earlier attempts get the response `MOVED`. */
  call: ActorCall;
  resolve(response: ActorResponse): void;
  /** Resolves when the call has been passed to its actor. Null after that. */
  starting: Promise<void> | null;
  /** Whether the call was already open at the previous sweep. */
  isOld: boolean;
  /** The number of sweeps since the most recent attempt or keep-alive of the call arrived. */
  silentSweeps: number;
}

/**
 * The interval of the sweep, which tells the cluster that long calls are still open, and cancels the calls of silent
 * callers.
 */
const SWEEP_MS = GENERATION_MS / 8;
/** A call is cancelled if its caller has been silent for this many sweeps, which is about a minute. */
const MAX_SILENT_SWEEPS = 4;

/** The maximum size of `#repeated`. */
export const MAX_REPEATED = 10_000;

export class Attempts {
  readonly #options: AttemptsOptions;
  /** Calls in progress, by id. */
  readonly #running = new SeededMap<OpenAttempt>();
  #sweepTimer: Timer | null = null;
  #hasStopped = false;
  readonly #recentResponses: RecentResponses;
  /**
   * The `sinceMs` of each call for which a repeated attempt has arrived, by id, oldest first. If the first attempt of
   * such a call arrives late, the call might already have run, so the executor asks the cluster for its status first.
   */
  readonly #repeated = new SeededMap<number>();
  /**
   * The highest `sinceMs` that was evicted from `#repeated`. A call that is not newer is treated as if it were listed
   * there.
   */
  #forgottenMs = Number.NEGATIVE_INFINITY;

  constructor(options: AttemptsOptions) {
    this.#options = options;
    this.#recentResponses = new RecentResponses(options.environment.clock);
  }

  /** Never rejects. */
  handle(call: ActorCall): Promise<ActorResponse> {
    // No attempt of a call that a viewer's method makes can be saved, and no limit would count its `closeCall`.
    if (call.attempt === 1 || (call.isViewer && call.user === null)) return this.#respond(call);
    // `#repeated` makes the executor read the status of a late first attempt before it runs the method. Two kinds of
    // calls need no entry in it, because their status is always read: calls made by a scheduled or one-way method,
    // which start at attempt 2, and calls that a user with an access token has caused.
    if (call.timer === null && !isCausedByUser(call)) this.#rememberRepeated(call);
    return this.#respond(call).then((response) => (isUnsaved(response) ? this.#close(call, response) : response));
  }

  /** Notes that the caller of a call still waits. */
  keepAlive(id: string): void {
    const open = this.#running.get(id);
    if (open !== undefined) open.silentSweeps = 0;
  }

  stop(): void {
    this.#recentResponses.stop();
    this.#hasStopped = true;
    this.#sweepTimer?.cancel();
  }

  #respond(call: ActorCall): Promise<ActorResponse> {
    const id = idOf(call);
    if (call.kind === "cancel") this.#options.cancel(call);
    const recent = this.#recentResponses.get(call);
    if (recent !== null) return Promise.resolve(recent);
    const current = this.#running.get(id);
    if (current !== undefined) return this.#join(current, call);
    if (call.kind === "cancel") return Promise.resolve(failed(givenUpError(call)));
    // A call caused by a user with an access token never counts as a first attempt, because such a user can send any
    // `attempt` and reuse an id. The method would then call other actors with the same ids as before.
    const isFirst = call.attempt === 1 && !isCausedByUser(call);
    const mayHaveRun = !isFirst || this.#repeated.has(id) || call.sinceMs <= this.#forgottenMs;
    // The call must not reach the actor before its caller's previous call, whose status may still be being read.
    const earlier = this.#running.get(call.place?.previous ?? "")?.starting ?? null;
    return new Promise((resolve) => {
      const open: OpenAttempt = { call, resolve, starting: null, isOld: false, silentSweeps: 0 };
      const end = (response: ActorResponse): void => {
        this.#running.delete(id);
        if (isUnsaved(response)) this.#recentResponses.add(call, response);
        open.resolve(response);
      };
      this.#running.set(id, open);
      this.#sweepLater();
      if (mayHaveRun || earlier !== null) open.starting = this.#start(open, mayHaveRun, earlier, end);
      else void this.#options.run(call).then(end);
    });
  }

  #join(open: OpenAttempt, call: ActorCall): Promise<ActorResponse> {
    open.resolve(MOVED);
    open.call = call;
    open.silentSweeps = 0;
    return new Promise((resolve) => {
      open.resolve = resolve;
    });
  }

  /** @param mayHaveRun true if another attempt might have been saved, by this process or by another one */
  async #start(
    open: OpenAttempt,
    mayHaveRun: boolean,
    earlier: Promise<void> | null,
    end: (response: ActorResponse) => void,
  ): Promise<void> {
    const { environment, machine, run } = this.#options;
    const { call } = open;
    const request = { name: call.name, call: attemptOf(call), ...(call.user !== null && { user: call.user }) };
    const status = mayHaveRun ? await orNull(machine().status(request)) : NEW;
    if (status?.type === "over-limit")
      (environment.warn ?? warn)("token-limits", `The calls of user "${call.user}" wait, ${CAUSED_TOO_MUCH}`);
    await earlier;
    open.starting = null;
    const known = responseOf(call, status) ?? (open.call.kind === "cancel" ? failed(givenUpError(call)) : null);
    if (known !== null) end(known);
    else void run(status?.type === "overtaken" ? { ...call, place: null, isOvertaken: true } : call).then(end);
  }

  #sweepLater(): void {
    if (!this.#hasStopped) this.#sweepTimer ??= this.#options.environment.clock.setTimer(SWEEP_MS, () => this.#sweep());
  }

  #sweep(): void {
    const { machine, cancel } = this.#options;
    this.#sweepTimer = null;
    if (this.#running.size > 0) this.#sweepLater();
    for (const open of this.#running.values()) {
      const { call, isOld } = open;
      open.isOld = true;
      if (++open.silentSweeps > MAX_SILENT_SWEEPS) cancel(call);
      // A failure of `keepCall` is ignored, because the next sweep repeats it early enough.
      if (isOld && call.root !== undefined) void orNull(machine().keepCall({ name: call.name, call: attemptOf(call) }));
    }
  }

  /**
   * Sends `closeCall` for a repeated call that has changed nothing, before the caller gets that response. Otherwise an
   * earlier attempt could still be saved afterwards.
   */
  async #close(call: ActorCall, response: ActorResponse): Promise<ActorResponse> {
    const status = this.#options.machine().closeCall({ name: call.name, call: attemptOf(call) });
    return responseOf(call, await orNull(status)) ?? response;
  }

  #rememberRepeated(call: ActorCall): void {
    this.#repeated.set(idOf(call), call.sinceMs);
    for (const [id, sinceMs] of this.#repeated) {
      if (this.#repeated.size <= MAX_REPEATED) return;
      this.#repeated.delete(id);
      this.#forgottenMs = Math.max(this.#forgottenMs, sinceMs);
    }
  }
}

const NEW: CallStatus = { type: "new" };

const orNull = <T>(request: Promise<T>): Promise<T | null> => request.catch(() => null);

export const isUnsaved = (response: ActorResponse): boolean =>
  response.type === "failed" || (response.type === "done" && !response.isSaved);

/** Derives the response from the status of a call. Returns null if the method has to run. */
function responseOf({ name, method }: ActorCall, status: CallStatus | null): ActorResponse | null {
  if (status === null || status.type === "closed" || status.type === "over-limit") return MOVED;
  if (status.type === "new") return null;
  if (status.type === "overtaken") return decodeValue(status.response) as ActorResponse | null;
  if (status.type === "saved") return { type: "done", result: status.result, isSaved: true };
  const why = "it is so old that the cluster no longer knows whether it has taken effect";
  return failed(new ConclaveError("UNKNOWN_OUTCOME", `${name}.${method} was rejected, because ${why}.`));
}

interface RecentResponse {
  readonly response: ActorResponse;
  readonly number: number;
  readonly attempt: number;
  readonly bytes: number;
  readonly endMs: number;
}

/**
 * How long a response is kept. It covers the longest delay before a caller repeats a call, plus a pause of either
 * process.
 */
const KEPT_MS = 4 * MAX_KEEP_ALIVE_MS;
const MAX_BYTES = 16 * 1024 * 1024;
/** The approximate memory of a response, excluding its result. */
const RESPONSE_BYTES = 500;

const sizeOf = (response: ActorResponse): number =>
  RESPONSE_BYTES + (response.type === "done" ? response.result : encodeValue(response)).byteLength;

/**
 * If a scheduled or one-way method has made the call, the key includes how often that method has failed. Its next run
 * must not get the responses of the failed run.
 */
const keyOf = ({ conversation, timer }: ActorCall): string =>
  timer === null ? conversation : `${conversation}.${timer.failures}`;

/**
 * The recent responses to calls that have changed nothing, and that are therefore not saved. If such a response is late
 * or lost, the caller sends its call again. The executor then repeats the response, instead of running the method a
 * second time.
 */
class RecentResponses {
  readonly #clock: Clock;
  /**
   * The most recent response of each conversation (see `saved-calls.ts`), oldest first. Older responses are never
   * requested again, because a caller reuses a conversation only after it has the response.
   */
  readonly #responses = new SeededMap<RecentResponse>();
  #bytes = 0;
  #timer: Timer | null = null;
  #hasStopped = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the response to an earlier attempt of this call, or null. An attempt whose number is not higher than that
   * of the cached response comes from a second run of the calling method, and needs a new response.
   */
  get(call: ActorCall): ActorResponse | null {
    const recent = this.#responses.get(keyOf(call));
    return recent?.number === call.number && call.attempt > recent.attempt ? recent.response : null;
  }

  add(call: ActorCall, response: ActorResponse): void {
    const id = keyOf(call);
    if (this.#hasStopped || (this.#responses.get(id)?.number ?? 0) > call.number) return;
    this.#remove(id);
    const bytes = sizeOf(response);
    this.#responses.set(id, {
      response,
      bytes,
      number: call.number,
      attempt: call.attempt,
      endMs: this.#clock.nowMs() + KEPT_MS,
    });
    this.#bytes += bytes;
    this.#removeOld();
    this.#timer ??= this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  stop(): void {
    this.#hasStopped = true;
    this.#timer?.cancel();
  }

  #expire(): void {
    this.#removeOld();
    this.#timer = this.#responses.size === 0 ? null : this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  #removeOld(): void {
    const nowMs = this.#clock.nowMs();
    for (const [id, { endMs }] of this.#responses) {
      if (endMs > nowMs && this.#bytes <= MAX_BYTES) return;
      this.#remove(id);
    }
  }

  #remove(id: string): void {
    this.#bytes -= this.#responses.get(id)?.bytes ?? 0;
    this.#responses.delete(id);
  }
}
