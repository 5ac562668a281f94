/** Compares a run of BullMQ's tests with the list of known failures. */

import * as path from "node:path";

/** The parts of vitest's report in JSON that the script reads. */
export interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly assertionResults: readonly { status: string; fullName: string; failureMessages: readonly string[] }[];
  }[];
}

/** An entry of `known-failures.json`. */
export interface KnownFailures {
  readonly reason: string;
  /** Each test as `file: full name`. */
  readonly tests?: readonly string[];
  /** Errors outside of tests, such as unhandled rejections, each as `file: message`. */
  readonly errors?: readonly string[];
}

export interface Run extends Report {
  /** The names of the files that were meant to run. */
  readonly files: readonly string[];
  /** The errors outside of tests: unhandled errors, and those of loading a file or of the hooks of a suite. */
  readonly errors: readonly { readonly file: string; readonly message: string }[];
}

export const nameOf = (file: string): string => path.basename(file, ".test.ts");
const firstLine = (text = ""): string => text.split("\n")[0] ?? "";

/** Returns the problems that fail the run, and the listed tests that have passed. */
export function judge({ files, testResults, errors }: Run, known: readonly KnownFailures[]) {
  const knownTests = new Set(known.flatMap((entry) => entry.tests ?? []));
  const knownErrors = new Set(known.flatMap((entry) => entry.errors ?? []));
  const tests = testResults.flatMap(({ name, assertionResults }) =>
    assertionResults.map((test) => ({ ...test, file: nameOf(name), id: `${nameOf(name)}: ${test.fullName}` })),
  );
  const started = tests.filter(({ status }) => status !== "skipped" && status !== "todo");
  const problems = [
    ...files.filter((name) => !tests.some(({ file }) => file === name)).map((name) => `${name}: has no results`),
    ...started
      .filter(({ id, status }) => status !== "passed" && !(status === "failed" && knownTests.has(id)))
      .map(({ id, failureMessages }) => `${id}\n  ${firstLine(failureMessages[0] ?? "The test has not ended.")}`),
    ...errors.map(({ file, message }) => `${nameOf(file)}: ${firstLine(message)}`).filter((id) => !knownErrors.has(id)),
    ...(started.length === 0 ? ["No test has run."] : []),
  ];
  const unexpectedPasses = started
    .filter(({ id, status }) => status === "passed" && knownTests.has(id))
    .map(({ id }) => id);
  return { problems, unexpectedPasses };
}
