/**
 * The calls that an executor, which is a process that runs actors, gets from other processes. A gateway makes calls on
 * behalf of users, who have access tokens. A user is subject to `TOKEN_LIMITS`, and does not get the messages of
 * internal errors.
 *
 * A user also *causes* calls: the inner calls that the user's method makes at any depth, their scheduled and one-way calls,
 * and the user's hooks. Such a call counts toward the user in the process that runs it, but never waits for a limit,
 * because that would hold up the actor that awaits it, and so the other users of that actor. The user's own next calls
 * wait instead. If they arrive at another process, the responses to the inner calls bring `Backpressure` there.
 *
 * The work of a user who is already above a limit is not added to what all users share.
 */

import * as v from "valibot";
import { ERROR_CODES, isErrorCode } from "../../../platform/errors.ts";
import { SeededMap } from "../../../platform/runtime/collections/seeded-map.ts";
import type { ClientEnvironment } from "../../../platform/runtime/environment.ts";
import { warn } from "../../../platform/runtime/process/warning.ts";
import { HANDLED_BYTES_PER_MS, SharedRate, TOKEN_LIMITS, TokenLimit } from "../../../platform/security/token-limits.ts";
import { isTraceparent } from "../../../transport/protocol/entry.ts";
import { BYTES, COUNT, list, TEXT, text } from "../../shared/arguments.ts";
import type { Forwarded } from "../../topics/protocol.ts";
import { CALL_FIELDS, USER } from "../machine/arguments.ts";
import { type CallAttempt, GENERATION_MS, isInner } from "../machine/saved-calls.ts";
import { splitName } from "../machine/state.ts";
import {
  type ActorCall,
  type ActorResponse,
  type Backpressure,
  type CallMessage,
  type CallUsage,
  failed,
  InvalidCall,
  idOf,
  type KeepAlive,
  MOVED,
  readBody,
} from "../messages.ts";
import { isUnsaved } from "./attempts.ts";
import { MAX_OVERTAKEN_BYTES } from "./call-sequencer.ts";

/** The longest chain of calls from actor to actor. */
const MAX_CHAIN = 1_000;
const PERIOD_MS = GENERATION_MS / 2;
/** The approximate memory of a saved call, without its conversation and its result. */
const SAVED_CALL_BYTES = 300;
/** An inner call takes this much more, because the cluster also lists it under its root. See `saved-calls.ts`. */
const INNER_CALL_BYTES = 700;
const OTHER_SUBJECT = "The secret of the server has a subject, so the server can't act for another user.";

const callSchema = v.object({
  kind: v.picklist(["call", "cancel", "abort"]),
  ...CALL_FIELDS,
  place: v.nullable(v.strictTuple([COUNT, COUNT, v.nullable(text(512))])),
  version: COUNT,
  method: text(512),
  args: BYTES,
  token: COUNT,
  timeoutMs: v.number(),
  chain: list(text(512), MAX_CHAIN),
  traceparent: v.fallback(v.nullable(v.pipe(v.string(), v.check(isTraceparent))), null),
  onBehalfOf: v.optional(v.object({ subject: TEXT, secretIds: v.array(TEXT) })),
  causedBy: v.optional(USER),
  isLoad: v.optional(v.boolean()),
  isViewer: v.optional(v.boolean()),
});

/** Returns null if the body is not a valid call. */
export const readCall = ({ body }: Forwarded): CallMessage | null => readBody(callSchema, body);

const keepAliveSchema = v.object({ call: text(512), attempt: COUNT });

/** Returns null if the body is not a valid `KeepAlive`. */
export const readKeepAlive = ({ body }: Forwarded): KeepAlive | null => readBody(keepAliveSchema, body);

/** Counts what the calls of users leave in memory within one `PERIOD_MS`: awake actors, saved results and pending calls. */
class Period {
  readonly endMs: number;
  readonly quotaBytes: number;
  readonly pendingCallBytes: TokenLimit;
  /** The users who have reached one of these limits in another process. */
  readonly fullElsewhere = new Set<string>();
  readonly #actors = new TokenLimit(TOKEN_LIMITS.actors);
  readonly #resultBytes: TokenLimit;
  readonly #names = new SeededMap<true>();
  /** The size of the largest result in each conversation of each type. The cluster keeps one result for each. */
  readonly #conversations = new SeededMap<number>();

  constructor(endMs: number, quotaBytes: number) {
    this.endMs = endMs;
    this.quotaBytes = quotaBytes;
    this.pendingCallBytes = new TokenLimit(TOKEN_LIMITS.pendingCallBytes(quotaBytes));
    this.#resultBytes = new TokenLimit(TOKEN_LIMITS.resultBytes(quotaBytes));
  }

  /** @param name the actor that the user calls; null if the user might call any actor */
  hasCapacity(user: string, name: string | null): boolean {
    if (this.fullElsewhere.has(user) || !this.pendingCallBytes.hasCapacity(user)) return false;
    return (
      ((name !== null && this.#names.has(name)) || this.#actors.hasCapacity(user)) &&
      this.#resultBytes.hasCapacity(user)
    );
  }

  addActor(user: string, name: string): void {
    if (this.#names.has(name) || !this.#actors.hasCapacity(user)) return;
    this.#actors.add(user, 1);
    this.#names.set(name, true);
  }

  /**
   * Returns false if the result can't be saved. Checks the limit again, because many methods might have started before
   * the first of them returned. A small result always fits.
   */
  addResult(user: string, name: string, call: CallAttempt, resultBytes: number): boolean {
    if (!this.#resultBytes.hasCapacity(user)) return resultBytes <= MAX_OVERTAKEN_BYTES;
    const { conversation } = call;
    const key = `${splitName(name)[0]}/${conversation}`;
    const before = this.#conversations.get(key) ?? 0;
    const recordBytes = SAVED_CALL_BYTES + 2 * conversation.length + (isInner(call) ? INNER_CALL_BYTES : 0);
    const bytes = Math.max(before, recordBytes + resultBytes);
    this.#resultBytes.add(user, bytes - before);
    this.#conversations.set(key, bytes);
    return true;
  }
}

interface OpenAttempts {
  count: number;
  /** The size of the largest attempt. */
  bytes: number;
  /** See `CallUsage.memoryBytes`. */
  memoryBytes: number;
}

export class RemoteCalls {
  readonly #environment: ClientEnvironment;
  readonly #run: (call: ActorCall) => Promise<ActorResponse>;
  readonly #calls = new TokenLimit(TOKEN_LIMITS.calls);
  readonly #callBytes = new TokenLimit(TOKEN_LIMITS.callBytes);
  readonly #methodBytes = new TokenLimit(TOKEN_LIMITS.methodBytes);
  readonly #rate: SharedRate;
  /**
   * The open attempts of each call, by its id. They are counted together, because the executor keeps a call's first
   * attempt in memory even after a later attempt has arrived.
   */
  readonly #attempts = new SeededMap<OpenAttempts>();
  /** The leader states the quota with each call that it forwards. Until then, the highest limits apply. */
  #quotaBytes = Number.POSITIVE_INFINITY;
  #latestPeriod = new Period(Number.NEGATIVE_INFINITY, 0);

  /** @param run never rejects */
  constructor(environment: ClientEnvironment, run: (call: ActorCall) => Promise<ActorResponse>) {
    this.#environment = environment;
    this.#run = run;
    this.#rate = new SharedRate(environment.clock);
  }

  get #period(): Period {
    const nowMs = this.#environment.clock.nowMs();
    if (nowMs >= this.#latestPeriod.endMs || this.#latestPeriod.quotaBytes !== this.#quotaBytes) {
      this.#latestPeriod = new Period(nowMs + PERIOD_MS, this.#quotaBytes);
    }
    return this.#latestPeriod;
  }

  /** Never rejects. */
  async handle(call: ActorCall, { body, quotaBytes, caller }: Forwarded): Promise<ActorResponse> {
    const { user } = call;
    this.#quotaBytes = quotaBytes;
    if (user === null) return this.handleTrusted(call);
    // A secret with a subject can issue tokens only for that subject.
    if (caller !== null && caller !== user) return failed(new InvalidCall("FORBIDDEN", OTHER_SUBJECT));
    // A user above a limit gets `MOVED`, and tries again. An error would wrongly say that the call's earlier attempts
    // have changed nothing.
    if (!this.#hasCapacity(call, user)) return MOVED;
    if (call.kind !== "cancel") this.#period.addActor(user, call.name);
    const attempts = this.#addAttempt(call, body.byteLength);
    const response = await this.#run({ ...call, usage: this.#usageOf(call, user, attempts) });
    this.#removeAttempt(call, attempts);
    // Counts every response, because a response that is not saved now can be saved with a later call.
    if (response.type === "done" || response.type === "failed") {
      this.#period.addResult(user, call.name, call, overtakenBytesOf(response));
    }
    return withoutInternals(response, call);
  }

  /** Handles the call of a program or of a method, from any process. Never rejects. */
  handleTrusted(call: ActorCall): Promise<ActorResponse> {
    const usage = this.usageOfCaused(call);
    if (usage === null) return this.#run(call);
    return this.#run({ ...call, usage }).then((response) => {
      // `Attempts` has saved that this repeated call is closed.
      if (call.attempt > 1 && !call.isViewer && isUnsaved(response)) usage.reserveResult(call, 0);
      return response;
    });
  }

  /** Counts the actor of a call that a user has caused, and returns the call's usage. Returns null for any other call. */
  usageOfCaused(call: ActorCall): CallUsage | null {
    if (call.causedBy === undefined) return null;
    this.#period.addActor(call.causedBy, call.name);
    return this.#usageOf(call, call.causedBy, null);
  }

  /** Returns null unless a user who has now reached a limit has caused the call. */
  findBackpressure({ causedBy: user }: ActorCall): Backpressure | null {
    if (user === undefined) return null;
    const waitMs = Math.max(0, Math.ceil(this.#rate.waitMs(user)));
    const isFull = !this.#period.hasCapacity(user, null);
    return waitMs > 0 || isFull ? { waitMs, isFull } : null;
  }

  #hasCapacity(call: ActorCall, user: string): boolean {
    const { kind, name } = call;
    // A user above a limit can still cancel each open call, because the cancellation replaces the call's attempt.
    if (kind === "cancel" && this.#attempts.get(idOf(call))?.count === 1) return true;
    if (this.#period.hasCapacity(user, name)) return this.#calls.hasCapacity(user) && this.#callBytes.hasCapacity(user);
    (this.#environment.warn ?? warn)(
      "token-limits",
      `The calls of user "${user}" wait for up to a minute, because this user, or all users together, have called too ` +
        "many actors, or saved too many results, one-way calls or scheduled calls. The calls that their methods make " +
        "count too. Return less from methods that change the state, make fewer such calls, or raise `quotaBytes`.",
    );
    return false;
  }

  #addAttempt(call: ActorCall, bytes: number): OpenAttempts {
    const id = idOf(call);
    const attempts = this.#attempts.get(id) ?? { count: 0, bytes: 0, memoryBytes: 0 };
    this.#attempts.set(id, attempts);
    const growth = Math.max(0, bytes - attempts.bytes);
    attempts.count++;
    attempts.bytes += growth;
    this.#calls.add(call.user, 1);
    this.#callBytes.add(call.user, growth);
    return attempts;
  }

  #removeAttempt(call: ActorCall, attempts: OpenAttempts): void {
    this.#calls.add(call.user, -1);
    if (--attempts.count > 0) return;
    this.#attempts.delete(idOf(call));
    this.#callBytes.add(call.user, -attempts.bytes);
    this.#methodBytes.add(call.user, -attempts.memoryBytes);
  }

  /** @param attempts null if the user has only caused the call, which then never waits */
  #usageOf(call: ActorCall, user: string, attempts: OpenAttempts | null): CallUsage {
    const rate = this.#rate;
    const hasCapacity = (): boolean => this.#period.hasCapacity(user, call.name) && this.#methodBytes.hasCapacity(user);
    return {
      get canStart() {
        return attempts === null || (rate.waitMs(user) <= 0 && hasCapacity());
      },
      get waitMs() {
        return attempts === null ? 0 : rate.waitMs(user);
      },
      get memoryBytes() {
        return attempts?.memoryBytes ?? 0;
      },
      addMemory: (bytes) => {
        if (attempts === null) return;
        attempts.memoryBytes += bytes;
        this.#methodBytes.add(user, bytes);
      },
      addTime: (workMs) => rate.add(user, workMs),
      addBytes: (bytes) => rate.add(user, bytes / HANDLED_BYTES_PER_MS),
      addPenalty: (workMs) => rate.addPenalty(user, workMs),
      // A scheduled or one-way method is repeated until it succeeds, which it could not without the results of its calls.
      reserveResult: (saved, bytes) => this.#period.addResult(user, call.name, saved, bytes) || call.timer !== null,
      addPendingCalls: (bytes) => this.#period.pendingCallBytes.add(user, bytes),
      applyBackpressure: ({ waitMs, isFull }) => {
        rate.postpone(user, waitMs);
        if (isFull) this.#period.fullElsewhere.add(user);
      },
    };
  }
}

/** Returns the size with which a response can be saved, if a later call overtakes its call. See `call-sequencer.ts`. */
const overtakenBytesOf = (response: ActorResponse): number =>
  Math.min(response.type === "done" ? response.result.byteLength : Number.POSITIVE_INFINITY, MAX_OVERTAKEN_BYTES);

/** Returns the response for a user, who gets only the code of an error that might reveal details of the program. */
export function withoutInternals(response: ActorResponse, { name, method }: ActorCall): ActorResponse {
  if (response.type !== "failed" || response.error.isPublic) return response;
  const code = isErrorCode(response.error.code) ? response.error.code : "ACTOR_FAILED";
  // Only the program can correct such a mistake of its method, and no other process learns the reason.
  if (code === "INVALID_ARGUMENT" || code === "FORBIDDEN" || code === "TOO_LARGE")
    warn("actor-invalid-argument", `${name}.${method} has failed: ${response.error.message}`);
  const message = `${name}.${method}: ${ERROR_CODES[code]}`;
  return { type: "failed", error: { ...response.error, code, message, details: {} } };
}
