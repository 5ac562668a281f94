/** Shows the progress of a long command on standard error. */

import * as readline from "node:readline";

/** Rewrites one line on a terminal. Elsewhere it prints a new line every ten seconds. */
export class ProgressLine {
  readonly #isSilent: boolean;
  readonly #isTerminal = process.stderr.isTTY === true;
  readonly #intervalMs = this.#isTerminal ? 1_000 : 10_000;
  #shownMs = performance.now();
  #isShown = false;

  constructor({ isSilent = false }: { readonly isSilent?: boolean } = {}) {
    this.#isSilent = isSilent;
  }

  show(text: () => string): void {
    if (this.#isSilent || performance.now() - this.#shownMs < this.#intervalMs) return;
    this.#shownMs = performance.now();
    this.clear();
    if (this.#isTerminal) process.stderr.write(text().slice(0, (process.stderr.columns || 80) - 1));
    else process.stderr.write(`${text()}\n`);
    this.#isShown = this.#isTerminal;
  }

  clear(): void {
    if (!this.#isShown) return;
    readline.clearLine(process.stderr, 0);
    readline.cursorTo(process.stderr, 0);
    this.#isShown = false;
  }
}
