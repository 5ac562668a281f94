/**
 * Replaces clocks, random numbers and I/O by functions that throw while a command runs. Without this, a machine that
 * calls `Date.now()` gives each replica another state.
 *
 * A function that the program has copied or imported by name before is not replaced. Only a lasting change of the
 * globals could do that, and it would affect all other code. `outcomes.ts` detects what gets through.
 */

const ADVICE = {
  time: "would give each replica another state: use context.elapsedMs for durations, context.loggedAt for the time of day",
  random: "would give each replica another state: use context.random() or context.id()",
  async:
    "would give each replica another state: commands are synchronous; use context.setTimer to run another command later",
  exit: "would end every node of the cluster: throw an error",
} as const;

class NondeterminismError extends Error {
  override readonly name = "NondeterminismError";
}

function throwing(call: string, advice: keyof typeof ADVICE): () => never {
  return () => {
    throw new NondeterminismError(`${call} ${ADVICE[advice]}.`);
  };
}

type Methods = Record<string, unknown>;

interface Replacement {
  readonly owner: Methods;
  readonly name: string;
  readonly substitute: unknown;
}

/** Returns nothing if this runtime does not have the function. */
function replace(object: unknown, name: string, substitute: unknown): Replacement[] {
  // The prototype, if that has the method: adding and deleting a property of the object would be slow.
  for (let owner = object as Methods | null | undefined; owner != null; owner = Object.getPrototypeOf(owner)) {
    if (Object.hasOwn(owner, name)) return [{ owner, name, substitute }];
  }
  return [];
}

const forbid = (object: unknown, prefix: string, names: readonly string[], advice: keyof typeof ADVICE) =>
  names.flatMap((name) => replace(object, name, throwing(`${prefix}${name}()`, advice)));

function listReplacements(): readonly Replacement[] {
  // Cast, because not every supported runtime declares all of these.
  const { performance, crypto, process } = globalThis as unknown as Readonly<Record<string, Methods | undefined>>;
  const nodeCrypto = globalThis.process?.getBuiltinModule?.("node:crypto");
  const bigint = throwing("process.hrtime.bigint()", "time");
  return [
    ...replace(globalThis, "Date", dateWithoutNow()),
    ...replace(process, "hrtime", Object.assign(throwing("process.hrtime()", "time"), { bigint })),
    ...forbid(Math, "Math.", ["random"], "random"),
    ...forbid(performance, "performance.", ["now"], "time"),
    ...forbid(process, "process.", ["uptime"], "time"),
    ...forbid(process, "process.", ["exit"], "exit"),
    ...forbid(crypto, "crypto.", ["randomUUID", "getRandomValues"], "random"),
    ...forbid(nodeCrypto, "crypto.", ["randomUUID", "randomBytes", "randomInt"], "random"),
    ...forbid(globalThis, "", ["setTimeout", "setInterval", "setImmediate", "queueMicrotask", "fetch"], "async"),
    ...forbid(AbortSignal, "AbortSignal.", ["timeout"], "async"),
  ];
}

/** Returns a `Date` that can be created from a given time, but not from the current one. */
function dateWithoutNow(): typeof Date {
  const throwError = throwing("The current time", "time");
  return new Proxy(Date, {
    apply: throwError,
    construct: (target, args, newTarget) =>
      args.length === 0 ? throwError() : Reflect.construct(target, args, newTarget),
    get: (target, property) => (property === "now" ? throwError : Reflect.get(target, property)),
  });
}

const REPLACED = listReplacements();

/** Assigning is several times faster than `Reflect.set` and `Object.defineProperty`. */
function assign(owner: Methods, name: string, value: unknown): void {
  try {
    owner[name] = value;
  } catch {
    // The program has frozen the owner.
  }
}

/** Runs a synchronous function. Clocks, random numbers and I/O throw until it returns. */
export function runDeterministic<T>(run: () => T): T {
  const before = REPLACED.map(({ owner, name }) => owner[name]);
  for (const { owner, name, substitute } of REPLACED) assign(owner, name, substitute);
  try {
    return run();
  } finally {
    let i = 0;
    for (const { owner, name } of REPLACED) assign(owner, name, before[i++]);
  }
}
