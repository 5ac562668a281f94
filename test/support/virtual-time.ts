/**
 * Runs a test in virtual time: the clock jumps to the next timer whenever no promise can continue. Waiting costs
 * nothing, and the test does the same on a busy host as on an idle host.
 *
 * While the test runs, `realEnvironment` has a virtual clock, seeded random numbers, and a network and a disk in
 * memory. `testCluster`, `join`, `connect` and `withNodes` work as usual, with any port and folder. The global timers,
 * `Date`, `performance.now`, `AbortSignal.timeout` and `fetch` are virtual too. Real I/O fails the test.
 */

import { fileURLToPath } from "node:url";
import { freePorts } from "../../scripts/bench/ports.ts";
import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { Clock, Disk, ListenOptions, Network, Random, Timer } from "../../src/base/environment.ts";
import { loadCroner } from "../../src/features/schedule/cron.ts";
import { disk } from "../../src/os/disk/disk.ts";
import { MemoryNetwork } from "../../src/os/network/memory-network.ts";
import { network } from "../../src/os/network/network.ts";
import { resolver } from "../../src/os/network/resolver.ts";
import { hostClock } from "../../src/os/process/host-clock.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { Scheduler } from "../simulator/engine/scheduler.ts";

/** A test has to pass with every seed. */
const SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
/** The duration of a turn of the event loop, and so of a message. */
const TURN_MS = 0.05;
const SYNC_MS = 0.2;
const FIRST_PORT = 10_000;
const EPOCH_MS = Date.UTC(2027, 0, 1);
/** The time for which the host has run when a test starts. */
const BOOTED_MS = 3_600_000;
const ID_CHARACTERS = "0123456789abcdefghijklmnopqrstuv";
const PROJECT = new URL("../../", import.meta.url);
/** Node and Deno name the file of a frame by its URL, and Bun by its path. */
const PROJECT_PREFIXES = [PROJECT.href, fileURLToPath(PROJECT)];

const { setImmediate } = globalThis;
const { prepareStackTrace } = Error;

/** The network and the disk behind `realEnvironment`, through which a test injects faults. */
export interface VirtualHost {
  /** `realEnvironment` uses `network.at("host")`. A process with another name can be cut off, or killed. */
  readonly network: MemoryNetwork;
  readonly disk: MemoryDisk;
  /** Advances the time without running anything, as a blocked event loop does. */
  block(ms: number): void;
  /** Moves only the time of day, as a sleep of the host does. */
  jumpClock(ms: number): void;
}

/** Null unless a test runs in virtual time. */
export let virtualHost: VirtualHost | null = null;

let lastVirtualPort = FIRST_PORT;

/** Returns ports on which nothing listens, in real or virtual time. */
export const choosePorts = async (count: number): Promise<number[]> =>
  virtualHost === null ? freePorts(count) : Array.from({ length: count }, () => ++lastVirtualPort);

/** Waits in the time of the test. In real time, wait for an event instead. */
export const sleep = (ms: number): Promise<void> => new Promise((resolve) => void standardClock.setTimer(ms, resolve));

/**
 * Runs `body` in virtual time. Tests call this through `test.virtual` or `virtualSuite`.
 *
 * @throws Error if the body has not ended after `limitMs` of virtual time
 */
export async function inVirtualTime(body: (host: VirtualHost) => void | Promise<void>, limitMs: number): Promise<void> {
  await loadCroner();
  const scheduler = new Scheduler();
  scheduler.microtaskTurns = 0; // The loop below lets all promises continue after each event.
  const owner = { name: "host", isAlive: true, pausedUntilMs: 0, beforeEvent: () => {} };
  const nowMs = (): number => Math.max(scheduler.nowMs, owner.pausedUntilMs);
  const setTimer: Clock["setTimer"] = (delayMs, fire) =>
    scheduler.schedule(nowMs() - scheduler.nowMs + Math.max(delayMs, TURN_MS), "timer", owner, fire);
  let originMs = EPOCH_MS;
  const jumpClock = (ms: number): void => {
    originMs += ms;
  };
  const timeMs = (): number => originMs + Math.floor(nowMs());
  const clock: Clock = { nowMs, timeMs, setTimer, defer: (run) => void setTimer(0, run) };
  const block = (ms: number): void => {
    owner.pausedUntilMs = nowMs() + ms;
  };
  const host = { network: new NetworkWithHttp(), disk: new MemoryDisk(), block, jumpClock };
  host.disk.delay = (operation) => (operation === "sync" ? sleep(SYNC_MS) : null);
  const restores = [
    replace(standardClock, clock),
    replace(standardRandom, createRandom(new Prng(SEED))),
    replace(network, host.network.at("host")),
    replace(hostClock, { stepMs: 1, nowMs: () => BOOTED_MS + nowMs() }),
    replace(resolver, { getHostId: async () => null }),
    replace(disk, methodsOf(host.disk)),
    replace(globalThis, { ...createTimers(clock), Date: createDate(clock), fetch: host.network.fetch }),
    replace(performance, { now: clock.nowMs }),
    replace(AbortSignal, { timeout: (ms: number) => createTimeoutSignal(clock, ms) }),
  ];
  Error.prepareStackTrace = formatRelativeStack; // Bun notices only an assignment.
  virtualHost = host;
  lastVirtualPort = FIRST_PORT;
  try {
    let earlierIo = listRealIo().length; // Of earlier tests.
    let isRunning = true;
    const ended = (async () => body(host))();
    const stop = (): void => {
      isRunning = false;
    };
    ended.then(stop, stop);
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      if (!isRunning) return await ended;
      const io = listRealIo();
      if (io.length > earlierIo) throw new Error(`A test in virtual time has started real I/O: ${io}.`);
      earlierIo = io.length;
      if (scheduler.nowMs >= limitMs) throw new Error(`The test did not end within ${limitMs} ms of virtual time.`);
      await scheduler.run(limitMs, () => true);
    }
  } finally {
    virtualHost = null;
    Error.prepareStackTrace = prepareStackTrace;
    for (const restore of restores) restore();
  }
}

/** Lists the real I/O in progress, during which virtual time would run on. Only Node reports all kinds. */
const listRealIo = (): string[] => process.getActiveResourcesInfo().filter((type) => /Req|TCP|Process/.test(type));

/**
 * Formats a stack with paths that are relative to the project. The cluster stores the stacks of failed jobs, so with
 * absolute paths, the size of its state would depend on the path of the checkout.
 */
function formatRelativeStack(error: Error, frames: NodeJS.CallSite[]): string {
  const stack: string = prepareStackTrace?.(error, frames) ?? [error, ...frames].join("\n    at ");
  return PROJECT_PREFIXES.reduce((text, prefix) => text.replaceAll(prefix, ""), stack);
}

/** Replaces properties of an object. Returns a function that restores them. */
export function replace(target: object, substitutes: object): () => void {
  const before = Object.keys(substitutes).map((key) => [key, Object.getOwnPropertyDescriptor(target, key)] as const);
  Object.defineProperties(target, Object.getOwnPropertyDescriptors(substitutes));
  return () => {
    for (const [key, descriptor] of before) {
      if (descriptor === undefined) Reflect.deleteProperty(target, key);
      else Object.defineProperty(target, key, descriptor);
    }
  };
}

function createRandom(prng: Prng): Random {
  return {
    next: () => prng.next(),
    id: () => Array.from({ length: 21 }, () => ID_CHARACTERS[prng.below(ID_CHARACTERS.length)]).join(""),
  };
}

/** Returns the methods of the real disk, as a memory disk implements them. */
function methodsOf(memory: Disk): object {
  const names = Object.keys(disk) as Exclude<keyof Disk, "isAppendOnly">[];
  return Object.fromEntries(names.map((name) => [name, memory[name]?.bind(memory)]));
}

class NetworkWithHttp extends MemoryNetwork {
  /** By host and port. */
  readonly #handlers = new Map<string, ListenOptions["handlers"]>();

  override at(process: string): Network {
    const memory = super.at(process);
    const listen: Network["listen"] = async (options, accept) => {
      const { port, close } = await memory.listen(options, accept);
      const host = `${options.host}:${port}`;
      this.#handlers.set(host, options.handlers);
      return { port, close: () => close().then(() => void this.#handlers.delete(host)) };
    };
    return { ...memory, listen };
  }

  /** Requests a path of a listener, such as `/readyz`, without HTTP and without checking rights. */
  readonly fetch = async (url: string): Promise<Response> => {
    await sleep(1);
    const { host, pathname, searchParams: query } = new URL(url);
    const handler = this.#handlers.get(host)?.[pathname];
    if (handler === undefined) throw new TypeError(`No listener serves ${url} in virtual time.`);
    const { body, status = 200, headers = {} } = await handler.respond({ query, host, origin: null, body: "" });
    return new Response(typeof body === "string" ? body : new Uint8Array(body), { status, headers });
  };
}

/** The result of the virtual `setTimeout` and `setInterval`, with the methods that it has on Node. */
class Timeout {
  timer: Timer | null = null;
  ref = (): this => this;
  unref = (): this => this;
}

function createTimers(clock: Clock): object {
  const { clearTimeout } = globalThis;
  const createSet =
    (repeats: boolean) =>
    (run: (...args: unknown[]) => void, delayMs = 0, ...args: unknown[]): Timeout => {
      const timeout = new Timeout();
      const start = (): void => {
        timeout.timer = clock.setTimer(Math.max(delayMs, 1), () => {
          if (repeats) start();
          run(...args);
        });
      };
      start();
      return timeout;
    };
  const clear = (timeout: Timeout | number | undefined): void =>
    timeout instanceof Timeout ? timeout.timer?.cancel() : clearTimeout(timeout);
  return { setTimeout: createSet(false), setInterval: createSet(true), clearTimeout: clear, clearInterval: clear };
}

export function createDate(clock: Clock): typeof Date {
  return new Proxy(Date, {
    construct: (target, args, newTarget) =>
      Reflect.construct(target, args.length === 0 ? [clock.timeMs()] : args, newTarget),
    get: (target, property) => (property === "now" ? clock.timeMs : Reflect.get(target, property)),
  });
}

function createTimeoutSignal(clock: Clock, ms: number): AbortSignal {
  const controller = new AbortController();
  clock.setTimer(ms, () => controller.abort(new DOMException("The operation timed out.", "TimeoutError")));
  return controller.signal;
}
