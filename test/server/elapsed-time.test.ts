/** Elapsed time goes on evenly when leadership moves, whatever the time of day is on each host. */

import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { RECIPES } from "../../src/features/machines.ts";
import { type Environment, realEnvironment } from "../../src/index.ts";
import { Machines, Replica } from "../../src/machine/index.ts";
import { ElapsedClock } from "../../src/server/elapsed-clock.ts";
import { encodePayload, stampTimes } from "../../src/transport/protocol/entry.ts";
import { eventually, ManualClock } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { withNodes } from "./in-process.ts";

const test = virtualSuite("node: elapsed time");

const newMachine = (): Machines => new Machines(new KeyValueMachine(), RECIPES, { checkDeterminism: true });

/** A replica with its clock, on a host that has run for a while. */
class Host {
  readonly clock = new ManualClock();
  readonly replica = new Replica(new KeyValueMachine(), (_index, error) => assert.unreachable(error));
  readonly elapsed: ElapsedClock;

  constructor(uptimeMs: number) {
    this.clock.advance(uptimeMs);
    this.elapsed = new ElapsedClock(this.clock, this.replica);
  }

  apply(elapsedMs: number, isLeader = false): void {
    const payload = encodePayload({ type: "record-time" });
    stampTimes(payload, { timeMs: 0, elapsedMs });
    this.replica.apply(this.replica.appliedIndex + 1, payload);
    this.elapsed.adjust(isLeader);
  }
}

test("the clock of a follower continues from the last applied entry, even a long time after it", () => {
  const host = new Host(5_000_000);
  assert.is(host.elapsed.nowMs(), 0);
  host.apply(1_000);
  assert.is(host.elapsed.nowMs(), 1_000);
  host.clock.advance(3_600_000);
  assert.is(host.elapsed.nowMs(), 3_601_000);
  assert.is(host.elapsed.unrecordedMs, 3_600_000);
});

test("a follower whose clock is too fast adopts the time of the leader", () => {
  const host = new Host(0);
  host.apply(1_000);
  host.clock.advance(2_000);
  host.apply(2_000);
  assert.is(host.elapsed.nowMs(), 2_000);
});

test("the clock of a leader is not set back by its own entries, which are applied after they were stamped", () => {
  const host = new Host(0);
  host.apply(1_000);
  const stampedMs = host.elapsed.nowMs();
  host.clock.advance(500);
  host.apply(stampedMs + 1, true);
  assert.is(host.elapsed.nowMs(), 1_500);
});

test("a new leader that applies entries of an earlier one continues from their time", () => {
  const host = new Host(0);
  host.clock.advance(10);
  host.apply(60_000, true);
  host.clock.advance(10);
  assert.is(host.elapsed.nowMs(), 60_010);
});

test("time without commands is not lost when the whole cluster restarts", () =>
  withNodes(
    1,
    async (cluster) => {
      let passedMs = 0;
      const nowMs = (): number => realEnvironment.clock.nowMs() + passedMs;
      const environment = { ...realEnvironment, clock: { ...realEnvironment.clock, nowMs } };
      const start = () => cluster.start("n1", { environment, machine: newMachine() });
      const node = await start();
      const client = await cluster.client();
      const api = client.rateLimiter("api", { limit: 1, perMs: 15_000 });
      assert.ok((await api.take()).allowed);
      const { appliedIndex } = node.status();
      passedMs = 15_000;
      await eventually("an entry that records the time", () => node.status().appliedIndex > appliedIndex);
      await cluster.stop("n1");
      await start();
      assert.ok((await api.take()).allowed);
    },
    { idle: true, limits: { sessionTimeoutMs: 400 } },
  ));

test("a rate limiter allows the next call in time although the new leader's clock is 60 s behind", () =>
  withNodes(
    3,
    async (cluster) => {
      const aheadMs = new Map<string, number>();
      const environmentOf = (id: string): Environment => {
        const timeMs = (): number => Date.now() + (aheadMs.get(id) ?? 0);
        return { ...realEnvironment, clock: { ...realEnvironment.clock, timeMs } };
      };
      await Promise.all(
        cluster.ids.map((id) => cluster.start(id, { environment: environmentOf(id), machine: newMachine() })),
      );
      const client = await cluster.client();
      const api = client.rateLimiter("api", { limit: 1, perMs: 50 });
      const first = await cluster.leader();
      aheadMs.set(first, 60_000);
      assert.ok((await api.take()).allowed);
      await cluster.stop(first);
      const startedMs = performance.now();
      for (let isAllowed = false; !isAllowed; ) {
        const { allowed, retryAfterMs } = await api.take();
        assert.ok(retryAfterMs <= 50);
        assert.ok(performance.now() - startedMs < 5_000, "it rejects for longer than announced");
        isAllowed = allowed;
      }
    },
    { idle: true },
  ));

test.run();
