/**
 * Adds the awaiting caller to the stack of a rejected call, as `fs/promises` does. Most errors are created when a
 * message arrives or a timer fires, so their own stacks have no line of the program. The runtime knows the functions
 * that await an async function while that function runs, so a call that succeeds captures nothing.
 */

import { countHandlers } from "../async/handlers.ts";
import { hasBrand } from "../brand.ts";

const ASYNC_FRAME = "\n    at async ";
/** The header of a stack without a message, and the frames of the runtime's event loop. */
const USELESS_LINE = /^Error:? ?$|[ (](node:internal\/|ext:core\/|native:)/;

const programErrors = new WeakSet<object>();

/** Marks an error that a function of the program has thrown, so that the caller gets this same object. */
export function keepIdentity(error: unknown): unknown {
  if (isOwnError(error)) programErrors.add(error);
  return error;
}

const isOwnError = (error: unknown): error is Error => hasBrand(error, "ConclaveError") || hasBrand(error, "Rejection");

/**
 * Returns a copy of a `ConclaveError` or `Rejection` whose stack ends with the functions that await the running async
 * function. It is a copy, because one error can reject many calls, and can be the `reason` of a signal. Other errors
 * are returned as they are.
 */
export function withCaller(error: unknown): unknown {
  if (!isOwnError(error) || programErrors.has(error)) return error;
  const copy = new Error();
  Error.captureStackTrace?.(copy, withCaller);
  const origin = error.stack;
  const callers = copy.stack;
  // A program can replace `Error.prepareStackTrace`, so that stacks are not strings.
  if (typeof origin !== "string" || typeof callers !== "string") return error;
  // Drops the async frames of the origin, because they might be those of another call.
  const end = origin.indexOf(ASYNC_FRAME, origin.indexOf(error.message) + error.message.length);
  const lines = callers.split("\n").filter((line) => !USELESS_LINE.test(line));
  const value = [end === -1 ? origin : origin.slice(0, end), ...lines].join("\n");
  const fields = { ...Object.getOwnPropertyDescriptors(error), stack: { value, writable: true, configurable: true } };
  return Object.defineProperties(Object.setPrototypeOf(copy, Object.getPrototypeOf(error)), fields);
}

/** Settles like a call, one microtask later. It does not use `catch`, in whose callback Bun knows no callers. */
export async function withAsyncStack<T>(call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (error) {
    throw withCaller(error);
  }
}

/** Like `withAsyncStack`, for a call that must not cause an unhandled rejection if the program does not await it. */
export function withAsyncStackIfAwaited<T>(call: Promise<T>): Promise<T> {
  const named = withAsyncStack(call);
  // Adds the handler only after the stack was captured, because V8 does not follow a promise that has two handlers.
  call.catch(() => void named.catch(() => {}));
  return named;
}

/** Like `withAsyncStackIfAwaited`, but passes an error that the program does not get to `report`. */
export function reportUnlessAwaited<T>(call: Promise<T>, report: (error: unknown) => void): Promise<T> {
  const named = countHandlers(withAsyncStack(call));
  call.catch(() => void named.catch((error) => named.handlerCount === 1 && report(error)));
  return named;
}

/**
 * Applies `withAsyncStack` to the promises and async generators that the methods of an object or prototype return.
 * @param except a method that names its caller itself
 */
export function addAsyncStacks<T extends object>(target: T, except?: keyof T): T {
  for (const key of Reflect.ownKeys(target)) {
    const method: unknown = Object.getOwnPropertyDescriptor(target, key)?.value;
    if (typeof method !== "function" || key === "constructor" || key === except) continue;
    Reflect.set(target, key, wrap(method as Method));
  }
  return target;
}

type Method = (this: unknown, ...args: unknown[]) => unknown;

function wrap(method: Method): Method {
  return function (...args) {
    const result = method.apply(this, args);
    if (result instanceof Promise) return withAsyncStack(result);
    if (isAsyncGenerator(result)) result.next = wrap(result.next);
    return result;
  };
}

const isAsyncGenerator = (value: unknown): value is { next: Method } =>
  (value as { [Symbol.toStringTag]?: string } | null | undefined)?.[Symbol.toStringTag] === "AsyncGenerator";
