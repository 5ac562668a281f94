/** Errors that end a benchmark with one line. */

export class Failure extends Error {
  override readonly name = "Failure";
  /** `WRONG_ANSWER`: the store returned an impossible result. `FAILED`: a process has ended. Or the code of a client's error. */
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

export const wrongAnswer = (message: string): Failure => new Failure("WRONG_ANSWER", message);
export const failed = (message: string): Failure => new Failure("FAILED", message);
/** Ctrl-C has ended a child process before it could ignore it. */
export const interrupted = (): Failure => new Failure("INTERRUPTED", "The benchmark was interrupted.");
