/** Calls the function of a method, with checked arguments. */

import { withoutContext } from "../../../base/async/async-context.ts";
import { remedyFor } from "../../../base/codec/program-values.ts";
import { decodeAndMeasure, decodeUntrusted } from "../../../base/codec/value-codec.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../../../base/errors.ts";
import { MAX_RESPONSE_BYTES } from "../../../base/limits.ts";
import { formatStack } from "../../../base/stack.ts";
import { type TraceContexts, tracing } from "../../../base/tracing.ts";
import { warn } from "../../../base/warning.ts";
import { schemaOf, validateArgs } from "../../../machine/typed/validate-args.ts";
import { HANDLED_BYTES_PER_MS } from "../../../security/token-rates.ts";
import type { AnyActor } from "../definition.ts";
import { isSentCall } from "../machine/state.ts";
import { type ActorCall, type CallUsage, InvalidCall } from "../messages.ts";
import type { CallContext, CallEffects } from "./call-context.ts";
import { encodeWithinLimit } from "./encode.ts";
import { isThenable, type MethodRun } from "./method-run.ts";
import type { Hook } from "./user-hooks.ts";

/** The outcome of a method that has returned. */
export interface MethodOutcome {
  /** The encoded return value. */
  readonly result: Uint8Array;
  readonly state: object;
  readonly effects: CallEffects;
}

const FAILED = new ConclaveError("ABORTED", "The method has failed.");

/**
 * Checks the arguments of a call, runs its method, and returns the result with the method's changes.
 *
 * @param produce sends the items of a streaming method to the caller. Null for a hook, and for a scheduled or one-way
 * call, which have no caller
 */
export async function callMethod(
  { definition, environment }: { readonly definition: AnyActor; readonly environment: ClientEnvironment },
  from: MethodRun,
  context: CallContext,
  produce: ((items: AsyncIterable<unknown>) => Promise<void>) | null,
): Promise<MethodOutcome> {
  const { call } = from;
  const { name, method, traceparent, usage, hookUser } = call;
  from.throwIfAborted();
  const startMs = environment.clock.nowMs();
  let args: readonly unknown[];
  try {
    args = hookUser === undefined ? checkCall(definition, call, produce === null) : [hookUser];
  } finally {
    usage?.addTime(environment.clock.nowMs() - startMs);
  }
  const found = hookUser === undefined ? definition.methods[method] : (definition[method as Hook] ?? (() => {}));
  const body = found as (context: unknown, ...args: readonly unknown[]) => unknown;
  const checkReturned = (value: unknown): unknown => {
    if (!isAsyncIterable(value)) from.checkInnerCalls();
    return value;
  };
  const run = async (): Promise<unknown> => {
    const returned = body(context, ...args);
    const checked = isThenable(returned) ? Promise.resolve(returned).then(checkReturned) : checkReturned(returned);
    const value = await from.waitFor(checked);
    if (hookUser !== undefined) return undefined;
    if (!isAsyncIterable(value)) return value;
    await (produce === null ? from.waitFor(dropItems(value, from)) : produce(value));
    return from.checkInnerCalls();
  };
  const trace: TraceContexts["conclave.actor"] = { phase: "run", name, method, traceparent };
  try {
    const runTraced = () => withoutContext(() => tracing.actor.trace(trace, () => trace.around?.(run) ?? run()));
    const value = await (environment.wrapHandler?.(runTraced) ?? runTraced)();
    const result = encodeWithinLimit("result", value, MAX_RESPONSE_BYTES);
    usage?.addBytes(result.byteLength);
    return { result, state: context.state, effects: context.takeFinalEffects() };
  } catch (error) {
    // An aborted method might ignore its signal and keep its memory, so the rate limits how often a user can cause that.
    if (from.isAborted) usage?.addPenalty(usage.memoryBytes / HANDLED_BYTES_PER_MS);
    from.abort(FAILED); // Cancels the method's open calls of other actors, and prevents new calls.
    throw error;
  } finally {
    from.end();
    context.end();
  }
}

/** The maximum number of arguments of a call. Spreading a very long list into a function would overflow the stack. */
const MAX_ARGS = 1_000;

/** Returns the arguments for the method. @throws InvalidCall `INVALID_ARGUMENT`, `FORBIDDEN`, `MACHINE_INACTIVE` */
function checkCall(definition: AnyActor, call: ActorCall, isScheduled: boolean): readonly unknown[] {
  const { name: type, version = 1, methods, private: hidden = [], forViewers = [] } = definition;
  const { method, chain } = call;
  if (!Object.hasOwn(methods, method)) {
    const missing = `Version ${version} of the actors "${type}" has no method "${method}"`;
    if (isScheduled)
      warn("method-missing", `${missing}. Its scheduled and one-way calls are repeated until a version has it.`);
    if (call.version <= version) throw new InvalidCall("INVALID_ARGUMENT", `${missing}.`);
    throw new InvalidCall("MACHINE_INACTIVE", `${missing}. Call it when all processes have version ${call.version}.`);
  }
  if (hidden.includes(method) && !isScheduled && chain.length === 0) {
    throw new InvalidCall("FORBIDDEN", `${type}.${method} is private: only \`schedule\` and other actors can call it.`);
  }
  if (call.isViewer && !forViewers.includes(method)) {
    throw new InvalidCall("FORBIDDEN", `A viewer can't call ${type}.${method}, because it is not in \`forViewers\`.`);
  }
  if (call.user !== null && schemaOf(definition, method) === undefined) {
    const problem = `A page can't call ${type}.${method}, because the method has no schema in \`args\`.`;
    const remedy = `To open it to the actor's users, list its arguments, as in \`args: { ${method}: v.tuple([]) }\`.`;
    throw new InvalidCall("FORBIDDEN", `${problem} ${remedy}`);
  }
  const args = decodeArgs(call);
  try {
    const isOwn = isScheduled && !isSentCall(call.conversation);
    return isOwn ? args : (validateArgs(definition, method, args) as readonly unknown[]);
  } catch (error) {
    throw hasCode(error, "INVALID_ARGUMENT") ? new InvalidCall(error.code, error.message) : error;
  }
}

function decodeArgs({ name, method, args, user, usage }: ActorCall): readonly unknown[] {
  try {
    const decoded = user === null ? decodeUntrusted(args) : decodeForUser(args, usage);
    if (Array.isArray(decoded) && decoded.length <= MAX_ARGS) return decoded;
    throw new TypeError(`the arguments must be a list of at most ${MAX_ARGS} values`);
  } catch (error) {
    throw new InvalidCall("INVALID_ARGUMENT", `${name}.${method}: ${messageOf(error)}.${remedyFor(error)}`);
  }
}

function decodeForUser(args: Uint8Array, usage: CallUsage | null): unknown {
  const { value, memoryBytes } = decodeAndMeasure(args);
  usage?.addMemory(memoryBytes);
  return value;
}

/** Warns that a hook, or the method of a scheduled or one-way call, has failed, because no caller gets its error. */
export function warnOfFailure(
  { definition, environment }: { readonly definition: AnyActor; readonly environment: ClientEnvironment },
  { name, method, conversation, hookUser }: ActorCall,
  error: unknown,
): void {
  const kind = isSentCall(conversation) ? "A one-way call of" : "A scheduled call of";
  (environment.warn ?? warn)(
    `call-repeated ${definition.name}`,
    `${hookUser === undefined ? kind : "The hook"} ${definition.name}.${method} has failed, and is repeated.`,
    `${name}: ${formatStack(error)}`,
  );
}

const isAsyncIterable = (value: unknown): value is AsyncIterable<unknown> =>
  typeof value === "object" && value !== null && Symbol.asyncIterator in value;

async function dropItems(items: AsyncIterable<unknown>, { signal }: MethodRun): Promise<void> {
  for await (const _ of items) if (signal.aborted) return;
}
