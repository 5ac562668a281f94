/**
 * A snapshot contains the state at one index, even if commands are applied while it is read. It is restored completely
 * or not at all.
 */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { encodeCommand } from "../../src/features/key-value/payloads.ts";
import { Replica, type ReplicaMachine } from "../../src/machine/index.ts";
import { hasCode } from "../../src/platform/errors.ts";
import { PROTOCOL_VERSIONS } from "../../src/transport/link/index.ts";
import { encodePayload } from "../../src/transport/protocol/entry.ts";
import type { Applied, Outcome } from "../../src/transport/protocol/outcome.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";
import { payload } from "./entry-payloads.ts";

const test = suite("replica: snapshots");

const newReplica = (machine: ReplicaMachine = new KeyValueMachine()): Replica => new Replica(machine, () => {});
const applyNext = (replica: Replica, bytes: Uint8Array | null): Applied | null =>
  replica.apply(replica.appliedIndex + 1, bytes);
const stateOf = (replica: Replica): string =>
  Buffer.concat([...replica.snapshot().pieces] as Uint8Array[]).toString("hex");

function openSession(replica: Replica): number {
  const applied = applyNext(replica, encodePayload({ type: "open-session" }));
  if (applied?.type !== "session-opened") throw new Error("no session was opened");
  return applied.session;
}

/** Increments "n" `count` times, with commands numbered from `first` on. Returns their outcomes. */
function increment(replica: Replica, session: number, first: number, count: number, floor = 1): readonly Outcome[] {
  const commands = Array.from({ length: count }, () => encodeCommand({ op: "increment", key: "n", by: 1 }));
  const applied = applyNext(replica, encodePayload({ type: "commands", session, floor, first, commands }));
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

test("a snapshot contains the state at its index, and a replica that restores it continues like the others", () =>
  fc.assert(
    fc.asyncProperty(
      fc.array(payload, { minLength: 1, maxLength: 40 }),
      fc.array(payload, { maxLength: 20 }),
      fc.array(payload, { maxLength: 20 }),
      async (before, during, after) => {
        const [taken, plain, restored] = [newReplica(), newReplica(), newReplica()];
        for (const bytes of before) for (const replica of [taken, plain]) applyNext(replica, bytes);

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
        assert.is(stateOf(taken), stateOf(plain), "taking a snapshot has no effect on the replica");
      },
    ),
  ));

test("a command that is retried after a restore returns the same result, and is not applied again", async () => {
  const [replica, restored] = [newReplica(), newReplica()];
  const session = openSession(replica);
  const outcomes = increment(replica, session, 1, 3);
  const { index, pieces } = replica.snapshot();
  await restored.restore(index, fromDisk(pieces));
  const before = stateOf(restored).slice(-100);
  assert.equal(increment(restored, session, 2, 2), outcomes.slice(1));
  assert.equal(increment(restored, session, 4, 1), increment(replica, session, 4, 1));
  assert.is.not(stateOf(restored).slice(-100), before);
});

test("sessions that are used, opened or expire while a snapshot is read do not change it", async () => {
  const [replica, restored] = [newReplica(), newReplica()];
  const sessions = Array.from({ length: 5_000 }, () => openSession(replica));
  const [first = 0, second = 0, last = 0] = [sessions[0], sessions[1], sessions.at(-1)];
  increment(replica, first, 1, 1);
  const state = stateOf(replica);

  const { index, pieces } = replica.snapshot();
  const iterator = pieces[Symbol.iterator]();
  const read = [iterator.next().value];
  increment(replica, last, 1, 2);
  increment(replica, first, 2, 1, 2); // Drops the first outcome.
  applyNext(replica, encodePayload({ type: "expire-sessions", sessions: [{ id: second, next: 1 }] }));
  openSession(replica);
  for (let next = iterator.next(); next.done !== true; next = iterator.next()) read.push(next.value);

  assert.is(Buffer.concat(read).toString("hex"), state);
  await restored.restore(index, fromDisk(read));
  assert.equal(
    [...restored.sessions()].map(({ id }) => id),
    sessions,
  );
  assert.not(replica.hasSession(second));
});

test("pieces have a bounded size, and none of the machine's pieces is created in advance", () => {
  const created: string[] = [];
  const machine: ReplicaMachine = {
    apply: () => new Uint8Array(1_000),
    query: (query) => query,
    *snapshot() {
      for (const piece of ["a", "b"]) {
        created.push(piece);
        yield new Uint8Array(10);
      }
    },
    restore: async () => {},
  };
  const replica = newReplica(machine);
  for (let i = 0; i < 2_000; i++) openSession(replica);
  increment(replica, 1, 1, 500);
  const iterator = replica.snapshot().pieces[Symbol.iterator]();
  const sizes: number[] = [];
  assert.equal(created, []);
  while (created.length === 0) sizes.push(iterator.next().value.byteLength);
  assert.ok(sizes.length > 8 && Math.max(...sizes) < 70_000, sizes.join());
});

/** A replica that has a state, and a snapshot of another one. */
async function setUp() {
  const [other, replica] = [newReplica(), newReplica()];
  const session = openSession(other);
  increment(other, session, 1, 3);
  for (let i = 0; i < 10; i++) applyNext(other, null);
  increment(replica, openSession(replica), 1, 1);
  const { index, pieces } = other.snapshot();
  return { other, replica, index, pieces: [...pieces] as Uint8Array[], before: stateOf(replica) };
}

test("restoring pieces that are damaged, missing, out of order or of another index fails, and changes nothing", async () => {
  const { replica, index, pieces, before } = await setUp();
  const damaged: readonly (readonly Uint8Array[])[] = [
    ...pieces.map((_, i) => pieces.slice(0, i)),
    ...pieces.map((piece, i) => pieces.with(i, piece.subarray(0, -1))),
    ...pieces.map((_, i) => pieces.with(i, new Uint8Array(0))),
    ...pieces.map((_, i) => pieces.with(i, Uint8Array.of(99))),
    ...pieces.map((_, i) => pieces.toSpliced(i, 1)),
    ...pieces.map((piece, i) => [...pieces.toSpliced(i, 1), piece]).slice(0, -1),
  ];
  for (const [i, wrong] of damaged.entries()) {
    assert.match(await failureOf(replica.restore(index, fromDisk(wrong))), /^(Range|Type)Error/, `${i}`);
    assert.is(stateOf(replica), before);
  }
  assert.match(await failureOf(replica.restore(index + 1, fromDisk(pieces))), /the snapshot has index 12, not 13/);
  assert.is(stateOf(replica), before);
  assert.is(replica.appliedIndex, 2);
});

test("if reading any piece fails, nothing changes, and the source is closed", async () => {
  const { other, replica, index, pieces, before } = await setUp();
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
    const failure = await failureOf(replica.restore(index, failing(after)));
    assert.is(opened, 0);
    if (after === pieces.length) assert.is(failure, "none", "nothing is read after the end");
    else {
      assert.is(failure, "Error: EIO");
      assert.is(stateOf(replica), before);
    }
  }
  assert.is(stateOf(replica), stateOf(other));
});

test("if the machine rejects its pieces, the sessions and the index do not change", async () => {
  const { index, pieces } = await setUp();
  const replica = newReplica(Object.assign(new KeyValueMachine(), { restore: () => Promise.reject(new Error("no")) }));
  const session = openSession(replica);
  assert.is(await failureOf(replica.restore(index, fromDisk(pieces))), "Error: no");
  assert.is(replica.appliedIndex, 1);
  assert.equal([...replica.sessions()], [{ id: session, next: 1 }]);
});

test("a machine does not have to read all pieces", async () => {
  const { index, pieces } = await setUp();
  const replica = newReplica(Object.assign(new KeyValueMachine(), { restore: async () => {} }));
  await replica.restore(index, fromDisk(pieces));
  assert.is(replica.appliedIndex, index);
  assert.equal([...replica.sessions()], [{ id: 1, next: 4 }]);
});

test("while a snapshot is restored, no entry can be applied and no other snapshot taken or restored", async () => {
  const { replica, index, pieces } = await setUp();
  const restoring = replica.restore(index, fromDisk(pieces));
  assert.throws(() => applyNext(replica, null), /being restored/);
  assert.throws(() => replica.snapshot(), /being restored/);
  assert.match(await failureOf(replica.restore(index, fromDisk(pieces))), /being restored/);
  await restoring;
  assert.is(applyNext(replica, null), null);
});

test("a snapshot that is older than the state can't be restored", async () => {
  const { replica, index, pieces } = await setUp();
  await replica.restore(index, fromDisk(pieces));
  applyNext(replica, null);
  assert.match(await failureOf(replica.restore(index, fromDisk(pieces))), /is older than the applied index/);
});

test("an entry that starts a comparison of states changes only the applied index", () => {
  const [replica, other] = [newReplica(), newReplica()];
  for (const one of [replica, other]) increment(one, openSession(one), 1, 3);
  assert.equal(applyNext(replica, encodePayload({ type: "compare" })), { type: "comparing" });
  applyNext(other, null);
  assert.is(stateOf(replica), stateOf(other));
});

test("a snapshot that is older than the state is rejected", async () => {
  const replica = newReplica();
  const session = openSession(replica);
  const { index, pieces } = replica.snapshot();
  const read = [...pieces];
  increment(replica, session, 1, 2);
  assert.match(await failureOf(replica.restore(index, fromDisk(read))), /snapshot 1 is older than the applied index 2/);
});

test("a release without the active protocol version rejects the activation, and snapshots after it", async () => {
  const present = PROTOCOL_VERSIONS.highest;
  const activation = encodePayload({ type: "activate", name: "", version: present + 1 });
  const message = `The cluster uses protocol version ${present + 1}, and this release of Conclave has version ${present}.`;
  const replica = newReplica();
  Object.assign(PROTOCOL_VERSIONS, { highest: present + 1 }); // The next release.
  try {
    applyNext(replica, activation);
    applyNext(replica, encodePayload({ type: "activate", name: "", version: present })); // Of a leader that was behind.
    const { index, pieces } = replica.snapshot();
    const read = [...pieces];
    const restored = newReplica();
    await restored.restore(index, fromDisk(read));
    assert.is(restored.protocolVersion, present + 1);
    assert.is(stateOf(restored), stateOf(replica));

    Object.assign(PROTOCOL_VERSIONS, { highest: present });
    assert.match(await failureOf(newReplica().restore(index, fromDisk(read))), message);
    assert.throws(
      () => applyNext(newReplica(), activation),
      (error: unknown) => hasCode(error, "DATA_TOO_NEW"),
    );
  } finally {
    Object.assign(PROTOCOL_VERSIONS, { highest: present });
  }
});

test.run();
