/**
 * A snapshot contains the state at one index, even if commands are applied while it is read. It is restored completely
 * or not at all.
 */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { type RawMachine, ReplicatedState } from "../../src/machine/index.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";
import type { Applied, Outcome } from "../../src/transport/protocol/outcome.ts";
import { stubMachine } from "../support/machines.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";
import { entryData } from "./entry-data.ts";

const test = suite("replicated state: snapshots");

const newState = (machine: RawMachine = new KeyValueMachine()): ReplicatedState =>
  new ReplicatedState(machine, () => {});
const applyNext = (replicated: ReplicatedState, bytes: Uint8Array | null): Applied | null =>
  replicated.apply(replicated.appliedIndex + 1, bytes);
const stateOf = (replicated: ReplicatedState): string =>
  Buffer.concat([...replicated.snapshot().pieces] as Uint8Array[]).toString("hex");

function openSession(replicated: ReplicatedState): number {
  const applied = applyNext(replicated, encodeEntryData({ type: "open-session" }));
  if (applied?.type !== "session-opened") throw new Error("no session was opened");
  return applied.session;
}

/** Increments "n" `count` times, with commands numbered from `first` on. Returns their outcomes. */
function increment(
  replicated: ReplicatedState,
  session: number,
  first: number,
  count: number,
  floor = 1,
): readonly Outcome[] {
  const commands = Array.from({ length: count }, () => encodeCommand({ op: "increment", key: "n", by: 1 }));
  const applied = applyNext(replicated, encodeEntryData({ type: "commands", session, floor, first, commands }));
  if (applied?.type !== "outcomes") throw new Error(`the batch ended as ${applied?.type}`);
  return applied.outcomes;
}

async function failureOf(promise: Promise<void>): Promise<string> {
  try {
    await promise;
  } catch (error) {
    return String(error);
  }
  return "none";
}

test("a snapshot contains the state at its index, and a node that restores it continues like the others", () =>
  fc.assert(
    fc.property(
      fc.array(entryData, { minLength: 1, maxLength: 40 }),
      fc.array(entryData, { maxLength: 20 }),
      fc.array(entryData, { maxLength: 20 }),
      async (before, during, after) => {
        const [taken, plain, restored] = [newState(), newState(), newState()];
        for (const bytes of before) for (const replicated of [taken, plain]) applyNext(replicated, bytes);

        const { index, pieces } = taken.snapshot();
        assert.is(index, before.length);
        const read: Uint8Array[] = [];
        const rest = [...during];
        const applySome = (): void => {
          for (const bytes of rest.splice(0, 5)) applyNext(taken, bytes);
        };
        applySome();
        for (const piece of pieces) {
          read.push(piece as Uint8Array);
          applySome();
        }

        openSession(restored); // Restoring replaces this state.
        await restored.restore(index, fromDisk(read));
        assert.is(restored.appliedIndex, plain.appliedIndex);
        assert.equal([...restored.sessions()], [...plain.sessions()]);
        assert.is(stateOf(restored), stateOf(plain));

        // Earlier commands are retried: they return the same results, and change nothing.
        for (const bytes of [...during, ...before, ...after]) {
          const expected = applyNext(plain, bytes);
          assert.equal(applyNext(restored, bytes), expected);
        }
        for (const bytes of [...before, ...after]) applyNext(taken, bytes);
        assert.is(stateOf(restored), stateOf(plain));
        assert.is(stateOf(taken), stateOf(plain), "taking a snapshot has no effect on the replicated state");
      },
    ),
  ));

test("a command that is retried after a restore returns the same result, and is not applied again", async () => {
  const [replicated, restored] = [newState(), newState()];
  const session = openSession(replicated);
  const outcomes = increment(replicated, session, 1, 3);
  const { index, pieces } = replicated.snapshot();
  await restored.restore(index, fromDisk(pieces));
  const before = stateOf(restored).slice(-100);
  assert.equal(increment(restored, session, 2, 2), outcomes.slice(1));
  assert.equal(increment(restored, session, 4, 1), increment(replicated, session, 4, 1));
  assert.is.not(stateOf(restored).slice(-100), before);
});

test("sessions that are used, opened or expire while a snapshot is read do not change it", async () => {
  const [replicated, restored] = [newState(), newState()];
  const sessions = Array.from({ length: 5_000 }, () => openSession(replicated));
  const [first = 0, second = 0, last = 0] = [sessions[0], sessions[1], sessions.at(-1)];
  increment(replicated, first, 1, 1);
  const state = stateOf(replicated);

  const { index, pieces } = replicated.snapshot();
  const iterator = pieces[Symbol.iterator]();
  const read = [iterator.next().value];
  increment(replicated, last, 1, 2);
  increment(replicated, first, 2, 1, 2); // Drops the first outcome.
  applyNext(replicated, encodeEntryData({ type: "expire-sessions", sessions: [{ id: second, next: 1 }] }));
  openSession(replicated);
  for (let next = iterator.next(); next.done !== true; next = iterator.next()) read.push(next.value);

  assert.is(Buffer.concat(read).toString("hex"), state);
  await restored.restore(index, fromDisk(read));
  assert.equal(
    [...restored.sessions()].map(({ id }) => id),
    sessions,
  );
  assert.not(replicated.hasSession(second));
});

test("pieces have a bounded size, and none of the machine's pieces is created in advance", () => {
  const created: string[] = [];
  const machine = stubMachine({
    apply: () => new Uint8Array(1_000),
    *snapshot() {
      for (const piece of ["a", "b"]) {
        created.push(piece);
        yield new Uint8Array(10);
      }
    },
  });
  const replicated = newState(machine);
  for (let i = 0; i < 2_000; i++) openSession(replicated);
  increment(replicated, 1, 1, 500);
  const iterator = replicated.snapshot().pieces[Symbol.iterator]();
  const sizes: number[] = [];
  assert.equal(created, []);
  while (created.length === 0) sizes.push(iterator.next().value.byteLength);
  assert.ok(sizes.length > 8 && Math.max(...sizes) < 70_000, sizes.join());
});

/** A node that has a state, and a snapshot of another one. */
async function setUp() {
  const [other, replicated] = [newState(), newState()];
  const session = openSession(other);
  increment(other, session, 1, 3);
  for (let i = 0; i < 10; i++) applyNext(other, null);
  increment(replicated, openSession(replicated), 1, 1);
  const { index, pieces } = other.snapshot();
  return { other, replicated, index, pieces: [...pieces] as Uint8Array[], before: stateOf(replicated) };
}

test("restoring pieces that are damaged, missing, out of order or of another index fails, and changes nothing", async () => {
  const { replicated, index, pieces, before } = await setUp();
  const damaged: readonly (readonly Uint8Array[])[] = [
    ...pieces.map((_, i) => pieces.slice(0, i)),
    ...pieces.map((piece, i) => pieces.with(i, piece.subarray(0, -1))),
    ...pieces.map((_, i) => pieces.with(i, new Uint8Array(0))),
    ...pieces.map((_, i) => pieces.with(i, Uint8Array.of(99))),
    ...pieces.map((_, i) => pieces.toSpliced(i, 1)),
    ...pieces.map((piece, i) => [...pieces.toSpliced(i, 1), piece]).slice(0, -1),
  ];
  for (const [i, wrong] of damaged.entries()) {
    assert.match(await failureOf(replicated.restore(index, fromDisk(wrong))), /^(Range|Type)Error/, `${i}`);
    assert.is(stateOf(replicated), before);
  }
  assert.match(await failureOf(replicated.restore(index + 1, fromDisk(pieces))), /the snapshot has index 12, not 13/);
  assert.is(stateOf(replicated), before);
  assert.is(replicated.appliedIndex, 2);
});

test("if reading any piece fails, nothing changes, and the source is closed", async () => {
  const { other, replicated, index, pieces, before } = await setUp();
  let opened = 0;
  async function* failing(after: number): AsyncGenerator<Uint8Array> {
    opened++;
    try {
      yield* pieces.slice(0, after);
      throw new Error("EIO");
    } finally {
      opened--;
    }
  }
  for (let after = 0; after <= pieces.length; after++) {
    const failure = await failureOf(replicated.restore(index, failing(after)));
    assert.is(opened, 0);
    if (after === pieces.length) assert.is(failure, "none", "nothing is read after the end");
    else {
      assert.is(failure, "Error: EIO");
      assert.is(stateOf(replicated), before);
    }
  }
  assert.is(stateOf(replicated), stateOf(other));
});

test("if the machine rejects its pieces, the sessions and the index do not change", async () => {
  const { index, pieces } = await setUp();
  const replicated = newState(Object.assign(new KeyValueMachine(), { restore: () => Promise.reject(new Error("no")) }));
  const session = openSession(replicated);
  assert.is(await failureOf(replicated.restore(index, fromDisk(pieces))), "Error: no");
  assert.is(replicated.appliedIndex, 1);
  assert.equal([...replicated.sessions()], [{ id: session, next: 1 }]);
});

test("a machine does not have to read all pieces", async () => {
  const { index, pieces } = await setUp();
  const replicated = newState(Object.assign(new KeyValueMachine(), { restore: async () => {} }));
  await replicated.restore(index, fromDisk(pieces));
  assert.is(replicated.appliedIndex, index);
  assert.equal([...replicated.sessions()], [{ id: 1, next: 4 }]);
});

test("while a snapshot is restored, no entry can be applied and no other snapshot taken or restored", async () => {
  const { replicated, index, pieces } = await setUp();
  const restoring = replicated.restore(index, fromDisk(pieces));
  assert.throws(() => applyNext(replicated, null), /being restored/);
  assert.throws(() => replicated.snapshot(), /being restored/);
  assert.match(await failureOf(replicated.restore(index, fromDisk(pieces))), /being restored/);
  await restoring;
  assert.is(applyNext(replicated, null), null);
});

test("a snapshot that is older than the state can't be restored", async () => {
  const { replicated, index, pieces } = await setUp();
  await replicated.restore(index, fromDisk(pieces));
  applyNext(replicated, null);
  assert.match(await failureOf(replicated.restore(index, fromDisk(pieces))), /is older than the applied index/);
});

test("an entry that starts a comparison of states changes only the applied index", () => {
  const [replicated, other] = [newState(), newState()];
  for (const one of [replicated, other]) increment(one, openSession(one), 1, 3);
  assert.equal(applyNext(replicated, encodeEntryData({ type: "compare" })), { type: "comparing" });
  applyNext(other, null);
  assert.is(stateOf(replicated), stateOf(other));
});

test("a snapshot that is older than the state is rejected", async () => {
  const replicated = newState();
  const session = openSession(replicated);
  const { index, pieces } = replicated.snapshot();
  const read = [...pieces];
  increment(replicated, session, 1, 2);
  assert.match(
    await failureOf(replicated.restore(index, fromDisk(read))),
    /snapshot 1 is older than the applied index 2/,
  );
});

test("a release without the active cluster version rejects the activation, and snapshots after it", async () => {
  const current = CLUSTER_VERSIONS.highest;
  const activation = encodeEntryData({ type: "activate-version", version: current + 1 });
  const ofNextRelease = () => newState(stubMachine({ highestVersion: current + 1 }));
  const [replicated, restored] = [ofNextRelease(), ofNextRelease()];
  applyNext(replicated, activation);
  applyNext(replicated, encodeEntryData({ type: "activate-version", version: current })); // Of a leader that was behind.
  const { index, pieces } = replicated.snapshot();
  const read = [...pieces];
  await restored.restore(index, fromDisk(read));
  assert.is(restored.version.active, current + 1);
  assert.is(stateOf(restored), stateOf(replicated));

  const message = `cluster version ${current + 1}, and this release of Conclave supports only version ${current}.`;
  assert.match(await failureOf(newState().restore(index, fromDisk(read))), message);
  assert.throws(
    () => applyNext(newState(), activation),
    (error: unknown) => hasCode(error, "DATA_TOO_NEW"),
  );
});

test.run();
