/**
 * The calls that a host, which is a process that runs actors, gets from other processes. The host trusts only the
 * fields that the leader has added, such as the account. A caller with an account, which is a user with a limited
 * secret, has its own lanes and a limited share of the host. It does not get the messages of internal errors.
 */

import * as v from "valibot";
import { decodeFromUser } from "../../platform/codec/value-codec.ts";
import { ERROR_CODES, isErrorCode } from "../../platform/errors.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { TimeShare } from "../../platform/security/shares.ts";
import { isTraceparent } from "../../transport/protocol/entry.ts";
import type { Forwarded } from "../../transport/protocol/topics.ts";
import { BYTES, COUNT, list, text } from "../shared/arguments.ts";
import { CALLING_TIMER } from "./arguments.ts";
import { type ActorAnswer, type ActorCall, type CallMessage, failed, InvalidCall, idOf, MOVED } from "./messages.ts";
import { GENERATION_MS, laneOf } from "./saved-calls.ts";

/** The longest chain of calls from actor to actor. */
const MAX_CHAIN = 1_000;
/** The maximum number and total bytes of the calls from one account that run or wait on a host. */
const MAX_OPEN_CALLS = 256;
const MAX_OPEN_BYTES = 8 * 1024 * 1024;
/**
 * The maximum memory that the calls from one account can occupy within `WINDOW_MS`: with their results, and by waking
 * actors.
 */
const MAX_KEPT_BYTES = 16 * 1024 * 1024;
const WINDOW_MS = GENERATION_MS / 2;
const LANE_BYTES = 1_024;
const ACTOR_BYTES = 2_048;

export const callSchema = v.object({
  kind: v.picklist(["call", "cancel", "abort"]),
  lane: text(64),
  number: COUNT,
  attempt: COUNT,
  sinceMs: COUNT,
  timer: CALLING_TIMER,
  root: v.optional(text(512)),
  place: v.nullable(v.strictTuple([COUNT, COUNT, v.nullable(text(512))])),
  version: COUNT,
  method: text(512),
  args: BYTES,
  token: COUNT,
  timeoutMs: v.number(),
  chain: list(text(512), MAX_CHAIN),
  traceparent: v.fallback(v.nullable(v.pipe(v.string(), v.check(isTraceparent))), null),
});

/** Returns null if the body is not a valid call. */
export function readCall({ body }: Forwarded): CallMessage | null {
  try {
    return v.parse(callSchema, decodeFromUser(body), { abortEarly: true });
  } catch {
    return null;
  }
}

/** The memory and time that the calls of one account have used in the present period of `WINDOW_MS`. */
interface Kept {
  bytes: number;
  /** The size of the most recent result of each lane. */
  readonly lanes: Map<string, number>;
  readonly actors: Set<string>;
  readonly time: TimeShare;
}

export class RemoteCalls {
  readonly #clock: Clock;
  readonly #run: (call: ActorCall) => Promise<ActorAnswer>;
  readonly #open = new Map<string, { count: number; bytes: number }>();
  /**
   * The open attempts of each call, by its id. They are counted together, because the host keeps a call's first attempt
   * in memory even after a later attempt has arrived.
   */
  readonly #attempts = new Map<string, { count: number; bytes: number }>();
  readonly #kept = new Map<string, Kept>();
  #windowStartMs = 0;

  /** @param run never rejects */
  constructor(clock: Clock, run: (call: ActorCall) => Promise<ActorAnswer>) {
    this.#clock = clock;
    this.#run = run;
  }

  /** Never rejects. @param messageBytes the size of the message with the call */
  async handle(call: ActorCall, messageBytes: number): Promise<ActorAnswer> {
    const { account, name } = call;
    if (account === null) return this.#run(call);
    if (call.kind === "abort") return failed(new InvalidCall("FORBIDDEN", "Aborting methods needs the verb `host`."));
    const lane = laneOf(account, call.lane);
    const open = this.#open.get(account) ?? { count: 0, bytes: 0 };
    const kept = this.#keptBy(account);
    // A user above their share gets `MOVED`, and tries again. An error would wrongly say that the call's earlier
    // attempts have changed nothing. Cancelling has twice the limit, so that it still works when the share is full.
    const share = call.kind === "cancel" ? 2 : 1;
    const used = Math.max(open.count / MAX_OPEN_CALLS, open.bytes / MAX_OPEN_BYTES, kept.bytes / MAX_KEPT_BYTES);
    if (used >= share) return MOVED;
    if (!kept.actors.has(name)) kept.bytes += ACTOR_BYTES;
    kept.actors.add(name);
    // The `chain` and `timer` that a user sends are ignored, because only calls from methods have them. Each call from
    // a user gets a `root`, like a call with a long timeout, because its method might run for longer than the user
    // waits.
    const root = idOf({ lane, number: call.number });
    const place =
      call.place && ([call.place[0], call.place[1], call.place[2] && laneOf(account, call.place[2])] as const);
    const release = this.#addAttempt(account, root, messageBytes);
    const answer = await this.#run({ ...call, lane, root, place, chain: [], timer: null, time: this.#timeOf(account) });
    release();
    const bytes = LANE_BYTES + (answer.type === "done" && answer.isSaved ? answer.result.byteLength : 0);
    kept.bytes += bytes - (kept.lanes.get(lane) ?? 0);
    kept.lanes.set(lane, bytes);
    return withoutInternals(answer, call);
  }

  /** Counts an attempt until the returned function is called. A call has the size of its largest attempt. */
  #addAttempt(account: string, id: string, bytes: number): () => void {
    const attempts = this.#attempts.get(id) ?? { count: 0, bytes: 0 };
    this.#attempts.set(id, attempts);
    const growth = Math.max(0, bytes - attempts.bytes);
    attempts.count++;
    attempts.bytes += growth;
    this.#addOpen(account, 1, growth);
    return () => {
      const isLast = --attempts.count === 0;
      if (isLast) this.#attempts.delete(id);
      this.#addOpen(account, -1, isLast ? -attempts.bytes : 0);
    };
  }

  /**
   * Returns an object that always uses the account's time share of the present period of `WINDOW_MS`, because a stream
   * can outlast the period in which it began.
   */
  #timeOf(account: string): NonNullable<ActorCall["time"]> {
    const getShare = (): TimeShare => this.#keptBy(account).time;
    return {
      charge: (workMs) => getShare().charge(workMs),
      get waitMs() {
        return getShare().waitMs;
      },
    };
  }

  #addOpen(account: string, count: number, bytes: number): void {
    const open = this.#open.get(account) ?? { count: 0, bytes: 0 };
    if (open.count + count === 0) this.#open.delete(account);
    else this.#open.set(account, { count: open.count + count, bytes: open.bytes + bytes });
  }

  #keptBy(account: string): Kept {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#windowStartMs >= WINDOW_MS) {
      this.#windowStartMs = nowMs;
      this.#kept.clear();
    }
    const kept = this.#kept.get(account) ?? {
      bytes: 0,
      lanes: new Map(),
      actors: new Set(),
      time: new TimeShare(this.#clock),
    };
    this.#kept.set(account, kept);
    return kept;
  }
}

export function withoutInternals(answer: ActorAnswer, { name, method }: ActorCall): ActorAnswer {
  if (answer.type !== "failed" || answer.error.isPublic) return answer;
  const code = isErrorCode(answer.error.code) ? answer.error.code : "ACTOR_FAILED";
  const message = `${name}.${method}: ${ERROR_CODES[code]}`;
  return { type: "failed", error: { ...answer.error, code, message, details: {} } };
}
