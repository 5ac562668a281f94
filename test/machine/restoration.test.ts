/** A backup arrives through the log in steps. Every replica restores all of it at the last step, or nothing. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import {
  decodeChanges,
  decodePage,
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
} from "../../src/features/key-value/payloads.ts";
import { type ApplyContext, Machines, machine, Replica, type StateMachine } from "../../src/machine/index.ts";
import { machinePieces } from "../../src/machine/replica-snapshot.ts";
import { encodePayload } from "../../src/transport/protocol/entry.ts";
import {
  decodeStep,
  decodeStepResult,
  encodeStep,
  encodeStepResult,
  type RestorationStep,
} from "../../src/transport/protocol/restore-steps.ts";
import { assertHandlesRandomBytes, assertTruncationsInvalid, record } from "../platform/codec/invalid-bytes.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";
import { withGenerators } from "./generator-snapshots.ts";

const test = suite("restoration");

/** A replica, with methods that apply the next command of a session. */
class Fixture {
  readonly replica: Replica;
  readonly #numbers = new Map<number, number>();

  constructor(machine: StateMachine = new KeyValueMachine()) {
    this.replica = new Replica(machine, (_index, error) => assert.unreachable(error));
  }

  session(): number {
    const applied = this.#apply(encodePayload({ type: "open-session" }));
    if (applied?.type !== "session-opened") throw new Error("no session was opened");
    return applied.session;
  }

  /** Returns "done", or the code of the error. */
  step(session: number, step: RestorationStep): string {
    const rejection = decodeStepResult(this.#command("restore", session, encodeStep(step)));
    return rejection === null ? "done" : rejection.code;
  }

  steps(session: number, pieces: readonly Uint8Array[]): string[] {
    return pieces.map((bytes) => this.step(session, { type: "piece", bytes }));
  }

  run(session: number, command: KeyValueCommand): void {
    this.#command("commands", session, encodeCommand(command));
  }

  expire(session: number): void {
    const sessions = [{ id: session, next: (this.#numbers.get(session) ?? 0) + 1 }];
    this.#apply(encodePayload({ type: "expire-sessions", sessions }));
  }

  get page(): ReturnType<typeof decodePage> {
    return decodePage(this.replica.query(encodeQuery({ op: "list", prefix: "", after: "", limit: 1_000 })));
  }

  changes(fromRevision: number): ReturnType<typeof decodeChanges> {
    return decodeChanges(this.replica.query(encodeQuery({ op: "changes", prefix: "", fromRevision, limit: 1_000 })));
  }

  get state(): string {
    return Buffer.concat([...this.replica.snapshot().pieces]).toString("hex");
  }

  #command(type: "commands" | "restore", session: number, command: Uint8Array): Uint8Array {
    const first = (this.#numbers.get(session) ?? 0) + 1;
    this.#numbers.set(session, first);
    const applied = this.#apply(encodePayload({ type, session, floor: first, first, commands: [command] }));
    const outcome = applied?.type === "outcomes" ? applied.outcomes[0] : undefined;
    if (outcome?.type !== "applied") throw new Error(`it ended as ${outcome?.type ?? applied?.type}`);
    return outcome.result;
  }

  #apply(bytes: Uint8Array): ReturnType<Replica["apply"]> {
    return this.replica.apply(this.replica.appliedIndex + 1, bytes);
  }
}

const put = (key: string, value: string): KeyValueCommand => ({ op: "put", key, value });

/** Returns the snapshot of a machine with these keys. The values are so large that it has several pieces. */
function backupOf(...keys: readonly string[]): Uint8Array[] {
  const machine = new KeyValueMachine();
  for (const key of keys) machine.apply(encodeCommand(put(key, `${key} ${"x".repeat(40_000)}`)));
  return [...machine.snapshot()];
}

const keysOf = ({ page }: Fixture): string[] => page.entries.map(({ key }) => key);

test("a backup takes effect at its last step, with its revisions and changes", () => {
  const pieces = backupOf("a", "b", "c", "d");
  assert.ok(pieces.length > 2);
  const fixture = new Fixture();
  const session = fixture.session();
  assert.is(fixture.step(session, { type: "begin", force: false, elapsedMs: 0 }), "done");
  for (const bytes of pieces) {
    assert.is(fixture.step(session, { type: "piece", bytes }), "done");
    assert.equal(fixture.page, { entries: [], more: false, revision: 0 });
  }
  assert.is(fixture.step(session, { type: "end", pieces: pieces.length }), "done");
  assert.equal(keysOf(fixture), ["a", "b", "c", "d"]);
  assert.is(fixture.page.revision, 4);
  const found = fixture.changes(1);
  assert.equal(found.type === "changes" && found.changes.map(({ key, revision }) => [key, revision]), [
    ["a", 1],
    ["b", 2],
    ["c", 3],
    ["d", 4],
  ]);
  fixture.run(session, put("e", ""));
  assert.is(fixture.page.revision, 5);
});

test("a backup is not restored if the cluster has data at the first or last step, unless that is forced", () => {
  const pieces = backupOf("a");
  const fixture = new Fixture();
  const [writer, restorer] = [fixture.session(), fixture.session()];
  fixture.run(writer, put("own", "1"));
  assert.is(fixture.step(restorer, { type: "begin", force: false, elapsedMs: 0 }), "NOT_EMPTY");
  fixture.run(writer, { op: "delete", key: "own" });
  assert.is(fixture.step(restorer, { type: "begin", force: false, elapsedMs: 0 }), "done");
  assert.equal(fixture.steps(restorer, pieces), ["done", "done"]);
  fixture.run(writer, put("own", "2"));
  assert.is(fixture.step(restorer, { type: "end", pieces: pieces.length }), "NOT_EMPTY");
  assert.equal(keysOf(fixture), ["own"]);

  assert.is(fixture.step(restorer, { type: "begin", force: true, elapsedMs: 0 }), "done");
  fixture.steps(restorer, pieces);
  assert.is(fixture.step(restorer, { type: "end", pieces: pieces.length }), "done");
  assert.equal(keysOf(fixture), ["a"]);
});

test("changes before a forced restore are compacted, so that no watch mixes changes of two stores", () => {
  const pieces = backupOf("a", "b", "c");
  const fixture = new Fixture();
  const session = fixture.session();
  for (const key of ["x", "y", "z", "u", "v"]) fixture.run(session, put(key, "1"));
  assert.is(fixture.step(session, { type: "begin", force: true, elapsedMs: 0 }), "done");
  fixture.steps(session, pieces);
  assert.is(fixture.step(session, { type: "end", pieces: pieces.length }), "done");
  const { revision } = fixture.page;
  assert.is(revision, 6);
  for (let from = 1; from <= 6; from++) assert.equal(fixture.changes(from), { type: "compacted", firstRevision: 7 });
  assert.equal(
    fixture.page.entries.map((entry) => entry.revision),
    [1, 2, 3],
  );
});

test("restoring is abandoned when another client starts to restore a backup, or its own session expires", () => {
  const pieces = backupOf("a");
  const fixture = new Fixture();
  const [first, second] = [fixture.session(), fixture.session()];
  fixture.step(first, { type: "begin", force: false, elapsedMs: 0 });
  fixture.steps(first, pieces);
  fixture.step(second, { type: "begin", force: false, elapsedMs: 0 });
  assert.is(fixture.step(first, { type: "end", pieces: pieces.length }), "RESTORE_ABANDONED");
  fixture.steps(second, pieces);
  fixture.expire(first);
  assert.is(fixture.step(second, { type: "abandon" }), "done");
  assert.is(fixture.step(second, { type: "end", pieces: pieces.length }), "RESTORE_ABANDONED");

  const before = new Fixture();
  const after = new Fixture();
  for (const one of [before, after]) one.session();
  after.step(1, { type: "begin", force: false, elapsedMs: 0 });
  after.steps(1, pieces);
  after.expire(1);
  assert.ok(after.state.length < before.state.length + 200, "the loaded pieces are dropped");
});

test("after an invalid or missing piece, restoring fails and nothing changes", () => {
  const [first = new Uint8Array(0), ...others] = backupOf("a");
  const fixture = new Fixture();
  const session = fixture.session();
  fixture.step(session, { type: "begin", force: false, elapsedMs: 0 });
  assert.is(fixture.step(session, { type: "piece", bytes: Uint8Array.of(9, 9, 9) }), "DATA_CORRUPT");
  assert.is(fixture.step(session, { type: "piece", bytes: first }), "RESTORE_ABANDONED");

  for (const pieces of [[first], others]) {
    fixture.step(session, { type: "begin", force: false, elapsedMs: 0 });
    fixture.steps(session, pieces);
    assert.is(fixture.step(session, { type: "end", pieces: 2 }), "DATA_CORRUPT");
  }
  fixture.step(session, { type: "begin", force: false, elapsedMs: 0 });
  assert.is(fixture.step(session, { type: "end", pieces: 0 }), "DATA_CORRUPT", "no pieces at all");
  assert.equal(fixture.page, { entries: [], more: false, revision: 0 });
});

test("a piece can arrive in parts, and is missing if its last part is", () => {
  const pieces = backupOf("a", "b");
  const fixture = new Fixture();
  const session = fixture.session();
  const sendParts = (bytes: Uint8Array): void => {
    fixture.step(session, { type: "part", bytes: bytes.subarray(0, 10) });
    fixture.step(session, { type: "part", bytes: bytes.subarray(10, 30) });
  };
  fixture.step(session, { type: "begin", force: false, elapsedMs: 0 });
  for (const bytes of pieces) {
    sendParts(bytes);
    fixture.step(session, { type: "piece", bytes: bytes.subarray(30) });
  }
  assert.is(fixture.step(session, { type: "end", pieces: pieces.length }), "done");
  assert.equal(keysOf(fixture), ["a", "b"]);

  const other = new Fixture();
  other.step(other.session(), { type: "begin", force: false, elapsedMs: 0 });
  other.steps(1, pieces);
  other.step(1, { type: "part", bytes: Uint8Array.of(1) });
  assert.is(other.step(1, { type: "end", pieces: pieces.length }), "DATA_CORRUPT");
});

test("a machine without support for backups rejects them", () => {
  const plain: StateMachine = {
    apply: () => new Uint8Array(0),
    query: () => new Uint8Array(0),
    snapshot: () => [],
    restore: async () => {},
  };
  const fixture = new Fixture(plain);
  const session = fixture.session();
  assert.is(
    fixture.step(session, { type: "begin", force: false, elapsedMs: 0 }),
    "NOT_EMPTY",
    "without `isEmpty`, a machine counts as not empty",
  );
  assert.is(fixture.step(session, { type: "begin", force: true, elapsedMs: 0 }), "INVALID_ARGUMENT");
});

const tally = machine({
  name: "tally",
  version: 1,
  state: () => ({ sums: [1, 2, 3] }),
  commands: { add: (state, by: number) => state.sums.push(by) },
});
const MACHINES: Readonly<Record<string, () => StateMachine>> = {
  "the key-value store": () => new KeyValueMachine(),
  "several machines": () => new Machines(new KeyValueMachine(), [tally], { checkDeterminism: false }),
};

for (const [name, create] of Object.entries(MACHINES)) {
  test(`a replica that restores a snapshot taken between any two steps continues like the others: ${name}`, async () => {
    const source = create();
    const activation = { name: "tally", version: 1 };
    source.activate?.(activation, {} as ApplyContext);
    for (const key of ["a", "b", "c"]) {
      source.apply(encodeCommand(put(key, "x".repeat(40_000))), { index: 1 } as ApplyContext);
    }
    const pieces = [...source.snapshot()];
    const steps: RestorationStep[] = [
      { type: "begin", force: true, elapsedMs: 0 },
      ...pieces.flatMap((bytes): RestorationStep[] => [
        { type: "part", bytes: bytes.subarray(0, 1) },
        { type: "piece", bytes: bytes.subarray(1) },
      ]),
      { type: "end", pieces: pieces.length },
    ];
    for (let takenAfter = 0; takenAfter <= steps.length; takenAfter++) {
      const [own, other] = [new Fixture(create()), new Fixture(create())];
      for (const { replica } of [own, other]) replica.apply(1, encodePayload({ type: "activate", ...activation }));
      const session = own.session();
      other.session();
      for (const step of steps.slice(0, takenAfter)) for (const fixture of [own, other]) fixture.step(session, step);
      const { index, pieces: snapshot } = own.replica.snapshot();
      const restored = new Replica(create(), () => {});
      await restored.restore(index, fromDisk(snapshot));
      const stateOf = (replica: Replica): string => Buffer.concat([...replica.snapshot().pieces]).toString("hex");
      assert.is(stateOf(restored), other.state, `taken after ${takenAfter} steps`);
      for (const [i, step] of steps.slice(takenAfter).entries()) {
        other.step(session, step);
        const first = takenAfter + i + 1;
        const payload = { type: "restore", session, floor: first, first, commands: [encodeStep(step)] } as const;
        restored.apply(restored.appliedIndex + 1, encodePayload(payload));
        assert.is(stateOf(restored), other.state, `taken after ${takenAfter} steps, then ${i + 1} more`);
      }
      assert.equal(keysOf(other), ["a", "b", "c"]);
    }
  });
}

test("steps that are applied while a snapshot is read do not change it", async () => {
  const pieces = backupOf("a", "b", "c");
  const [own, other] = [new Fixture(withGenerators(new KeyValueMachine())), new Fixture()];
  for (const fixture of [own, other]) {
    fixture.session();
    fixture.step(1, { type: "begin", force: false, elapsedMs: 0 });
    fixture.steps(1, pieces.slice(0, 1));
  }
  const expected = other.state;
  const iterator = own.replica.snapshot().pieces[Symbol.iterator]();
  const taken: Uint8Array[] = [];
  const rest = pieces.slice(1);
  for (let next = iterator.next(); next.done !== true; next = iterator.next()) {
    taken.push(next.value);
    own.steps(1, rest.splice(0, 1));
  }
  assert.is(Buffer.concat(taken).toString("hex"), expected);
});

test("machinePieces extracts the part of a snapshot that another cluster can restore", async () => {
  const fixture = new Fixture();
  const session = fixture.session();
  for (const key of ["a", "b"]) fixture.run(session, put(key, key));
  fixture.step(session, { type: "begin", force: true, elapsedMs: 0 });
  fixture.steps(session, backupOf("not", "restored"));
  const { index, pieces } = fixture.replica.snapshot();
  const whole = [...pieces];
  const own: Uint8Array[] = [];
  for await (const piece of machinePieces(fromDisk(whole), index)) own.push(piece.slice());

  const other = new Fixture();
  const restorer = other.session();
  other.step(restorer, { type: "begin", force: false, elapsedMs: 0 });
  other.steps(restorer, own);
  assert.is(other.step(restorer, { type: "end", pieces: own.length }), "done");
  assert.equal(other.page, fixture.page);

  const read = async (given: readonly Uint8Array[], at: number): Promise<void> => {
    for await (const _ of machinePieces(fromDisk(given), at));
  };
  for (const wrong of [read(whole, index + 1), read(whole.slice(0, -1), index), read([], index)]) {
    await wrong.then(
      () => assert.unreachable(),
      (error) => assert.instance(error, RangeError),
    );
  }
});

const step: fc.Arbitrary<RestorationStep> = fc.oneof(
  record({ type: fc.constant("begin" as const), force: fc.boolean(), elapsedMs: fc.nat() }),
  record({ type: fc.constantFrom("piece" as const, "part" as const), bytes: fc.uint8Array({ maxLength: 30 }) }),
  record({ type: fc.constant("end" as const), pieces: fc.maxSafeNat() }),
  record({ type: fc.constant("abandon" as const) }),
);

test("after a restore, the elapsed time is at least that of the backup", async () => {
  const pieces = backupOf("a");
  const fixture = new Fixture();
  const restore = (elapsedMs: number): number => {
    const session = fixture.session();
    fixture.step(session, { type: "begin", force: true, elapsedMs });
    fixture.steps(session, pieces);
    return session;
  };
  const session = restore(5_000);
  assert.is(fixture.replica.elapsedMs, 0);
  const { index, pieces: state } = fixture.replica.snapshot();
  const other = new Fixture();
  await other.replica.restore(index, fromDisk(state));
  const payload = encodePayload({
    type: "restore",
    session,
    floor: 1,
    first: 2 + pieces.length,
    commands: [encodeStep({ type: "end", pieces: pieces.length })],
  });
  for (const { replica } of [fixture, other]) {
    replica.apply(index + 1, payload);
    assert.is(replica.elapsedMs, 5_000);
  }
  assert.is(fixture.step(restore(3_000), { type: "end", pieces: pieces.length }), "done");
  assert.is(fixture.replica.elapsedMs, 5_000);
});

test("a backup with an impossible elapsed time is rejected", () => {
  const fixture = new Fixture();
  const begin = { type: "begin", force: true, elapsedMs: Number.MAX_SAFE_INTEGER } as const;
  assert.is(fixture.step(fixture.session(), begin), "INVALID_ARGUMENT");
});

test("steps are decoded as they were encoded", () =>
  fc.assert(fc.property(step, (one) => assert.equal(decodeStep(encodeStep(one)), one))));

test("results of steps are decoded as they were encoded, and invalid bytes are rejected", () => {
  for (const result of [null, { code: "NOT_EMPTY", message: "not empty" } as const]) {
    assert.equal(decodeStepResult(encodeStepResult(result)), result);
    assertTruncationsInvalid(decodeStepResult, encodeStepResult(result));
  }
  for (const decode of [decodeStep, decodeStepResult]) assertHandlesRandomBytes(decode);
});

test.run();
