/** A save has the changes of an actor, not its whole state. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { applyPatch, createPatch } from "../../../src/features/actors/machine/patch.ts";
import { type ActorContext, defineActor } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: patches");

const scramble = (i: number): number => ((Math.imul(i ^ (i >>> 7), 0x2c1b3c6d) ** 2) >>> 12) + i;
const listOf = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));
const isSame = (one: Uint8Array, other: Uint8Array): boolean => Buffer.compare(one, other) === 0;

/** Returns the size of the patch for a change of a state. */
function measure<State>(state: State, change: (state: State) => unknown): number {
  const base = encodeValue(state);
  change(state);
  const target = encodeValue(state);
  const patch = createPatch(base, target);
  assert.ok(base.length > 50_000 && isSame(applyPatch(base, patch, target.length), target));
  return patch.length;
}

/** Starts an executor that notes the size of each save. */
async function startExecutor(cluster: TestCluster, definition: AnyActor, sizes: number[]): Promise<Actors> {
  const client = await cluster.connect();
  const machine = client.machine(actors);
  const save: typeof machine.save = (request) => {
    sizes.push(encodeValue(request).length);
    return machine.save(request);
  };
  const { messenger, leases } = client;
  const environment = await createClientEnvironment({});
  const own = { definitions: [definition], zone: null, machine: () => ({ ...machine, save }) };
  return new Actors({ ...own, environment, messenger, leases });
}

test.virtual.random("a patch turns its base into its target", async (runs) => {
  // Pieces of few kinds, so that the two have much in common, in any order and repeatedly.
  const piece = fc.tuple(fc.nat(3), fc.constantFrom(0, 1, 15, 16, 40, 300, 9_000));
  const bytes = fc
    .array(piece, { maxLength: 6 })
    .map((pieces) => Uint8Array.from(pieces.flatMap(([kind, length]) => listOf(length, (i) => scramble(kind * i)))));
  const isRestored = (base: Uint8Array, target: Uint8Array): boolean =>
    isSame(applyPatch(base, createPatch(base, target), target.length), target);
  await fc.assert(fc.property(bytes, bytes, isRestored), { numRuns: runs(50) });
});

test("a small change has a small patch, whatever the shape of the state", () => {
  const records = () => listOf(2_000, (i) => ({ id: i, name: `user ${scramble(i)}`, isActive: true }));
  const entries = () => records().map((record) => [`key ${record.id}`, record] as const);
  const text = listOf(10_000, (i) => `${scramble(i) % 1_000}ä`).join(" ") + "x".repeat(5_000);
  const sizes = {
    field: measure(Object.fromEntries(entries()), (all) => Object.assign(all["key 900"] ?? {}, { name: "Ann" })),
    push: measure(records(), (all) => all.push({ id: 1, name: "Ann", isActive: false })),
    shift: measure(records(), (all) => all.shift()),
    rotate: measure(records(), (all) => all.push(...all.splice(0, 700))),
    entry: measure(new Map(entries()), (all) => all.delete("key 900")),
    member: measure(new Set(listOf(20_000, scramble)), (all) => all.delete(scramble(9)) && all.add(-1)),
    text: measure({ text }, (all) => Object.assign(all, { text: `${text.slice(0, 30_000)}!${text.slice(30_000)}` })),
    bytes: measure(Uint8Array.from(listOf(100_000, scramble)), (all) => all.fill(1, 50_000, 50_010)),
    farApart: measure(records(), (all) => [all.splice(100, 1), all.splice(1_900, 1)]),
    zeros: measure(new Uint8Array(100_000), (all) => all.fill(1, 10, 12).fill(1, 50_000, 50_002).fill(1, -12, -10)),
    sparse: measure(
      listOf(60_000, (i) => Number(scramble(i) % 200 === 0)),
      (all) => [all.shift(), all.splice(30_000, 0, 2), all.push(3)],
    ),
    twoValues: measure(
      listOf(4_000, (i): string => (scramble(i) % 3 === 0 ? "waits for approval" : "has been delivered")),
      (all) => [all.shift(), all.splice(2_000, 1), all.push("is new")],
    ),
  };
  assert.equal(
    Object.entries(sizes).filter(([, size]) => size > 300),
    [],
  );
});

test("a patch grows with the number of changes, and is hardly larger than a state that is all new", () => {
  const numbers = () => listOf(30_000, scramble);
  const each300th = (all: number[]) => listOf(100, (i) => all.splice(300 * i, 1, -1));
  assert.ok(measure(numbers(), each300th) < 100 * 12);
  const other = encodeValue(numbers().map((number) => number + 0.5));
  assert.ok(createPatch(encodeValue(numbers()), other).length < other.length + 16);
});

test("a patch that is cut off, reaches beyond its base or has too large a result is rejected", () => {
  const base = Uint8Array.from(listOf(100, scramble));
  const patch = createPatch(base, Uint8Array.of(...base, 1));
  for (let end = 0; end < patch.length; end++)
    assert.throws(() => applyPatch(base, patch.subarray(0, end), 101), /ends? too early/);
  assert.throws(() => applyPatch(base.subarray(1), patch, 101), /beyond its base/);
  assert.throws(() => applyPatch(base, patch, 100), /too large/);
});

test("a small change of a large actor has a small save, also with large timers and with two versions", async () => {
  const methods = {
    fill({ state, schedule }: ActorContext<{ lines: string[] }>): void {
      state.lines = listOf(3_000, (i) => `line ${scramble(i)}`);
      for (let i = 1; i <= 3; i++) schedule({ delayMs: i * 1e9 }, "say", "x".repeat(20_000));
    },
    say({ state, schedule }: ActorContext<{ lines: string[] }>, line: string): string[] {
      schedule({ delayMs: 1e9 }, "say", line);
      state.lines.push(line);
      return [state.lines.shift() ?? "", ...state.lines.slice(-2)];
    },
  };
  const first = defineActor({ name: "room", state: () => ({ lines: [] as string[] }), methods, idleAfterMs: 100 });
  const reverse = ({ lines }: { lines: string[] }) => ({ lines: lines.toReversed() });
  const second = defineActor({ ...first, version: 2, upgrade: reverse, downgrade: reverse });
  await using cluster = await testCluster({ nodes: 1 });
  const room = cluster.client.actor(first, "1");
  const sizes: number[] = [];
  const say = async (line: string): Promise<string[]> => {
    await sleep(500); // The call loads the state.
    return room.say(line);
  };
  let executor = await startExecutor(cluster, first, sizes);
  await room.fill();
  await room.say("a");
  assert.equal(await say("b"), [`line ${scramble(1)}`, "a", "b"]);
  await executor.leave();
  executor = await startExecutor(cluster, second, sizes);
  assert.equal(await say("c"), ["b", `line ${scramble(2)}`, "c"]);
  assert.equal(await say("d"), ["a", "c", "d"]);
  await executor.leave();
  executor = await startExecutor(cluster, first, sizes);
  assert.equal(await say("e"), ["d", `line ${scramble(2_999)}`, "e"]);
  await executor.leave();
  // The conversions reverse the lines.
  assert.equal(
    sizes.map((size) => size < 500),
    [false, true, true, false, true, false],
  );
});

test.run();
