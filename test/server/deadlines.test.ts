/** Timers are on time across elections, restarts and downtime, and waiting for them writes nothing. */

// @heavy

import * as assert from "uvu/assert";
import type { Limits } from "../../src/base/limits.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import type { Client } from "../../src/index.ts";
import { MAX_FIRED_PER_KIND } from "../../src/machine/deadlines.ts";
import { defineMachine, Machines } from "../../src/machine/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { eventually } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { Numbers } from "../support/numbers.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("node: deadlines");

const HOUR_MS = 3_600_000;
const { clock } = realEnvironment;

const alarms = defineMachine({
  name: "alarms",
  state: () => new Numbers(),
  commands: {
    set(_state, { delayMs, count }: { delayMs: number; count: number }, context) {
      for (let i = 0; i < count; i++) context.setTimer(`${i}`, delayMs, "ring", "timer");
      context.setTimer("monotonic", delayMs, "ring", "monotonic", { monotonic: true });
    },
    ring: (state, kind: "timer" | "monotonic") => state.add(kind),
  },
  queries: { rung: (state) => ({ timer: state.get("timer") ?? 0, monotonic: state.get("monotonic") ?? 0 }) },
});

class Fixture {
  /** How far the wall clock of each host is ahead. */
  readonly aheadMs = new Map<string, number>();
  readonly cluster: Nodes;
  #setMs = 0;
  #client: Client | null = null;

  constructor(cluster: Nodes) {
    this.cluster = cluster;
  }

  async start(...ids: readonly string[]): Promise<void> {
    const start = (id: string) => {
      const timeMs = (): number => clock.timeMs() + (this.aheadMs.get(id) ?? 0);
      const environment = { ...realEnvironment, clock: { ...clock, timeMs } };
      const machine = new Machines(new KeyValueMachine(), [alarms]);
      return this.cluster.startServer(id, { environment, machine });
    };
    await Promise.all(ids.map(start));
  }

  /** Stops all nodes, and starts them when that much time has passed by their wall clocks. */
  async restartAll(downMs = 0): Promise<void> {
    const { ids } = this.cluster;
    await Promise.all(ids.map((id) => this.cluster.stop(id)));
    for (const id of ids) this.aheadMs.set(id, (this.aheadMs.get(id) ?? 0) + downMs);
    await this.start(...ids);
  }

  /** Gives each host another time of day. */
  skewClocks(): void {
    for (const [i, id] of this.cluster.ids.entries()) this.aheadMs.set(id, i * HOUR_MS);
  }

  async client(): Promise<Client> {
    this.#client ??= await this.cluster.connect();
    return this.#client;
  }

  async set(delayMs: number, count = 1): Promise<void> {
    const api = (await this.client()).machine(alarms);
    await api.rung();
    this.#setMs = clock.nowMs();
    await api.set({ delayMs, count });
  }

  async rung(): Promise<{ timer: number; monotonic: number }> {
    return (await this.client()).machine(alarms).rung();
  }

  async lastIndex(): Promise<number> {
    return this.cluster.server(await this.cluster.leader()).status().lastIndex;
  }

  /** Checks that both timers fire within 200 ms after their delay. */
  async expectAfter(delayMs: number): Promise<void> {
    assert.ok(clock.nowMs() < this.#setMs + delayMs - 50, "the test was in time");
    await sleep(this.#setMs + delayMs - 50 - clock.nowMs());
    assert.equal(await this.rung(), { timer: 0, monotonic: 0 });
    await sleep(250);
    assert.equal(await this.rung(), { timer: 1, monotonic: 1 });
  }
}

const withFixture =
  (nodes: number, body: (fixture: Fixture) => Promise<void>, limits: Partial<Limits> = {}) =>
  (): Promise<void> =>
    withNodes({ nodes, limits }, async (cluster) => {
      const fixture = new Fixture(cluster);
      await fixture.start(...cluster.ids);
      await body(fixture);
    });

test(
  "timers are on time although the leader changes more often than their delay, and the wall clocks differ",
  withFixture(3, async (fixture) => {
    fixture.skewClocks();
    await fixture.set(5_000);
    for (let i = 0; i < 8; i++) {
      await sleep(400);
      await (await fixture.client()).cluster.transferLeadership();
    }
    await fixture.expectAfter(5_000);
  }),
);

test.virtual.slow(
  "timers are on time after rolling restarts of an idle cluster whose wall clocks differ",
  withFixture(3, async (fixture) => {
    const { cluster } = fixture;
    fixture.skewClocks();
    await fixture.set(15_000);
    for (let round = 0; round < 3; round++) {
      const leader = await cluster.leader();
      for (const id of [...cluster.ids.filter((one) => one !== leader), leader]) {
        await cluster.stop(id);
        await sleep(500);
        await fixture.start(id);
        await sleep(700);
      }
    }
    await fixture.expectAfter(15_000);
  }),
);

test(
  "a node that has just started, and never reaches the last leader, continues the time of its voter",
  withFixture(3, async (fixture) => {
    const { cluster } = fixture;
    fixture.skewClocks();
    await fixture.set(6_000);
    const leader = await cluster.leader();
    const [restarted = "", voter = ""] = cluster.ids.filter((id) => id !== leader);
    await sleep(1_000);
    await Promise.all([cluster.stop(restarted), cluster.stop(leader)]);
    await fixture.start(restarted);
    await sleep(700);
    // Now the only reading left is the one that was passed on.
    await cluster.stop(voter);
    await fixture.start(voter);
    await fixture.expectAfter(6_000);
  }),
);

test.virtual.slow(
  "a leader that got its timers from a snapshot fires them on time",
  withFixture(
    3,
    async (fixture) => {
      const { cluster } = fixture;
      const client = await fixture.client();
      const leader = await cluster.leader();
      const late = cluster.ids.find((id) => id !== leader) ?? "";
      fixture.skewClocks();
      await cluster.stop(late);
      await fixture.set(6_000);
      for (let i = 0; i < 40; i++) await client.put("key", new Uint8Array(8_000));
      await sleep(1_000);
      await fixture.start(late);
      await cluster.eventsOf(late).when("the snapshot", ({ type }) => type === "snapshot-installed");
      await client.cluster.transferLeadership(late);
      await fixture.expectAfter(6_000);
    },
    { maxLogBytes: 32 * 1024 },
  ),
);

test(
  "downtime counts for a timer, also if a wall clock was set before, but not for a monotonic one",
  withFixture(3, async (fixture) => {
    await fixture.set(24 * HOUR_MS);
    for (const id of fixture.cluster.ids) fixture.aheadMs.set(id, 48 * HOUR_MS);
    await sleep(500);
    await fixture.restartAll(23 * HOUR_MS);
    assert.equal(await fixture.rung(), { timer: 0, monotonic: 0 });
    await fixture.restartAll(HOUR_MS);
    assert.equal(await fixture.rung(), { timer: 1, monotonic: 0 }, "the first read has to see it");
  }),
);

test(
  "a monotonic timer fires although the only node restarts more often than its delay",
  withFixture(1, async (fixture) => {
    await fixture.set(5_000);
    for (let i = 0; i < 4; i++) {
      await fixture.restartAll();
      await sleep(3_000);
    }
    assert.equal(await fixture.rung(), { timer: 1, monotonic: 1 });
  }),
);

test(
  "waiting writes no entry, and timers that fall due together share a few",
  withFixture(1, async (fixture) => {
    const count = 3 * MAX_FIRED_PER_KIND;
    await fixture.set(20_000, count);
    const index = await fixture.lastIndex();
    await sleep(19_900);
    assert.is(await fixture.lastIndex(), index);
    await eventually("all timers", async () => (await fixture.rung()).timer === count);
    assert.is(await fixture.lastIndex(), index + 3);
  }),
);

test.run();
