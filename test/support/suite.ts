/** Test suites on top of uvu: a test that hangs fails after a time limit, and slow tests can be left out. */

import { type Context, suite as uvuSuite } from "uvu";
import { forgetWarnings } from "../../src/base/warning.ts";
import { PLATFORM_VARIABLES } from "../../src/os/process/host.ts";
import { threads } from "../../src/os/thread/start.ts";
import { skipStalls } from "./steady-clock.ts";
import type { TestKind } from "./test-files.ts";
import { inVirtualTime, type VirtualHost } from "./virtual-time.ts";

// Nodes run without a thread, because a thread would have neither virtual time nor the steady clock. Tests of the
// thread pass `thread: true`, or start programs.
threads.isDefault = false;
// On a hosting platform, the tests and the programs that they start would otherwise count as production.
for (const variable of PLATFORM_VARIABLES) delete process.env[variable];

/** The limit only has to end tests that hang, so it is long enough for a very busy host. */
const TEST_TIMEOUT_MS = 120_000;
const SLOW_TIMEOUT_MS = 600_000;
const VIRTUAL_TIMEOUT_MS = 300_000;

/** The kinds of tests that test/run.ts has selected. A test file that is run directly runs all of its tests. */
const KINDS = process.env["CONCLAVE_TESTS"]?.split(",");
const isSelected = (kind: TestKind): boolean => KINDS?.includes(kind) ?? true;

/** True if slow tests are left out. A file that then does less needs the tag `@heavy`, so that it also runs in full. */
export const IS_QUICK_RUN = !isSelected("slow");

/** True if the tests of the full tier run. */
export const IS_FULL_RUN = isSelected("full");

/** Returns how often a property is tested with random values: with `npm test`, a tenth of `all`. */
const runs = (all: number): number => (IS_QUICK_RUN ? Math.ceil(all / 10) : all);

/** `timeoutMs` raises the time limit. For a test in virtual time, it is virtual time too. */
type AddTest<Args extends unknown[] = []> = (
  name: string,
  body: (...args: Args) => void | Promise<void>,
  options?: { readonly timeoutMs?: number },
) => void;

type AddVirtualTest = AddTest<[host: VirtualHost]>;
type AddRandomTest = AddTest<[runs: typeof runs]>;

export type Suite = AddTest & SuiteMethods;

interface SuiteMethods {
  /** Adds a test in virtual time: see virtual-time.ts. With `slow`, `npm test` leaves it out. */
  virtual: AddVirtualTest & { slow: AddVirtualTest; random: AddRandomTest };
  /** Adds a test in real time, with real sockets and files. Its clock skips stalls: see steady-clock.ts. */
  real: AddTest;
  /** Adds a test with random values, which is both quick and slow. Its body gets `runs` for the number of values. */
  random: AddRandomTest;
  /** Adds a test in real time that `npm test` leaves out, because faster tests cover the same. */
  slow: AddTest;
  /** Adds a slow test that `.ci/run` leaves out without `--full`, because a shorter test covers the same. */
  full: AddTest;
  /** Adds a test that cannot run here, and prints the reason. */
  skip(name: string, reason: string): void;
  /** Like `skip`, for a slow test. `npm test` would not run it anyway, and so does not report it. */
  skipSlow(name: string, reason: string): void;
  /** Adds a test in real time, or skips it if there is a reason. */
  skipIf(reason: string | null): AddTest & { slow: AddTest };
  /** Prints lines that `test/run.ts` shows even if all tests pass, for example measurements. */
  note(lines: readonly string[]): void;
  after(hook: () => void | Promise<void>): void;
  run(): void;
}

const cleanUps: (() => void)[] = [];

/** Calls a function when the current test has ended. The last one runs first, so that nested replacements are undone. */
export const afterTest = (cleanUp: () => void): void => void cleanUps.push(cleanUp);

function withTimeout(body: () => void | Promise<void>, name: string, timeoutMs: number): () => Promise<void> {
  return async () => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const timeout = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error(`"${name}" did not end within ${timeoutMs} ms`)), timeoutMs);
    });
    forgetWarnings();
    try {
      await Promise.race([body(), timeout]);
    } catch (error) {
      // uvu prints no cause, and that is where fast-check puts the error of a counterexample.
      if (error instanceof Error && error.cause instanceof Error) {
        Object.defineProperty(error, "message", { value: `${error.message}\nCause: ${error.cause.stack}` });
      }
      // uvu expects `details` to be a diff, and crashes if it is not a string.
      const hasOtherDetails = error instanceof Error && "details" in error && typeof error.details !== "string";
      throw hasOtherDetails ? new Error(String(error), { cause: error }) : error;
    } finally {
      clearTimeout(timer);
      for (const cleanUp of cleanUps.splice(0).reverse()) cleanUp();
    }
  };
}

/** Returns a suite, whose tests run one after the other. */
export function suite(title: string): Suite {
  const tests = uvuSuite<Context>(title);
  const add: AddTest = (name, body, options = {}) => {
    tests(name, withTimeout(body, `${title}: ${name}`, Math.max(options.timeoutMs ?? 0, TEST_TIMEOUT_MS)));
  };
  const leaveOut = (name: string): void => tests.skip(name);
  const toVirtual =
    (addTest: AddTest): AddVirtualTest =>
    (name, body, { timeoutMs = 0 } = {}) =>
      addTest(name, () => inVirtualTime(body, Math.max(timeoutMs, VIRTUAL_TIMEOUT_MS)));
  const addSlow: AddTest = (name, body, { timeoutMs = 0 } = {}) =>
    add(name, body, { timeoutMs: Math.max(timeoutMs, SLOW_TIMEOUT_MS) });
  const addSteady: AddTest = (name, body, options) => {
    const run = (): void | Promise<void> => {
      afterTest(skipStalls());
      return body();
    };
    add(name, run, options);
  };
  const real: AddTest = isSelected("real") ? addSteady : leaveOut;
  const slow: AddTest = isSelected("slow") ? addSlow : leaveOut;
  const toRandom =
    (kind: TestKind, addTest: AddTest): AddRandomTest =>
    (name, body, options) =>
      isSelected(kind) || isSelected("slow") ? addTest(name, () => body(runs), options) : leaveOut(name);
  const skip = (name: string, reason: string): void => {
    console.log(`skipped: ${title}: ${name} (${reason})`);
    tests.skip(name);
  };
  const skipSlow = isSelected("slow") ? skip : leaveOut;
  return Object.assign<AddTest, SuiteMethods>((...test) => real(...test), {
    virtual: Object.assign(toVirtual(isSelected("virtual") ? add : leaveOut), {
      slow: toVirtual(slow),
      random: toRandom("virtual", toVirtual(add)),
    }),
    real,
    random: toRandom("real", addSteady),
    slow,
    full: IS_FULL_RUN ? addSlow : leaveOut,
    skip,
    skipSlow,
    skipIf: (reason) => {
      if (reason === null) return Object.assign(real.bind(null), { slow });
      return Object.assign((name: string) => skip(name, reason), { slow: (name: string) => skipSlow(name, reason) });
    },
    note: (lines: readonly string[]): void => console.log(["", ...lines].join("\nnote: ")),
    after: (hook: () => void | Promise<void>): void => tests.after(async () => hook()),
    run: (): void => tests.run(),
  });
}

/** Returns a suite whose tests run in virtual time, unless they are added with `real` or `slow`. */
export function virtualSuite(title: string): AddVirtualTest & SuiteMethods {
  const methods: SuiteMethods = suite(title);
  return Object.assign<AddVirtualTest, SuiteMethods>((...test) => methods.virtual(...test), methods);
}
