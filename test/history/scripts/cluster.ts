/** Scripts for sessions, leases and the time of the cluster, and for the small machines that build on them. */

import { custom } from "../../../src/features/custom/machine.ts";
import { encodeCommand } from "../../../src/features/key-value/commands.ts";
import { locks } from "../../../src/features/lock/machine.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { schedules } from "../../../src/features/schedule/machine.ts";
import { sessionSecretOf } from "../../../src/transport/protocol/entry.ts";
import { encodeLeaseCommand } from "../../../src/transport/protocol/leases.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import { BOUNDS, TAKE } from "./queues.ts";
import { type ScriptedLog, type Scripts, some, times } from "./scripted-log.ts";

const INCREMENT = encodeCommand({ op: "increment", key: "count", by: 1 });
const LEASES = ["a", "b", "c"];

export const CLUSTER_SCRIPTS: Scripts = {
  async sessions(log, prng) {
    // Commands that are repeated, that come too early, or that have the wrong secret.
    log.openSession({ secret: "secret" });
    for (let i = 0; i < 30; i++) {
      const first = Math.max(1, i + prng.below(6) - 3);
      const batch = { ...log.sender, ...some(prng, { secret: "wrong" }, 0.1), first, floor: Math.max(0, i - 2) };
      log.append({ type: "commands", ...batch, commands: times(3, () => INCREMENT) });
      if (i === 15) await log.snapshot();
    }
    const sessions = [...log.state.sessions()].map(({ id, next }, i) => ({ id, next: next + i }));
    log.append({ type: "expire-sessions", sessions });

    // Each client holds a lock and a job. Then one loses its secret, and the process of another ends.
    const senders = LEASES.map((id) => {
      log.openSession({ secret: sessionSecretOf("secret", id), principal: { caller: id, secretIds: [id] } });
      log.sender = { ...log.sender, traceparents: [`00-${"1".repeat(32)}-${"2".repeat(16)}-01`] };
      log.lease({ type: "open", id, ttlMs: 5_000 });
      log.callerOf(locks)("acquire", { name: "lock", owner: id, permits: 1, value: id, wait: true }, id);
      log.callerOf(queues)("push", { queue: "q", ...BOUNDS, jobs: [{ data: "0", delayMs: 0 }] });
      log.callerOf(queues)("take", { ...TAKE, queue: "q", consumer: id });
      return log.sender;
    });
    log.append({ type: "revoke-secret", id: "a", expiresAt: Infinity });
    log.append({ type: "revoke-secret", id: "a", expiresAt: 0 });
    for (const [id, ms] of [
      ["ends", 1_000],
      ["extended", 1_000],
      ["extended", 9e9],
    ] as const) {
      log.append({ type: "revoke-secret", id, expiresAt: log.state.time.timeMs + ms });
    }
    log.append({ type: "record-backup" });
    // The snapshot is taken during an upgrade, which is then rolled back.
    log.append({ type: "support-version", version: log.state.version.active + 1 });
    await log.snapshot();
    log.append({ type: "support-version", version: log.state.version.active });
    log.append({ type: "end-processes", ids: ["b"] });
    for (log.sender of senders) log.send(INCREMENT);
    log.sender = { ...log.sender, principal: { caller: "a", secretIds: ["a"] } };
    log.send(INCREMENT);
    log.append({ type: "revoke-secret", id: "c", expiresAt: Infinity });
    log.append({ type: "compare" });

    log.openSession();
    log.callerOf(custom)("apply", new Uint8Array());
    // The quota limits the leases, and the results that a session stores.
    for (const bytes of [2_000_000, 50_000]) log.append({ type: "set-quota", bytes, canRaise: false });
    log.send(...times(15, (i) => encodeLeaseCommand({ type: "open", id: `${i}`, ttlMs: 100 })));
    log.send(...times(500, () => INCREMENT));
    log.tick(62_000); // Removes the revocation that has ended.
  },

  async coordination(log, prng) {
    for (let i = 0; i < 450; i++) {
      coordinate(log, prng);
      if (i % 15 === 0) changeLeader(log, prng);
      if (i === 250) await log.snapshot();
      if (i === 380) log.setQuota(15_000);
    }
  },

  async restored(log, prng) {
    for (let i = 0; i < 60; i++) coordinate(log, prng);
    await log.startGeneration();
    for (let i = 0; i < 80; i++) coordinate(log, prng);
    for (const ms of [50_000, 10_000]) {
      log.tick(ms);
      log.lease({ type: "open", id: "long", ttlMs: 100_000 });
    }
    log.send(INCREMENT);
  },
};

/** Sends a random command for a lease, a lock or a cron job. */
function coordinate(log: ScriptedLog, prng: Prng): void {
  const [lock, schedule] = [log.callerOf(locks), log.callerOf(schedules)];
  const [id, name, ttlMs] = [prng.pick(LEASES), prng.pick(["x:lock", "y"]), prng.pick([200, 500])];
  const owner = { name, owner: id };
  const permits = (name === "y") === prng.chance(0.9) ? 2 : 1;
  const run = { name: `${prng.below(6)}`, timeMs: log.timeMs + prng.pick([-500, -100, 0, 0, 100, 60_100]) };
  const acquire = () => lock("acquire", { ...owner, permits, value: [id], wait: prng.chance(0.8), process: "p" }, id);
  const claim = () => schedule("claim", { ...run, owner: prng.pick([id, id, null]), mayBeFirst: prng.chance(0.5) });
  const tick = () => log.tick(prng.pick([100, 200, 500]));
  if (log.state.leases.ttlMsOf(id) === null && prng.chance(0.8)) log.lease({ type: "open", id, ttlMs: 4 * ttlMs });
  prng.pick<() => unknown>([
    acquire,
    acquire,
    acquire,
    claim,
    claim,
    tick,
    tick,
    () => lock("acquireFor", { ...owner, ttlMs }),
    () => lock("extend", { ...owner, ttlMs }),
    () => lock("update", { ...owner, value: new Map([[`${id}\ud83d`, new Date(ttlMs)]]) }),
    () => lock("release", owner),
    () => schedule("finish", run),
    () => log.append({ type: "renew-leases", ids: [id] }),
    () => log.lease({ type: prng.pick(["token", "token", "end"]), id }),
    () => log.lease({ type: "release", id, handle: prng.below(3) }),
  ])();
}

/** Begins a term with other clocks. The new leader might know the clock of the old leader, or of its host. */
function changeLeader(log: ScriptedLog, prng: Prng): void {
  const reading = { term: log.term++, clockMs: log.clockMs + prng.pick([-100, 0, 100]), ageMs: 200 };
  log.timeMs += prng.pick([-300, 300, 600]);
  log.clockMs = prng.pick([100, 5_000]);
  const originMs = log.timeMs - log.clockMs - prng.pick([0, 100]);
  const downtime = { host: { id: prng.pick(["", "h", "h", "h"]), originMs, errorMs: 50 }, idleMs: 100 };
  const readings = prng.chance(0.4) ? [reading] : [];
  log.append({ type: "tick", readings, ...some(prng, { downtime }, 0.8), renewsAllLeases: prng.chance(0.2) });
}
