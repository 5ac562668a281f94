/** Errors that end a benchmark with a message of one line, without a stack trace. */

export class Failure extends Error {
  override readonly name = "Failure";
  /**
   * `WRONG_RESULT` if the store has returned an impossible result, `FAILED` if a process has ended, `INTERRUPTED` after
   * Ctrl-C, or the code of a client's error.
   */
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

export const wrongResult = (message: string): Failure => new Failure("WRONG_RESULT", message);
export const failed = (message: string): Failure => new Failure("FAILED", message);
/** The error for a child process that Ctrl-C has ended before the child had installed its signal handler. */
export const interrupted = (): Failure => new Failure("INTERRUPTED", "The benchmark was interrupted.");
