/** Scripts for the key-value store, and for the key spaces of features. */

import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { type Command, encodeCommand, type Operation } from "../../../src/features/key-value/commands.ts";
import { CACHES, prefixOf, RATE_LIMITS } from "../../../src/features/key-value/spaces.ts";
import { BUILT_IN_MACHINES } from "../../../src/features/machines.ts";
import type { RateLimitRequest } from "../../../src/features/rate-limit/machine.ts";
import { encodeLeaseCommand } from "../../../src/transport/protocol/leases.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import { openQueue } from "./queues.ts";
import { type Scripts, times } from "./scripted-log.ts";

const SPACES = ["", ...BUILT_IN_MACHINES.flatMap((machine) => ("commands" in machine ? [] : machine.name))];
const KEYS = [`${prefixOf("a")}1`, `${prefixOf("a")}2`, "b/é"];
const NUMBERS = [1, 1, -5, 0.5, Number.MAX_SAFE_INTEGER];
const VALUES = [...NUMBERS, "1", "text €", Uint8Array.of(1, 2), Buffer.from("1"), { encoded: encodeValue({ a: 1 }) }];

const withLease = (call: Uint8Array): Uint8Array => encodeLeaseCommand({ type: "call", id: "a", handle: 1, call });

export const KEY_SCRIPTS: Scripts = {
  async keys(log, prng) {
    // Each command has an effect in each space.
    const put = { op: "put", key: "k", value: "1", expiry: 100 } as const;
    const commands: Command[] = [
      { ...put, op: "cas", expected: { value: "1" } },
      { op: "increment", key: "n", by: 2 },
      { op: "append", key: "k", value: "2", maxValueBytes: 2 },
      { op: "delete", key: "k" },
      { op: "deletePrefix", prefix: "k" },
      { op: "deleteFirst", prefix: "k" },
      { op: "transaction", compare: [], success: [put], failure: [], maxValueBytes: 9, maxBytes: 99 },
    ];
    for (const space of SPACES)
      for (const one of commands) log.send(encodeCommand(put, space), encodeCommand(one, space));
    log.tick(200);

    for (let i = 0; i < 250; i++) {
      if (log.state.leases.size === 0) log.lease({ type: "open", id: "a", ttlMs: 800 });
      const command = encodeCommand(createCommand(prng, i), prng.chance(0.85) ? "" : prng.pick(SPACES));
      log.send(prng.chance(0.9) ? withLease(command) : command);
      if (prng.chance(0.2)) log[prng.pick(["skip", "tick"] as const)](100);
      if (i === 150) await log.snapshot();
    }

    // A full cache evicts keys, and other spaces reject them.
    log.setQuota(60_000);
    for (const space of new Set([CACHES, ...SPACES])) {
      const fill = (i: number): Command => ({
        op: "put",
        key: `${KEYS[i % 3]}${i}`,
        value: "x".repeat(1_500 - 24 * i),
      });
      log.send(...times(60, (i) => encodeCommand(fill(i), space)));
      if (space === CACHES) await log.snapshot(); // No result shows an eviction, so a replay has to compare this state.
    }
  },

  /** The largest namespace shrinks first, and failed jobs leave the caches a minimum. */
  async caches(log) {
    const { queue, call, push } = openQueue(log, "q");
    const fill = (prefix: string, count: number) =>
      log.send(...times(count, (i) => encodeCommand({ op: "put", key: prefix + i, value: "x".repeat(300) }, CACHES)));
    log.setQuota(60_000);
    for (const namespace of ["sessions", ""]) fill(`${prefixOf("keyv")}${namespace}:`, 2);
    fill(`${prefixOf("a:b")}pages:`, 20);
    fill(`${prefixOf("keyv")}pages:pages:`, 120);
    await log.snapshot();
    for (const id of times(70, String)) {
      push({ id });
      call("cancel", { queue, id });
    }
  },

  /** One entry ends at most 500 timers, and at most 500 keys of leases. */
  async "many-keys"(log) {
    log.setQuota(10_000_000);
    log.lease({ type: "open", id: "a", ttlMs: 100 });
    for (const expiry of [100, "lease"] as const) {
      log.send(...times(510, (i) => withLease(encodeCommand({ op: "put", key: `${expiry}${i}`, value: "", expiry }))));
    }
    for (let i = 0; i < 3; i++) log.tick(100);
  },

  async "rate-limits"(log, prng) {
    const update = (number: number): Uint8Array => {
      const args = encodeValue(createRateLimitRequest(prng));
      return encodeCommand({ op: "update", key: prefixOf("api") + `${number}`.padStart(8, "0"), args }, RATE_LIMITS);
    };
    for (let i = 0; i < 40; i++) {
      log.send(...times(4, () => update(prng.below(3))));
      log.tick(prng.pick([10, 100]));
    }
    // A limiter with too many keys evicts some, and lets others share an entry.
    log.setQuota(40_000);
    for (let i = 0; i < 30; i++) {
      log.send(...times(10, () => update(prng.below(120))));
      log.skip(10);
      if (i === 5) await log.snapshot();
      if (i === 24) log.setQuota(12_000);
    }
    log.tick(20_000);
  },
};

/** @param revision about the newest revision */
function createCommand(prng: Prng, revision: number): Command {
  const expected = () =>
    prng.pick([{ value: prng.pick(VALUES) }, { revision: prng.pick([0, prng.below(revision + 1)]) }]);
  const createOperation = (key: string): Operation => {
    const [value, expiry] = [prng.pick(VALUES), prng.chance(0.6) ? prng.pick([100, 300, "lease"]) : undefined];
    const op = prng.pick(["put", "put", "increment", "append", "delete", "get"] as const);
    return { op, key, value, expiry, by: prng.below(5) - 2 } as Operation;
  };
  const maxValueBytes = prng.pick([3, 10, 20]);
  if (prng.chance(0.04)) return { op: "deletePrefix", prefix: "a" };
  if (prng.chance(0.6)) {
    const operation = createOperation(prng.pick(KEYS));
    if (operation.op === "get") return { ...operation, op: "cas", value: "1", expected: expected() };
    return operation.op === "append" ? { ...operation, maxValueBytes } : operation;
  }
  const relation = () => prng.pick(["equal", "not", "less", "greater"] as const);
  const compare = times(prng.below(3), () => ({ key: prng.pick(KEYS), relation: relation(), ...expected() }));
  const branch = (): Operation[] => [
    ...KEYS.filter(() => prng.chance(0.6)).map(createOperation),
    { op: "get", key: prng.pick(KEYS) },
  ];
  const maxBytes = prng.pick([12, 999, 999]);
  return { op: "transaction", compare, success: branch(), failure: branch(), maxValueBytes, maxBytes };
}

function createRateLimitRequest(prng: Prng): unknown {
  const window = { count: prng.below(4) - 1, ttlMs: prng.pick([null, 300, 1_000]) };
  const requests: Record<RateLimitRequest["type"], object> = {
    take: { limit: 3, windowMs: 1_000, cost: prng.below(4) },
    level: { limit: 3 },
    fill: { limit: 3, level: 2_000 },
    prolong: { ttlMs: 500 },
    add: window,
    set: window,
    read: {},
    takeBack: {},
  };
  const [type, args] = prng.chance(0.4) ? ["take", requests.take] : prng.pick(Object.entries(requests));
  return { type, ...args };
}
