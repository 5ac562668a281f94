/** Runs commands without the REPL: a single one, or one per line of the standard input. */

import { linkAbort } from "../../../base/async/abort.ts";
import { rejectOnAbort } from "../../../base/async/wait.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { widthOfStream, wrap, wrapError } from "../output/layout.ts";
import { errorText, jsonText } from "../output/text.ts";
import { isQuit, type ReplCommand, type ReplContext, type SplitLine, splitLine } from "./command.ts";
import { runCommand } from "./commands.ts";
import type { Line } from "./input.ts";

/** Writes results to the standard output, and errors to the standard error. */
export class Pipe {
  readonly #commands: readonly ReplCommand[];
  readonly #context: ReplContext;
  /** Aborted with the context's signal, and when the output is closed. */
  readonly #outputSignal: AbortSignal;
  /** Resolves when the standard output has taken the last text. */
  #written = Promise.resolve();
  #hasFailed = false;

  /** @param isJson prints each result as one line of JSON */
  constructor(commands: readonly ReplCommand[], context: Omit<ReplContext, "print">, isJson: boolean) {
    const write = (text: string): void => {
      this.#written = new Promise((resolve) => process.stdout.write(`${text}\n`, () => resolve()));
    };
    const print = (text: string): void => write(wrap(text, widthOfStream(process.stdout)));
    const output = isJson ? { print: () => {}, emit: (result: unknown) => write(jsonText(result)) } : { print };
    const closed = new AbortController();
    process.stdout.once("error", () => closed.abort());
    this.#outputSignal = linkAbort(closed, context.signal);
    this.#commands = commands;
    this.#context = { ...context, ...output, onEndless: () => this.#outputSignal };
  }

  /** Whether a command has failed, other than by the abort of the context's signal. */
  get hasFailed(): boolean {
    return this.#hasFailed;
  }

  /** Runs one command, and prints its error if it fails. @throws unexpected errors */
  async runWords(words: readonly string[]): Promise<void> {
    try {
      await this.#run({ words });
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      this.#report(error);
    }
    await this.#flush();
  }

  /** Runs each line after the previous one has ended. Returns whether it has stopped at `quit`. @throws read errors */
  async runLines(lines: AsyncIterable<Line>): Promise<boolean> {
    let number = 0;
    for await (const line of lines) {
      if (this.#context.signal.aborted) break;
      number++;
      try {
        if (typeof line !== "string") throw line;
        const split = splitLine(line);
        if (isQuit(split.words)) return true;
        if (split.words.length > 0) await this.#run(split);
      } catch (error) {
        this.#report(error, `Line ${number}: `);
      }
      await this.#flush();
    }
    return false;
  }

  async #run(line: SplitLine): Promise<void> {
    const result = await runCommand(this.#commands, line, { ...this.#context, width: widthOfStream(process.stdout) });
    if (result !== undefined) this.#context.emit?.(result);
  }

  #report(error: unknown, place?: string): void {
    process.stderr.write(`${wrapError(errorText(error, place))}\n`);
    if (!this.#context.signal.aborted) this.#hasFailed = true;
  }

  /** Waits for a slow reader, so that the output neither piles up in memory nor is cut off when the process exits. */
  async #flush(): Promise<void> {
    await rejectOnAbort(this.#written, this.#outputSignal).catch(() => {});
  }
}
