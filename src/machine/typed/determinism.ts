/**
 * Gives the functions of a machine the same clocks and `Math.random` on every replica, as Temporal does for workflows.
 * The replacements must not throw for anything that a logger or tracer uses. Otherwise, if only one node logs, the
 * command would fail only on that node.
 *
 * The globals are replaced only while a function of the machine runs. A copy that the program has made or imported by
 * name earlier is not replaced. `outcomes.ts` detects the differences that such a copy causes.
 */

import { messageOf } from "../../platform/errors.ts";
import { warn } from "../../platform/runtime/warning.ts";
import type { ApplyContext } from "../machine.ts";
import { seededRandom } from "./seeded-random.ts";

/** The place of a command in the log, and the time of its entry. */
export type LogPoint = Pick<ApplyContext, "index" | "position" | "loggedAt" | "elapsedMs">;

/** For functions that replicas run at different entries, such as `snapshot.save`. */
export const START_OF_LOG: LogPoint = { index: 0, position: 0, loggedAt: 0, elapsedMs: 0 };

interface Run {
  readonly point: LogPoint;
  random: (() => number) | null;
}

let running: Run | null = null;
let cryptoCalls = 0;

/** Runs a synchronous function. Until it returns, clocks give the time of the entry, and `Math.random` is seeded. */
export function runDeterministic<T>(point: LogPoint, run: () => T): T {
  const outer = running;
  const before = REPLACEMENTS.map(({ owner, name }) => owner[name]);
  running = { point, random: null };
  for (const { owner, name, substitute } of REPLACEMENTS) assign(owner, name, substitute);
  try {
    return run();
  } finally {
    running = outer;
    let i = 0;
    for (const { owner, name } of REPLACEMENTS) assign(owner, name, before[i++]);
  }
}

/**
 * Returns how often machines have asked for cryptographic random bytes. These bytes are really random, so they differ
 * between replicas.
 */
export const countCryptoCalls = (): number => cryptoCalls;

type Methods = Record<string, unknown>;
type AnyFunction = (...args: unknown[]) => unknown;

/** Assigning is several times faster than `Reflect.set` and `Object.defineProperty`. */
function assign(owner: Methods, name: string, value: unknown): void {
  try {
    owner[name] = value;
  } catch {
    // The program has frozen the object, so the function stays as it is.
  }
}

interface Replacement {
  readonly owner: Methods;
  readonly name: string;
  readonly substitute: unknown;
}

/** The behaviour of a global function while a machine runs. */
type Behaviour = (run: Run, args: readonly unknown[], original: AnyFunction) => unknown;

/**
 * Returns the replacements for some functions of an object. Leaves out the functions that this runtime does not have.
 */
function replace(object: unknown, names: readonly string[], behaviour: Behaviour): Replacement[] {
  return names.flatMap((name) => {
    // Replaces an inherited method on its prototype, because adding and deleting an own property would be slow.
    let owner = object as Methods | null | undefined;
    while (owner != null && !Object.hasOwn(owner, name)) owner = Object.getPrototypeOf(owner);
    if (owner == null) return [];
    const original = owner[name] as AnyFunction;
    const bound = original.bind(object);
    // Outside of a command, the substitute calls the original. A module that is loaded during a command might keep the
    // substitute, and call it later.
    const substitute = new Proxy(original, {
      apply: (_target, _this, args) => (running === null ? bound(...args) : behaviour(running, args, bound)),
    });
    return [{ owner, name, substitute }];
  });
}

const drawSeeded: Behaviour = (run) => {
  // Uses another sequence than `context.random`, whose numbers must not depend on a tracer's calls of `Math.random`.
  run.random ??= seededRandom(run.point.index, -1 - run.point.position);
  return run.random();
};

const drawReal: Behaviour = (_run, args, original) => {
  cryptoCalls++;
  return original(...args);
};

const readHrtime: Behaviour = ({ point }, [since = [0, 0]]) => {
  const [sinceSeconds, sinceNs] = since as [number, number];
  const ns = Math.floor(point.elapsedMs % 1_000) * 1e6 - sinceNs;
  const seconds = Math.floor(point.elapsedMs / 1_000) - sinceSeconds;
  return ns < 0 ? [seconds - 1, ns + 1e9] : [seconds, ns];
};

/**
 * Catches the errors of callbacks that a command schedules. Scheduling can't be forbidden, because loggers write in
 * timers. But a callback that uses the state throws, and that error would crash every node, again at each replay.
 */
const catchLateError: Behaviour = (_run, [callback, ...rest], original) => {
  function guarded(this: unknown, ...args: unknown[]): void {
    const call = async (): Promise<unknown> => (callback as AnyFunction).apply(this, args);
    call().catch((error: unknown) => {
      const remedy = "Commands are synchronous. Use context.setTimer to run another command later.";
      warn(
        "machine-callback-failed",
        `A callback that a command has scheduled has failed: ${messageOf(error)}`,
        remedy,
      );
    });
  }
  return original(guarded, ...rest);
};

const forbid = (message: string) => (): never => {
  throw new Error(message);
};

const dateOfEntry = new Proxy(Date, {
  apply: (target): string => (running === null ? target() : new target(running.point.loggedAt).toString()),
  construct: (target, args, newTarget): Date =>
    Reflect.construct(target, args.length === 0 && running !== null ? [running.point.loggedAt] : args, newTarget),
});

// Cast, because not every supported runtime declares all of these.
const { performance, crypto, process } = globalThis as unknown as Readonly<Record<string, Methods | undefined>>;
const nodeCrypto = globalThis.process?.getBuiltinModule?.("node:crypto");

const REPLACEMENTS: readonly Replacement[] = [
  { owner: globalThis, name: "Date", substitute: dateOfEntry },
  ...replace(Date, ["now"], ({ point }) => point.loggedAt),
  ...replace(performance, ["now"], ({ point }) => point.elapsedMs),
  ...replace(process, ["uptime"], ({ point }) => point.elapsedMs / 1_000),
  ...replace(process, ["hrtime"], readHrtime),
  ...replace(process?.["hrtime"], ["bigint"], ({ point }) => BigInt(Math.floor(point.elapsedMs)) * 1_000_000n),
  ...replace(Math, ["random"], drawSeeded),
  ...replace(crypto, ["randomUUID", "getRandomValues"], drawReal),
  ...replace(nodeCrypto, ["randomUUID", "randomBytes"], drawReal),
  // `randomInt` is forbidden, because a second run of the command might draw the same small number, and so would not
  // reveal that the command depends on it.
  ...replace(
    nodeCrypto,
    ["randomInt"],
    forbid("crypto.randomInt() would give each replica another state: use context.random()."),
  ),
  ...replace(process, ["exit"], forbid("process.exit() would end every node of the cluster: throw an error.")),
  ...replace(globalThis, ["setTimeout", "setInterval", "setImmediate", "queueMicrotask"], catchLateError),
];
