/**
 * Keeps the calls of each caller in order, in the process that runs the actor. See `sequences.ts` for the caller's side.
 * Calls that interleave, scheduled calls and one-way calls don't pass through this file.
 *
 * A caller sends its calls without waiting for the responses, and any message can get lost. So the `CallPlace` of each
 * call names the caller's previous call that is still open. The calls that an actor has accepted one after the other form
 * a *sequence*, and the actor runs them in that order. It *drops* any other call: it responds with `MOVED`, and the caller
 * sends that call and the later ones again. The first open call names no previous call, and so is always accepted.
 *
 * The invariants:
 *
 * 1. **No gap.** A call joins a sequence only directly after its previous call, and only at the same awake actor. A call
 *    without a previous call begins a new sequence.
 * 2. **Nothing takes effect after a dropped call.** If the actor drops a call that it has accepted, the sequence is
 *    *broken*. It accepts no further call, and `AwakeActor` does not run those that still wait. If a save is rejected,
 *    later calls might already have run. `AwakeActor` then discards their changes, and continues as another actor.
 * 3. **Nothing takes effect after a later call.** Most calls that change nothing are not saved. If the response to such
 *    a call is lost, the call could run again, and this time change the state. So its sequence keeps the response until
 *    `firstOpen` shows that the caller has it, or until a later call of the sequence is saved. That save includes the
 *    earlier call as an `OvertakenCall`, with at most `MAX_OVERTAKEN_BYTES` of its response.
 * 4. **Giving up on a sequence is safe.** To limit memory, a sequence with too many such responses is broken, and `#sweep`
 *    forgets sequences. Then no further call joins, and the calls that already wait still see the kept responses.
 */

import { encodeValue } from "../../../base/codec/value-codec.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { Clock } from "../../../base/environment.ts";
import { shorten } from "../../../base/errors.ts";
import { TOKEN_LIMITS, TokenLimit } from "../../../security/token-limits.ts";
import { type CallAttempt, type OvertakenCall, SMALL_RESULT_BYTES } from "../machine/saved-calls.ts";
import { type ActorCall, type ActorResponse, attemptOf, type CallPlace, idOf, SEQUENCE_WINDOW } from "../messages.ts";

interface UnsavedResponse {
  readonly position: number;
  readonly call: CallAttempt;
  /** Null if the result is larger than `MAX_OVERTAKEN_BYTES`. */
  readonly response: ActorResponse | null;
}

/**
 * The largest result that is saved for an `OvertakenCall`. If the result is larger, a repetition runs the method again,
 * but can't change anything.
 */
export const MAX_OVERTAKEN_BYTES = SMALL_RESULT_BYTES;
const MAX_MESSAGE_LENGTH = 200;
/** Leaves room for one window of calls that have run, and a second window of calls that have failed while they waited. */
const MAX_UNSAVED_RESPONSES = 2 * SEQUENCE_WINDOW;
const SWEEP_MS = 1_000;
/** An idle sequence is kept for this many sweeps, or for only one while there are more than `MAX_KEPT_SEQUENCES`. */
const MAX_IDLE_SWEEPS = 30;
const MAX_KEPT_SEQUENCES = 10_000;
const NONE: readonly OvertakenCall[] = [];

/** A call without a place begins a sequence. The positions of callers begin at 1, so it comes before all of them. */
const NO_PLACE: CallPlace = { position: 0, firstOpen: 0, previous: null };
const placeOf = (call: ActorCall): CallPlace => call.place ?? NO_PLACE;

/** The calls from one caller that one awake actor has accepted one after the other. */
export class AcceptedCalls {
  readonly actor: symbol;
  /** See `ActorCall.user`. */
  readonly user: string | null;
  #isBroken = false;
  /** The number of calls that have no response yet. */
  #openCount = 0;
  /** The number of sweeps since the last response. */
  #idleSweeps = 0;
  /** The position of the last call that has run. */
  #lastRunPosition = 0;
  /** The responses of invariant 3, in the order in which they were made. */
  readonly #unsaved: UnsavedResponse[] = [];

  constructor(actor: symbol, user: string | null) {
    this.actor = actor;
    this.user = user;
  }

  /** If true, the calls that still wait must not run. See the invariants 2 and 4. */
  get isBroken(): boolean {
    return this.#isBroken;
  }

  get unsavedCount(): number {
    return this.#unsaved.length;
  }

  /** Returns the function through which an accepted call must get its response, whether or not it runs. */
  track(call: ActorCall, resolve: (response: ActorResponse) => void): (response: ActorResponse) => void {
    this.#openCount++;
    return (response) => {
      this.#openCount--;
      this.#idleSweeps = 0;
      const isWaiting = placeOf(call).position > this.#lastRunPosition;
      if (response.type === "moved") this.#isBroken = true;
      // A call can fail while it waits, for example if it is cancelled. `recordRun` keeps the responses of calls that run.
      else if (isWaiting) this.#keep(call, response);
      resolve(response);
    };
  }

  /**
   * Records a response as soon as the method has made it, because the next call runs before the response is sent.
   *
   * @param call null for an item or the end of a stream, whose call was recorded when the stream began
   * @returns the unsaved calls that have to be saved together with this response, see invariant 3
   */
  recordRun(call: ActorCall | null, response: ActorResponse): readonly OvertakenCall[] {
    if (call !== null) {
      const { position, firstOpen } = placeOf(call);
      this.#lastRunPosition = position;
      this.#forgetBefore(firstOpen);
    }
    if (response.type === "done" && response.isSaved) return this.#takeUnsaved();
    if (call !== null) this.#keep(call, response);
    return NONE;
  }

  /** Counts a sweep. Returns true if no call is open, and `maxSweeps` earlier sweeps have seen no new response. */
  countSweep(maxSweeps: number): boolean {
    return this.#idleSweeps++ >= maxSweeps && this.#openCount === 0;
  }

  #keep(call: ActorCall, response: ActorResponse): void {
    this.#unsaved.push({ position: placeOf(call).position, call: attemptOf(call), response: toSmall(response) });
    if (this.#unsaved.length > MAX_UNSAVED_RESPONSES) this.#isBroken = true;
  }

  /** The caller has the responses of all calls before its first open one. It does no harm to keep some of them longer. */
  #forgetBefore(firstOpen: number): void {
    const unsaved = this.#unsaved;
    while (unsaved[0] !== undefined && unsaved[0].position < firstOpen) unsaved.shift();
  }

  #takeUnsaved(): readonly OvertakenCall[] {
    if (this.#unsaved.length === 0) return NONE;
    return this.#unsaved.splice(0).map(({ call, response }) => ({ call, response: encodeValue(response) }));
  }
}

/** The sequences of all actors of one executor. */
export class CallSequencer {
  readonly #clock: Clock;
  /** Each sequence is stored only under the id of its last call, so only one call can continue it (invariant 1). */
  readonly #byLastCall = new SeededMap<AcceptedCalls>();
  #sweptMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Adds a call to the sequence of its previous call, and returns that sequence. Returns null if the call must get `MOVED`.
   *
   * @param actor identifies the awake actor. An actor whose save was rejected, or that was loaded again, has another symbol
   */
  accept(actor: symbol, call: ActorCall): AcceptedCalls | null {
    this.#sweep();
    const { previous } = placeOf(call);
    const sequence = previous === null ? new AcceptedCalls(actor, call.user) : this.#byLastCall.get(previous);
    if (sequence === undefined || sequence.actor !== actor || sequence.isBroken) return null;
    if (previous !== null) this.#byLastCall.delete(previous);
    this.#byLastCall.set(idOf(call), sequence);
    return sequence;
  }

  /**
   * Forgets idle sequences (invariant 4), at most once in `SWEEP_MS`, when a call arrives. A sequence is kept for a while
   * after its last response, because its next call might still be crossing a slow link, and would have to be sent again.
   */
  #sweep(): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#sweptMs < SWEEP_MS) return;
    this.#sweptMs = nowMs;
    // A malicious user might never raise `firstOpen`. So above this limit, users also lose sequences that are in use.
    const unsaved = new TokenLimit(TOKEN_LIMITS.unsavedResponses);
    for (const [id, sequence] of this.#byLastCall) {
      const isIdle = sequence.countSweep(this.#byLastCall.size > MAX_KEPT_SEQUENCES ? 1 : MAX_IDLE_SWEEPS);
      if (isIdle || !unsaved.hasCapacity(sequence.user)) this.#byLastCall.delete(id);
      else unsaved.add(sequence.user, sequence.unsavedCount);
    }
  }
}

/** Limits a response to about `MAX_OVERTAKEN_BYTES`. A large error is shortened, and a large result becomes null. */
function toSmall(response: ActorResponse): ActorResponse | null {
  if (response.type === "done") return response.result.byteLength > MAX_OVERTAKEN_BYTES ? null : response;
  if (response.type !== "failed" || encodeValue(response).byteLength <= MAX_OVERTAKEN_BYTES) return response;
  const code = shorten(response.error.code, MAX_MESSAGE_LENGTH);
  const message = shorten(response.error.message, MAX_MESSAGE_LENGTH);
  return { type: "failed", error: { ...response.error, code, message, details: null } };
}
