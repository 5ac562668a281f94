/** Functions for test programs. They report events as lines of JSON, and execute calls of the test. */

import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { ConclaveError } from "../../../src/index.ts";

/** Returns the settings from the command line. */
export const readSettings = <T>(): T => JSON.parse(process.argv.at(-1) ?? "");

/** Reports an event. The output is written at once, even if the event loop is blocked afterwards. */
export const report = (type: string, fields: object = {}): void => console.log(JSON.stringify({ type, ...fields }));

/** The functions that the test can call. */
export type Functions = Readonly<Record<string, (args: never) => unknown>>;

interface FunctionCall {
  readonly call: number;
  readonly name: string;
  readonly args: unknown;
}

/** Executes the calls that arrive on standard input. Exits when it closes, because then the test has ended. */
export function serveCalls(functions: Functions): void {
  const execute = async ({ call, name, args }: FunctionCall): Promise<void> => {
    try {
      report("result", { call, value: await functions[name]?.(args as never) });
    } catch (error) {
      report("result", { call, error: codeOf(error) });
    }
  };
  createInterface({ input: process.stdin })
    .on("line", (line) => void execute(JSON.parse(line)))
    .on("close", () => process.exit(1));
}

/** Longer than any test blocks a program. After this time, the test was killed. */
const MAX_BLOCKED_MS = 30_000;

/** Blocks the event loop until a file exists. */
export function blockUntilExists(file: string, work: () => void = () => {}): void {
  const startMs = performance.now();
  while (!existsSync(file)) {
    work();
    if (performance.now() > startMs + MAX_BLOCKED_MS) process.exit(1);
  }
}

export const codeOf = (error: unknown): string => (error instanceof ConclaveError ? error.code : String(error));

/** Prints the error and exits. */
export function fail(error: unknown): never {
  console.error(error instanceof ConclaveError ? `${error.code} ${error.message}` : error);
  process.exit(1);
}
