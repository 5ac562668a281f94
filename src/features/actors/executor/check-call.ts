/** Checks a call against the definition of its actor, before the method runs. */

import { validateArgs } from "../../../machine/typed/validate-args.ts";
import { decodeAndMeasure, decodeUntrusted } from "../../../platform/codec/value-codec.ts";
import { hasCode, messageOf } from "../../../platform/errors.ts";
import { warn } from "../../../platform/runtime/process/warning.ts";
import type { AnyActor } from "../definition.ts";
import { isSentCall } from "../machine/state.ts";
import { type ActorCall, type CallUsage, InvalidCall } from "../messages.ts";

/** The maximum number of arguments of a call. Spreading a very long list into a function would overflow the stack. */
const MAX_ARGS = 1_000;

/** Returns the arguments for the method. @throws InvalidCall `INVALID_ARGUMENT`, `FORBIDDEN`, `MACHINE_INACTIVE` */
export function checkCall(definition: AnyActor, call: ActorCall, isScheduled: boolean): readonly unknown[] {
  const { name: type, version = 1, methods, private: hidden = [] } = definition;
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
    throw new InvalidCall("INVALID_ARGUMENT", `${name}.${method}: ${messageOf(error)}`);
  }
}

function decodeForUser(args: Uint8Array, usage: CallUsage | null): unknown {
  const { value, memoryBytes } = decodeAndMeasure(args);
  usage?.addMemory(memoryBytes);
  return value;
}
