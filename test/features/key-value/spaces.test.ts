/** The key spaces of features: eviction, topics, and the bounds on the work of an entry. */

// @heavy @deno-in-full

import * as assert from "uvu/assert";
import { encodeCommand, encodeQuery } from "../../../src/features/key-value/commands.ts";
import { CACHE_SPACE } from "../../../src/features/key-value/eviction.ts";
import { FEED_BOUNDS, KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { decodeResult } from "../../../src/features/key-value/responses.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { fromDisk } from "../../support/pieces.ts";
import { suite } from "../../support/suite.ts";

const test = suite("key-value: spaces");

const put = (machine: KeyValueMachine, key: string): Uint8Array =>
  machine.apply(encodeCommand({ op: "put", key, value: "v" }, "space"), CONTEXT);

test("no entry makes a cache outgrow its capacity, and one that is too large shrinks alike after a snapshot", async () => {
  const create = () => new KeyValueMachine({ maxCount: 0, maxBytes: 0 }, { ...CACHE_SPACE, name: "space" });
  const { capacity } = CONTEXT.quota;
  const timers: string[] = [];
  const context = { ...CONTEXT, timers: { set: (id: string) => void timers.push(id), clear() {} } };
  const trim = (cache: KeyValueMachine, caches: number) =>
    cache.trim({ ...capacity, evictableBytes: { ...capacity.evictableBytes, caches } }, () => context);
  const [cache, restored] = [create(), create()];
  for (let i = 0; i < 22_000; i++) put(cache, `pages\0${i}`);
  const maxBytes = cache.evictableBytes() / 2;
  trim(cache, maxBytes);
  assert.ok(cache.evictableBytes() <= maxBytes);
  await restored.restore(fromDisk(cache.snapshot()));
  for (const one of [cache, restored]) trim(one, 0);
  assert.ok(cache.evictableBytes() > 0);
  assert.is(restored.evictableBytes(), cache.evictableBytes());
  assert.is(timers.length, 2, "a timer continues the eviction");
});

for (const [version, evicted, name] of [
  [1, "a:keyv\0sessions:ann", "a:keyv"],
  [2, "a:keyv\0pages:0", "a:keyv:pages"],
] as const) {
  test(`in cluster version ${version}, the cache "${name}" evicts a key of version 1, also after a snapshot`, async () => {
    const create = () => new KeyValueMachine(FEED_BOUNDS, { ...CACHE_SPACE, name: "space" });
    const [cache, restored] = [create(), create()];
    for (const key of ["sessions:ann", "pages:0", "pages:1", "pages:2"]) put(cache, `a:keyv\0${key}`);
    if (version === 2) cache.upgrade({ ...CONTEXT, version, convertDeferred() {} });
    await restored.restore(fromDisk(cache.snapshot()));
    const { capacity } = CONTEXT.quota;
    const evictableBytes = { ...capacity.evictableBytes, caches: cache.evictableBytes() - 1 };
    for (const one of [cache, restored]) {
      const seen: unknown[] = [];
      one.onChange((notice) => seen.push(notice.type === "changed" && notice.key));
      one.trim({ ...capacity, evictableBytes }, () => ({ ...CONTEXT, warn: (warning) => void seen.push(warning) }));
      assert.equal(seen, [evicted, { type: "cache-full", name, count: 1 }]);
    }
  });
}

test("a space reports its changes and the topics of its watches under its own name", () => {
  const machine = new KeyValueMachine(FEED_BOUNDS, { name: "space" });
  const notices: unknown[] = [];
  machine.onChange((notice) => notices.push(notice));
  put(machine, "api\0one");
  assert.equal(notices, [{ type: "changed", machine: "space", key: "api\0one", revision: 1 }]);
  const query = encodeQuery({ op: "changes", prefix: "api\0", isExact: false, fromRevision: 1, limit: 1 }, "space");
  assert.equal(machine.topicOf(query), { machine: "space", prefix: "api\0" });
});

test("an entry that is applied again after an older snapshot may do the same work as at first", async () => {
  const machine = new KeyValueMachine();
  const append = (value: Uint8Array, index: number) => {
    const command = encodeCommand({ op: "append", key: "k", value, maxValueBytes: 2 ** 21 });
    return decodeResult("append", machine.apply(command, { ...CONTEXT, index }));
  };
  const applyEntry = () => Array.from({ length: 40 }, () => append(Uint8Array.of(1), 2));
  append(new Uint8Array(2 ** 20), 1);
  const pieces = [...machine.snapshot()];
  const first = applyEntry();
  await machine.restore(fromDisk(pieces));
  assert.equal(applyEntry(), first);
});

test.run();
