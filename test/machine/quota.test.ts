/** The rule by which names share the quota. */

// @deno-in-full

import * as assert from "uvu/assert";
import { DeferredSizes } from "../../src/machine/deferred-sizes.ts";
import { newDiskQuota, OverQuota, readQuota, StateQuota, writeQuota } from "../../src/machine/quota.ts";
import { ByteReader, ByteWriter } from "../../src/platform/codec/bytes.ts";
import { suite } from "../support/suite.ts";

const test = suite("quota");

const QUOTA_BYTES = 32_000;
const STEP_BYTES = 10;
const NONE = new DeferredSizes(() => undefined);

/** A state that consists of the sizes of its names, such as "queues/mail". */
class Fixture {
  readonly sizes = new Map<string, number>();
  readonly quota = new StateQuota({
    usedBytes: () => this.#sum(""),
    payloadBytes: () => 0,
    timers: () => NONE,
    attachments: () => NONE,
  });

  constructor() {
    this.quota.set({ bytes: QUOTA_BYTES, canRaise: true });
  }

  /** Returns the part that was rejected, or null. */
  grow(path: string, bytes: number, usesReserve = false, mayOverdraw = false): string | null {
    const [machine = "", name = ""] = path.split("/");
    const share = () => ({ name, bytes: this.sizes.get(path) ?? 0 });
    try {
      this.quota.admit(bytes, this.#sum(`${machine}/`), { machine, share, usesReserve, mayOverdraw });
    } catch (error) {
      if (error instanceof OverQuota) return `${error.owner.machine}/${error.owner.name}`;
      throw error;
    }
    this.sizes.set(path, (this.sizes.get(path) ?? 0) + bytes);
    return null;
  }

  /** Returns by how much the name has grown until it was rejected. */
  flood(path: string, usesReserve = false): number {
    let bytes = 0;
    while (this.grow(path, STEP_BYTES, usesReserve) === null) bytes += STEP_BYTES;
    return bytes;
  }

  #sum(prefix: string): number {
    return [...this.sizes].reduce((sum, [path, bytes]) => sum + (path.startsWith(prefix) ? bytes : 0), 0);
  }
}

test("a name that floods gets 81 % of the quota, and other names of its machine and others still grow", () => {
  const state = new Fixture();
  assert.is(state.flood("queues/mail"), 0.81 * QUOTA_BYTES);
  assert.is(state.grow("queues/mail", STEP_BYTES), "queues/mail");
  assert.is(state.grow("queues/orders", 0.08 * QUOTA_BYTES), null);
  assert.is(state.grow("actors/room", 0.05 * QUOTA_BYTES), null);
});

test("a flood of names is stopped at 90 % of the quota, and leaves room for other machines", () => {
  const state = new Fixture();
  let count = 0;
  while (state.grow(`queues/${count}`, 100) === null) count++;
  assert.equal([count, state.grow("queues/next", 100)], [287, "queues/"]);
  assert.is(state.grow("actors/room", 1_000), null);
});

test("a history gets 10 % of the free room, or 1 % of the quota if that is more, and caches get 90 % of it", () => {
  const state = new Fixture();
  state.quota.disk = newDiskQuota(QUOTA_BYTES + 10_000_000, 0);
  state.sizes.set("queues/mail", QUOTA_BYTES - 10_000);
  assert.equal(state.quota.room, { historyBytes: 1_000, historyPayloadBytes: 1_001_000, cacheBytes: 9_000 });
  state.sizes.set("queues/mail", 2 * QUOTA_BYTES);
  assert.equal(state.quota.room, { historyBytes: 320, historyPayloadBytes: 996_800, cacheBytes: 0 });
});

test("a command that does not grow passes, also if the quota was lowered below the size of the state", () => {
  const state = new Fixture();
  state.flood("queues/mail");
  state.quota.set({ bytes: 1_000, canRaise: false });
  assert.equal([state.grow("queues/mail", 0), state.grow("queues/mail", -1)], [null, null]);
  assert.is(state.grow("actors/room", 1), "actors/room");
  assert.is(state.grow("actors/room", 1, true), null);
});

test("each machine has a reserve, which deletions refill, and which a snapshot keeps", () => {
  const state = new Fixture();
  state.flood("queues/mail");
  assert.is(state.flood("queues/mail", true), 0.04 * QUOTA_BYTES);
  state.quota.state = readQuota(new ByteReader(writeQuota(new ByteWriter(), state.quota.state).finish()));
  assert.is(state.flood("queues/mail", true), 0);
  state.grow("queues/mail", -100);
  assert.equal([state.flood("queues/mail"), state.flood("queues/mail", true)], [0, 100]);
  state.flood("locks/a");
  assert.is(state.flood("locks/a", true), 0.04 * QUOTA_BYTES);
});

test("a command that may overdraw the reserve gets up to half of the quota, until deletions have paid that back", () => {
  const state = new Fixture();
  state.flood("queues/mail");
  assert.is(state.grow("queues/mail", QUOTA_BYTES / 2, true, true), null);
  assert.is(state.grow("queues/mail", 1, true, true), "queues/mail");
  state.grow("queues/mail", -100);
  assert.equal([state.grow("queues/mail", 1, true), state.grow("queues/mail", 100, true, true)], ["queues/mail", null]);
});

test("an entry of a leader that has not heard from all members only lowers the quota", () => {
  const { quota } = new Fixture();
  assert.not(quota.set({ bytes: 2 * QUOTA_BYTES, canRaise: false }));
  assert.ok(quota.set({ bytes: 100, canRaise: false }));
  assert.is(quota.bytes, 100);
});

test.run();
