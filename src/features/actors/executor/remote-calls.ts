/**
 * The calls that an executor, which is a process that runs actors, gets from other processes. A gateway makes calls on
 * behalf of users, who have access tokens. A user is subject to `TOKEN_LIMITS`, and does not get the messages of
 * internal errors.
 *
 * A user also *causes* calls: the inner calls that the user's method makes at any depth, their scheduled and one-way calls,
 * and the user's hooks. Such a call never waits for a limit, because that would hold up the actor that awaits it, and so
 * the other users of that actor. The user's own next calls wait instead:
 *
 * - The work counts toward the user's rate in the process that does it. The response to an inner call takes the user's
 *   delay to the process of the calling method.
 * - The cluster counts the memory, and reports it with the status of each call of the user (`attempts.ts`). A gateway asks
 *   for it before it lets the user join an actor (`gateway/user-reports.ts`).
 */

import * as v from "valibot";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { ERROR_CODES, isErrorCode } from "../../../base/errors.ts";
import { warn } from "../../../base/warning.ts";
import { TOKEN_LIMITS, TokenLimit } from "../../../security/token-limits.ts";
import { HANDLED_BYTES_PER_MS, SharedRate } from "../../../security/token-rates.ts";
import { isTraceparent } from "../../../transport/protocol/entry.ts";
import { BYTES, COUNT, list, TEXT, text } from "../../shared/arguments.ts";
import type { Forwarded } from "../../topics/protocol.ts";
import { CALL_FIELDS } from "../machine/arguments.ts";
import { GENERATION_MS } from "../machine/saved-calls.ts";
import { splitName } from "../machine/state.ts";
import {
  type ActorCall,
  type ActorResponse,
  type CallMessage,
  type CallUsage,
  failed,
  InvalidCall,
  idOf,
  type KeepAlive,
  MOVED,
  readBody,
} from "../messages.ts";
import { MAX_OVERTAKEN_BYTES } from "./call-sequencer.ts";

/** The longest chain of calls from actor to actor. */
const MAX_CHAIN = 1_000;
const PERIOD_MS = GENERATION_MS / 2;
/** The approximate memory of a saved call, without its conversation and its result. */
const SAVED_CALL_BYTES = 300;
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
  isLoad: v.optional(v.boolean()),
  isViewer: v.optional(v.boolean()),
});

/** Returns null if the body is not a valid call. */
export const readCall = ({ body }: Forwarded): CallMessage | null => readBody(callSchema, body);

const keepAliveSchema = v.object({ call: text(512), attempt: COUNT });

/** Returns null if the body is not a valid `KeepAlive`. */
export const readKeepAlive = ({ body }: Forwarded): KeepAlive | null => readBody(keepAliveSchema, body);

/** Counts what the calls of users leave in memory within one `PERIOD_MS`: awake actors, and saved results. */
class Period {
  readonly endMs: number;
  readonly #actors = new TokenLimit(TOKEN_LIMITS.actors);
  readonly #resultBytes: TokenLimit;
  readonly #names = new SeededMap<true>();
  /** The size of the largest result in each conversation of each type. The cluster keeps one result for each. */
  readonly #conversations = new SeededMap<number>();

  constructor(endMs: number, quotaBytes: number) {
    this.endMs = endMs;
    this.#resultBytes = new TokenLimit(TOKEN_LIMITS.resultBytes(quotaBytes));
  }

  hasCapacity({ user, name }: ActorCall): boolean {
    return (this.#names.has(name) || this.#actors.hasCapacity(user)) && this.#resultBytes.hasCapacity(user);
  }

  addActor({ user, name }: ActorCall): void {
    if (!this.#names.has(name)) this.#actors.add(user, 1);
    this.#names.set(name, true);
  }

  /**
   * Checks the limit again, because many methods might have started before the first of them returned. A small result
   * always fits.
   */
  reserveResult(call: ActorCall, bytes: number): boolean {
    if (bytes > MAX_OVERTAKEN_BYTES && !this.#resultBytes.hasCapacity(call.user)) return false;
    this.#addResult(call, bytes);
    return true;
  }

  /**
   * Counts every response, because a response that is not saved now can be saved with a later call
   * (`call-sequencer.ts`).
   */
  addResponse(call: ActorCall, response: ActorResponse): void {
    if (response.type === "done") this.#addResult(call, Math.min(response.result.byteLength, MAX_OVERTAKEN_BYTES));
    if (response.type === "failed") this.#addResult(call, MAX_OVERTAKEN_BYTES);
  }

  #addResult({ user, name, conversation }: ActorCall, resultBytes: number): void {
    const key = `${splitName(name)[0]}/${conversation}`;
    const before = this.#conversations.get(key) ?? 0;
    const bytes = Math.max(before, SAVED_CALL_BYTES + 2 * conversation.length + resultBytes);
    this.#resultBytes.add(user, bytes - before);
    this.#conversations.set(key, bytes);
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
  #period = new Period(Number.NEGATIVE_INFINITY, 0);

  /** @param run never rejects */
  constructor(environment: ClientEnvironment, run: (call: ActorCall) => Promise<ActorResponse>) {
    this.#environment = environment;
    this.#run = run;
    this.#rate = new SharedRate(environment.clock);
  }

  /** Never rejects. */
  async handle(call: ActorCall, { body, quotaBytes, caller }: Forwarded): Promise<ActorResponse> {
    const { user } = call;
    if (user === null) return this.handleTrusted(call);
    // A secret with a subject can issue tokens only for that subject.
    if (caller !== null && caller !== user) return failed(new InvalidCall("FORBIDDEN", OTHER_SUBJECT));
    const nowMs = this.#environment.clock.nowMs();
    if (nowMs >= this.#period.endMs) this.#period = new Period(nowMs + PERIOD_MS, quotaBytes);
    // A user above a limit gets `MOVED`, and tries again. An error would wrongly say that the call's earlier attempts
    // have changed nothing.
    if (!this.#hasCapacity(call)) return MOVED;
    if (call.kind !== "cancel") this.#period.addActor(call);
    const attempts = this.#addAttempt(call, body.byteLength);
    const response = await this.#run({ ...call, usage: this.#usageOf(call, user, attempts) });
    this.#removeAttempt(call, attempts);
    this.#period.addResponse(call, response);
    return withoutInternals(response, call);
  }

  /** Handles the call of a program or of a method, from any process. Never rejects. */
  handleTrusted(call: ActorCall): Promise<ActorResponse> {
    const usage = this.usageOfCaused(call);
    return this.#run(usage === null ? call : { ...call, usage });
  }

  /** Returns null unless a user has caused the call. */
  usageOfCaused({ causedBy }: ActorCall): CallUsage | null {
    if (causedBy === undefined) return null;
    const unlimited = { canStart: true, waitMs: 0, memoryBytes: 0, addMemory: () => {}, reserveResult: () => true };
    return { ...unlimited, ...this.#rateUsageOf(causedBy) };
  }

  /** See `ResponseMessage.backpressureMs`. Returns 0 or less if there is none. */
  getBackpressureMs({ causedBy }: ActorCall): number {
    return causedBy === undefined ? 0 : Math.ceil(this.#rate.waitMs(causedBy));
  }

  #hasCapacity(call: ActorCall): boolean {
    const { kind, user } = call;
    // A user above a limit can still cancel each open call, because the cancellation replaces the call's attempt.
    if (kind === "cancel" && this.#attempts.get(idOf(call))?.count === 1) return true;
    if (this.#period.hasCapacity(call)) return this.#calls.hasCapacity(user) && this.#callBytes.hasCapacity(user);
    (this.#environment.warn ?? warn)(
      "token-limits",
      `The calls of user "${user}" wait for up to a minute, because this user, or all users together, have called too ` +
        "many actors or saved too many results. Return less from methods that change the state, or raise `quotaBytes`.",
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

  #usageOf(call: ActorCall, user: string, attempts: OpenAttempts): CallUsage {
    const rate = this.#rate;
    const hasCapacity = (): boolean => this.#period.hasCapacity(call) && this.#methodBytes.hasCapacity(user);
    return {
      get canStart() {
        return rate.waitMs(user) <= 0 && hasCapacity();
      },
      get waitMs() {
        return rate.waitMs(user);
      },
      get memoryBytes() {
        return attempts.memoryBytes;
      },
      addMemory: (bytes) => {
        attempts.memoryBytes += bytes;
        this.#methodBytes.add(user, bytes);
      },
      reserveResult: (bytes) => this.#period.reserveResult(call, bytes),
      ...this.#rateUsageOf(user),
    };
  }

  #rateUsageOf(user: string): Pick<CallUsage, "addTime" | "addBytes" | "addPenalty" | "postpone"> {
    const rate = this.#rate;
    return {
      addTime: (workMs) => rate.add(user, workMs),
      addBytes: (bytes) => rate.add(user, bytes / HANDLED_BYTES_PER_MS),
      addPenalty: (workMs) => rate.addPenalty(user, workMs),
      postpone: (waitMs) => rate.postpone(user, waitMs),
    };
  }
}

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
