/** The rule by which names share the quota. */

// @deno-in-full

import * as assert from "uvu/assert";
import { DeferredSizes } from "../../src/machine/deferred-sizes.ts";
import { StateQuota, type WorkKind } from "../../src/machine/quota.ts";
import { suite } from "../support/suite.ts";

const test = suite("quota");

const QUOTA_BYTES = 32_000;
const STEP_BYTES = 10;
const NONE = new DeferredSizes(() => undefined);

/** A state that consists of the sizes of its names, such as "queues/mail". */
class Fixture {
  readonly sizes = new Map<string, number>();
  version = 2;
  evictable = { caches: 0, limiters: 0, failures: 0 };
  readonly quota = new StateQuota({
    version: () => this.version,
    usedBytes: () => this.#sum(""),
    payloadBytes: () => 0,
    evictableBytes: (kind) => this.evictable[kind],
    evictablePayloadBytes: () => 0,
    timers: () => NONE,
    attachments: () => NONE,
  });

  constructor() {
    this.quota.set({ bytes: QUOTA_BYTES, canRaise: true });
  }

  /** Returns the part that was rejected, or null. */
  grow(path: string, bytes: number, kind: WorkKind = "new"): string | null {
    const [machine = "", name = ""] = path.split("/");
    const share = () => ({ name, bytes: this.sizes.get(path) ?? 0 });
    const machineBytes = this.#sum(`${machine}/`);
    const owner = this.quota.findShortage(kind, { machine, machineBytes, share, bytes, payloadBytes: 0 });
    if (owner !== null) return `${owner.machine}/${owner.name}`;
    this.sizes.set(path, (this.sizes.get(path) ?? 0) + bytes);
    return null;
  }

  /** Returns by how much the name has grown until it was rejected. */
  flood(path: string, kind: WorkKind = "new"): number {
    let bytes = 0;
    while (this.grow(path, STEP_BYTES, kind) === null) bytes += STEP_BYTES;
    return bytes;
  }

  #sum(prefix: string): number {
    return [...this.sizes].reduce((sum, [path, bytes]) => sum + (path.startsWith(prefix) ? bytes : 0), 0);
  }
}

test("new work fills 75 % of the capacity, follow-ups 90 % and accepted work 95 %, and other names still grow", () => {
  const state = new Fixture();
  const percents = (["new", "follow-up", "accepted"] as const).map(
    (kind) => (100 * state.flood("queues/mail", kind)) / QUOTA_BYTES,
  );
  assert.equal(percents, [75, 15, 5]);
  assert.is(state.grow("queues/mail", STEP_BYTES), "queues/mail");
  assert.is(state.grow("queues/orders", 0.01 * QUOTA_BYTES), null);
  assert.is(state.grow("actors/room", 0.03 * QUOTA_BYTES), null);
});

test("a second name that floods leaves capacity for the accepted work of the first", () => {
  const state = new Fixture();
  state.flood("queues/mail");
  state.flood("queues/orders");
  assert.is(state.grow("queues/mail", 0.02 * QUOTA_BYTES, "accepted"), null);
});

test("a flood of names leaves capacity for their accepted work", () => {
  const state = new Fixture();
  let count = 0;
  while (state.grow(`queues/${count}`, 100) === null) count++;
  assert.equal([count, state.grow("queues/next", 100)], [309, "queues/"]);
  assert.is(state.grow("queues/0", 0.02 * QUOTA_BYTES, "follow-up"), null);
});

test("a history gets 10 % of the free capacity, or 1 % of the quota if that is more", () => {
  const state = new Fixture();
  state.quota.setDisk({ bytes: QUOTA_BYTES + 10_000_000, maxBytes: 20_000_000 });
  state.sizes.set("queues/mail", QUOTA_BYTES - 10_000);
  const getSizes = () => [state.quota.capacity.historyBytes, state.quota.capacity.historyPayloadBytes];
  assert.equal(getSizes(), [1_000, 1_001_000]);
  state.sizes.set("queues/mail", 2 * QUOTA_BYTES);
  assert.equal(getSizes(), [320, 996_800]);
  state.quota.setDisk({ bytes: 0, maxBytes: 20_000_000 });
  assert.is(state.quota.capacity.historyPayloadBytes, 200_000, "a disk quota that has fallen leaves that 1 %");
});

test("evictable data shares 90 % of the free memory, of which failed jobs can take all", () => {
  const state = new Fixture();
  state.sizes.set("queues/mail", QUOTA_BYTES - 10_000);
  const divide = (caches: number, limiters: number, failures: number): number[] => {
    state.evictable = { caches, limiters, failures };
    return Object.values(state.quota.capacity.evictableBytes);
  };
  assert.equal(divide(0, 0, 0), [9_000, 9_000, 9_000]);
  assert.equal(divide(9_000, 1_000, 2_000), [6_000, 3_500, 9_000], "the larger cache shrinks");
  assert.equal(divide(1_000, 9_000, 2_000), [1_000, 6_000, 9_000], "the larger limiter shrinks");
  assert.equal(divide(9_000, 9_000, 2_000), [3_500, 3_500, 9_000]);
  assert.equal(divide(9_000, 9_000, 20_000), [500, 500, 9_000], "caches and limiters each keep 5 % of the free memory");
  state.version = 1;
  assert.equal(divide(9_000, 9_000, 20_000), [0, 500, 9_000], "in version 1, only limiters do");
  state.version = 2;
  state.sizes.set("queues/mail", 2 * QUOTA_BYTES);
  assert.equal(divide(9_000, 9_000, 9_000), [0, 320, 320], "a full cluster leaves 1 % of the quota");
});

test("a command that does not grow passes, also if the quota was lowered below the size of the state", () => {
  const state = new Fixture();
  state.flood("queues/mail");
  state.quota.set({ bytes: 1_000, canRaise: false });
  assert.equal([state.grow("queues/mail", 0), state.grow("queues/mail", -1)], [null, null]);
  assert.is(state.grow("queues/mail", 1, "accepted"), "queues/mail");
});

test("each machine has 5 % of the quota as its capacity, even if the state exceeds the quota", () => {
  const state = new Fixture();
  state.sizes.set("queues/mail", 2 * QUOTA_BYTES);
  for (const path of ["locks/a", "actors/room"])
    assert.equal([state.flood(path), state.flood(path, "accepted")], [1_200, 320]);
});

test("a disk quota that falls leaves accepted work its capacity, and does not enlarge that capacity when it falls again", () => {
  const { quota, sizes } = new Fixture();
  const acceptedBytesAt = (bytes: number, usedBytes: number): number => {
    sizes.set("queues/mail", usedBytes);
    quota.setDisk({ bytes, maxBytes: 10_000 });
    return quota.disk.acceptedBytes;
  };
  assert.equal(
    [acceptedBytesAt(10_000, 0), acceptedBytesAt(2_000, 3_000), acceptedBytesAt(1_900, 3_800)],
    [10_000, 4_000, 4_000],
  );
});

test("an entry of a leader that has not heard from all members only lowers the quota", () => {
  const { quota } = new Fixture();
  assert.not(quota.set({ bytes: 2 * QUOTA_BYTES, canRaise: false }));
  assert.ok(quota.set({ bytes: 100, canRaise: false }));
  assert.is(quota.bytes, 100);
});

test.run();
