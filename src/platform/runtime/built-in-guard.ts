/**
 * Runs the functions of machines and actors between two checks of the built-in objects: see `built-ins.ts`.
 *
 * While a method waits at an `await`, the rest of the program runs too, so the source of a write is uncertain. Such a
 * write is blamed on the method if the method's input contains a name like "__proto__" (`INHERITED_NAME`).
 */

import { isObject } from "../codec/plain-value.ts";
import { checkBuiltIns, type Writer } from "./built-ins.ts";

/**
 * Matches the property names that lead to built-in constructors, prototypes and methods. It ignores such a word within
 * a sentence, which can't be a property path.
 */
const INHERITED_NAME =
  /__proto__|constructor prototype|(?<!\w ?)(constructor|toString|valueOf|hasOwnProperty)(?! ?\w)|\.(call|apply|bind)$/i;

/** The number of methods that wait at an `await`, and the number of those whose input has had an `INHERITED_NAME`. */
const waiting = { all: 0, withName: 0 };

/** Set while `shareChecks` runs. */
let batch: { hasChecked: boolean } | null = null;

/** Runs a synchronous function, and undoes its writes to built-in objects. */
export function keepBuiltIns<T>(run: () => T): T {
  if (batch?.hasChecked !== true) checkBuiltIns(findWaitingWriter());
  if (batch !== null) batch.hasChecked = true;
  try {
    return run();
  } finally {
    checkBuiltIns("call", batch !== null);
  }
}

/**
 * Applies the commands of one log entry with fewer checks. No other code runs between two commands, so one quick check
 * between them is enough.
 */
export function shareChecks<T>(apply: () => T): T {
  const own = { hasChecked: false };
  batch = own;
  try {
    return apply();
  } finally {
    batch = null;
    if (own.hasChecked) checkBuiltIns("call");
  }
}

/** Runs the methods of one actor, and undoes their writes to built-in objects. */
export class BuiltInGuard {
  /**
   * Whether any input so far has contained an `INHERITED_NAME`. This stays true, because a method might have stored the
   * name.
   */
  #hasName = false;

  /** Searches arguments or a loaded state for an `INHERITED_NAME`. Call it before a method gets them. */
  inspect(input: unknown): void {
    this.#hasName ||= hasInheritedName(input);
  }

  /** Like `keepBuiltIns`. If the method returns a promise, also undoes its writes until that has settled. */
  run<T>(method: () => T): T {
    const hasName = this.#hasName;
    const end = (): void => {
      checkBuiltIns(findWaitingWriter());
      countWaiting(-1, hasName);
    };
    return keepBuiltIns(() => {
      let result: T | undefined;
      countWaiting(1, hasName);
      try {
        result = hasName && awaitHook !== null ? awaitHook.run(method) : method();
        return result;
      } finally {
        if (result instanceof Promise) result.then(end, end);
        else countWaiting(-1, hasName);
      }
    });
  }
}

/** Undoes the writes of methods that still wait, before other code works with the built-in objects. */
export function restoreBuiltIns(): void {
  if (waiting.withName > 0) checkBuiltIns("call");
}

function findWaitingWriter(): Writer {
  if (waiting.withName > 0) return "call";
  return waiting.all > 0 ? "unknown" : "program";
}

function countWaiting(change: 1 | -1, hasName: boolean): void {
  waiting.all += change;
  if (!hasName) return;
  restoreBuiltIns(); // Restore first, because starting or stopping the hook calls built-in methods.
  waiting.withName += change;
  if (waiting.withName > 0) awaitHook ??= startAwaitHook();
  else {
    awaitHook?.stop();
    awaitHook = null;
  }
}

/** Restores the built-in objects at each `await` of the functions that it runs. */
interface AwaitHook {
  run<T>(run: () => T): T;
  stop(): void;
}

/** A hook slows down all promises of the process, so it exists only while a function with an `INHERITED_NAME` waits. */
let awaitHook: AwaitHook | null = null;

/**
 * Returns null on Bun, which has no promise hooks. There, the built-in objects are restored when a mailbox next
 * processes messages.
 */
function startAwaitHook(): AwaitHook | null {
  const builtin = globalThis.process?.getBuiltinModule;
  if (builtin === undefined || "Bun" in globalThis) return null;
  const isInFunction = new (builtin("node:async_hooks").AsyncLocalStorage)<true>();
  const stopHook = builtin("node:v8").promiseHooks.onAfter(() => isInFunction.getStore() && restoreBuiltIns());
  return {
    run: (run) => isInFunction.run(true, run),
    stop: () => {
      stopHook();
      isInFunction.disable();
    },
  };
}

const utf8 = new TextDecoder();

function hasInheritedName(value: unknown): boolean {
  if (typeof value === "string") return INHERITED_NAME.test(value);
  if (value instanceof Uint8Array) return INHERITED_NAME.test(utf8.decode(value));
  if (!isObject(value) || ArrayBuffer.isView(value)) return false;
  if (Array.isArray(value)) return value.some(hasInheritedName);
  return hasInheritedName(value instanceof Map || value instanceof Set ? [...value] : Object.entries(value));
}
