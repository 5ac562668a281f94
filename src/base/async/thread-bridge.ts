/** Lets two threads call each other's functions. Arguments and results are copied, and arrive in order. */

import type { ProgramThread } from "../environment.ts";
import { ConclaveError, isError, isErrorCode, messageOf } from "../errors.ts";

type Functions = Readonly<Record<string, (...args: never[]) => unknown>>;

/** An error as plain data. A structured clone of the error itself would lose its class, its code and its details. */
export interface SentError {
  readonly name: string;
  readonly message: string;
  readonly stack: string;
  readonly code?: unknown;
  readonly details?: ConclaveError["details"] | undefined;
  readonly cause?: SentError | undefined;
}

/** No field is optional, because a missing field could be inherited. */
type Message =
  | { readonly name: string; readonly args: readonly unknown[]; readonly id: number | null }
  | { readonly name: null; readonly id: number; readonly result: unknown; readonly error: SentError | null };

/** The maximum number of unanswered calls of `ask`. It bounds the memory while the other thread is blocked. */
const MAX_CALLS = 10_000;
const MAX_CAUSES = 4;

export class Bridge<Remote extends Functions> {
  readonly #port: Pick<ProgramThread, "postMessage">;
  readonly #calls = new Map<number, { resolve(result: unknown): void; reject(error: unknown): void }>();
  #lastId = 0;

  constructor(port: Pick<ProgramThread, "postMessage">) {
    this.#port = port;
  }

  /** Calls a function of the other thread without a response. The caller has to bound these calls. */
  tell<Name extends keyof Remote & string>(name: Name, ...args: Parameters<Remote[Name]>): void {
    this.#post({ name, args, id: null });
  }

  /** Never settles if the other thread ends first. @throws the error of the function, or ConclaveError `BUSY` */
  ask<Name extends keyof Remote & string>(
    name: Name,
    ...args: Parameters<Remote[Name]>
  ): Promise<Awaited<ReturnType<Remote[Name]>>> {
    return new Promise((resolve, reject) => {
      if (this.#calls.size >= MAX_CALLS) throw new ConclaveError("BUSY", "The other thread does not respond.");
      const id = ++this.#lastId;
      this.#post({ name, args, id });
      this.#calls.set(id, { resolve, reject });
    });
  }

  /**
   * Returns the listener for the messages of the port.
   *
   * @param functions the functions that the other thread can call
   */
  serve(functions: Functions): (message: Message) => void {
    return (message) => {
      if (message.name !== null) {
        const { name, args, id } = message;
        const run = (): unknown => functions[name]?.(...(args as never[]));
        if (id === null) run();
        else void this.#respond(id, run);
        return;
      }
      const call = this.#calls.get(message.id);
      this.#calls.delete(message.id);
      if (message.error === null) call?.resolve(message.result);
      else call?.reject(fromSentError(message.error));
    };
  }

  async #respond(id: number, run: () => unknown): Promise<void> {
    try {
      this.#post({ name: null, id, result: await run(), error: null });
    } catch (error) {
      this.#post({ name: null, id, result: null, error: toSentError(error) });
    }
  }

  #post(message: Message): void {
    this.#port.postMessage(message);
  }
}

export function toSentError(error: unknown, maxCauses = MAX_CAUSES): SentError {
  if (!isError(error)) return { name: "Error", message: messageOf(error), stack: "" };
  const { name, message, stack = "", cause } = error;
  return {
    name,
    message,
    stack,
    code: "code" in error && typeof error.code === "string" ? error.code : undefined,
    details: error instanceof ConclaveError ? error.details : undefined,
    cause: cause === undefined || maxCauses === 0 ? undefined : toSentError(cause, maxCauses - 1),
  };
}

export function fromSentError({ name, message, stack, code, details, cause: sentCause }: SentError): Error {
  const cause = sentCause === undefined ? {} : { cause: fromSentError(sentCause) };
  const error =
    details !== undefined && typeof code === "string" && isErrorCode(code)
      ? new ConclaveError(code, message, { ...cause, details })
      : Object.assign(new Error(message, cause), { name }, code === undefined ? {} : { code });
  return Object.assign(error, { stack });
}
