/**
 * Keeps calls in order in the process that runs the actor. Each call names the previous call of its caller. An actor
 * accepts a call only directly after that previous call, and drops it if it has dropped the previous call. The caller
 * then sends both again. See `sequences.ts` for the caller's side.
 *
 * A call that has changed nothing is not saved. If its response is lost, the call could run again, and this time take
 * effect after a later call. To prevent that, the save of the later call includes such responses, unless the caller is
 * known to have them.
 */

import { encodeValue } from "../../../base/codec/value-codec.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { Clock } from "../../../base/environment.ts";
import { shorten } from "../../../base/errors.ts";
import { TOKEN_LIMITS, TokenLimit } from "../../../security/token-limits.ts";
import { type CallAttempt, type OvertakenCall, SMALL_RESULT_BYTES } from "../machine/saved-calls.ts";
import { type ActorCall, type ActorResponse, attemptOf, idOf, SEQUENCE_WINDOW } from "../messages.ts";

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
const SWEEP_MS = 1_000;
/** An idle sequence is kept for this many sweeps. Beyond `MAX_KEPT_SEQUENCES`, the oldest are kept for only one. */
const MAX_IDLE_SWEEPS = 30;
const MAX_KEPT_SEQUENCES = 10_000;
const NONE: readonly OvertakenCall[] = [];

/** An unbroken sequence of calls from one caller that one awake actor has accepted. */
export class AcceptedCalls {
  readonly actor: symbol;
  readonly user: string | null;
  /** The number of calls in this sequence that have no response yet. */
  open = 0;
  /**
   * True if the actor has dropped one of the calls, or too many responses are unsaved. The later calls must then not
   * run.
   */
  isBroken = false;
  /** The number of sweeps since the last response. */
  idleSweeps = 0;
  readonly #unsaved: UnsavedResponse[] = [];
  /** The calls up to this position have run. */
  #ranPosition = 0;

  constructor(actor: symbol, user: string | null) {
    this.actor = actor;
    this.user = user;
  }

  get unsavedCount(): number {
    return this.#unsaved.length;
  }

  /** Returns the function that responds to a call, whether or not the call has run. */
  watch(call: ActorCall, resolve: (response: ActorResponse) => void): (response: ActorResponse) => void {
    this.open++;
    return (response) => {
      this.open--;
      this.idleSweeps = 0;
      if (response.type === "moved") this.isBroken = true;
      else if ((call.place?.[0] ?? 0) > this.#ranPosition) this.#addUnsaved(call, response);
      resolve(response);
    };
  }

  /**
   * Records that a call has run. If it is saved, returns the earlier unsaved calls that have to be saved with it.
   *
   * @param call null for an item or the end of a stream
   */
  end(call: ActorCall | null, response: ActorResponse): readonly OvertakenCall[] {
    if (call === null) return response.type === "done" && response.isSaved ? this.#takeUnsaved() : NONE;
    const [position = 0, first = 0] = call.place ?? [];
    this.#ranPosition = position;
    while ((this.#unsaved[0]?.position ?? first) < first) this.#unsaved.shift();
    if (response.type === "done" && response.isSaved) return this.#takeUnsaved();
    this.#addUnsaved(call, response);
    return NONE;
  }

  #addUnsaved(call: ActorCall, response: ActorResponse): void {
    const isLarge = response.type === "done" && response.result.byteLength > MAX_OVERTAKEN_BYTES;
    const position = call.place?.[0] ?? 0;
    const count = this.#unsaved.push({
      position,
      call: attemptOf(call),
      response: isLarge ? null : withSmallError(response),
    });
    if (count > 2 * SEQUENCE_WINDOW) this.isBroken = true;
  }

  #takeUnsaved(): readonly OvertakenCall[] {
    if (this.#unsaved.length === 0) return NONE;
    return this.#unsaved.splice(0).map(({ call, response }) => [call, encodeValue(response)]);
  }
}

export class CallSequencer {
  readonly #clock: Clock;
  /** The sequences of accepted calls, each by the id of its most recent call. */
  readonly #accepted = new SeededMap<AcceptedCalls>();
  #sweptMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Adds a call to the sequence of its previous call. Returns null if the actor has not accepted the previous call, or
   * has forgotten it.
   */
  accept(actor: symbol, call: ActorCall): AcceptedCalls | null {
    this.#sweep();
    const after = call.place?.[2] ?? null;
    const accepted = after === null ? new AcceptedCalls(actor, call.user) : this.#accepted.get(after);
    if (accepted?.actor !== actor || accepted.isBroken) return null;
    if (after !== null) this.#accepted.delete(after);
    this.#accepted.set(idOf(call), accepted);
    return accepted;
  }

  /**
   * Forgets idle sequences. A sequence is kept after its last response, because its next call might still be crossing a
   * slow link, and would have to be sent again.
   */
  #sweep(): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#sweptMs < SWEEP_MS) return;
    this.#sweptMs = nowMs;
    // A malicious user might never acknowledge a response.
    const unsaved = new TokenLimit(TOKEN_LIMITS.unsavedResponses);
    for (const [id, accepted] of this.#accepted) {
      const maxSweeps = this.#accepted.size > MAX_KEPT_SEQUENCES ? 1 : MAX_IDLE_SWEEPS;
      const isIdle = accepted.idleSweeps++ >= maxSweeps && accepted.open === 0;
      if (isIdle || !unsaved.hasCapacity(accepted.user)) this.#accepted.delete(id);
      else unsaved.add(accepted.user, accepted.unsavedCount);
    }
  }
}

function withSmallError(response: ActorResponse): ActorResponse {
  if (response.type !== "failed" || encodeValue(response).byteLength <= MAX_OVERTAKEN_BYTES) return response;
  const [code = "", message = ""] = [response.error.code, response.error.message].map((text) =>
    shorten(text, MAX_MESSAGE_LENGTH),
  );
  return { type: "failed", error: { ...response.error, code, message, details: null } };
}
