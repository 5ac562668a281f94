/** The replicated state applies each command of a client once and in order, or never. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { encodeQuery } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { type RawMachine, ReplicatedState } from "../../src/machine/index.ts";
import { type EntryData, encodeEntryData } from "../../src/transport/protocol/entry.ts";
import type { Applied } from "../../src/transport/protocol/outcome.ts";
import { stubMachine } from "../support/machines.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";
import { entryData, number } from "./entry-data.ts";

const test = suite("replicated state");
const encode = (text: string): Uint8Array => new TextEncoder().encode(text);
const call = (text: string): Uint8Array => encode(text);
const decode = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

/** Records its commands. The result says how many there are. "boom" throws, and "large" has a result of 1 MiB. */
function recordingMachine(): RawMachine & { readonly applied: readonly string[] } {
  const applied: string[] = [];
  const apply = (command: Uint8Array): Uint8Array => {
    const text = decode(command);
    if (text === "boom") throw new Error("boom");
    applied.push(text);
    if (text === "large") return new Uint8Array(1024 * 1024);
    return encode(`${text} is ${applied.length}`);
  };
  const query = (): Uint8Array => encode(applied.join());
  return { ...stubMachine({ apply, query, snapshot: () => [query()] }), applied };
}

/** A replicated state with a recording machine, and methods that apply the next entry. */
class Fixture {
  readonly machine = recordingMachine();
  readonly failures: string[] = [];
  readonly replicated = new ReplicatedState(
    this.machine,
    ({ index, error }) => void this.failures.push(`${index}: ${error}`),
  );

  apply(data: EntryData | Uint8Array | null): Applied | null {
    const bytes = data === null || data instanceof Uint8Array ? data : encodeEntryData(data);
    return this.replicated.apply(this.replicated.appliedIndex + 1, bytes);
  }

  open(): number {
    const applied = this.apply({ type: "open-session" });
    if (applied?.type !== "session-opened") throw new Error("no session was opened");
    return applied.session;
  }

  /** Returns the result of each command, or the type of its outcome if it was not applied. */
  send(session: number, first: number, commands: readonly string[], floor = 1): string[] {
    const applied = this.apply({ type: "commands", session, floor, first, commands: commands.map(call) });
    if (applied?.type !== "outcomes") return [applied?.type ?? "nothing"];
    return applied.outcomes.map((outcome) => (outcome.type === "applied" ? decode(outcome.result) : outcome.type));
  }

  expire(...sessions: readonly { id: number; next: number }[]): number {
    const applied = this.apply({ type: "expire-sessions", sessions });
    return applied?.type === "sessions-expired" ? applied.count : -1;
  }
}

test("commands are applied in order, and return their results", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  assert.equal(fixture.send(session, 1, ["a", "b"]), ["a is 1", "b is 2"]);
  assert.equal(fixture.send(session, 3, ["c"]), ["c is 3"]);
  assert.equal(fixture.machine.applied, ["a", "b", "c"]);
  assert.is(decode(fixture.replicated.query(call(""))), "a,b,c");
});

test("a retried command is applied once, and returns the same result again (redisraft#13)", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  const responses = fixture.send(session, 1, ["a", "b"]);
  assert.equal(fixture.send(session, 1, ["a", "b"]), responses);
  assert.equal(fixture.send(session, 2, ["b", "c"]), ["b is 2", "c is 3"]);
  assert.equal(fixture.machine.applied, ["a", "b", "c"]);
});

test("the state does not depend on the trace contexts of commands", () => {
  const traceparents = ["00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"];
  const snapshots = [{}, { traceparents }].map((traced) => {
    const fixture = new Fixture();
    fixture.replicated.setTracer({ node: "n1", afterIndex: 0 });
    const session = fixture.open();
    fixture.apply({ type: "commands", session, floor: 1, first: 1, commands: [call("a")], ...traced });
    return [...fixture.replicated.snapshot().pieces];
  });
  assert.equal(snapshots[0], snapshots[1]);
});

test("a command is not applied if an earlier one of its session is missing", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  assert.equal(fixture.send(session, 2, ["b", "c"]), ["gap", "gap"]);
  assert.equal(fixture.machine.applied, []);
  assert.equal(fixture.send(session, 1, ["a", "b", "c"]), ["a is 1", "b is 2", "c is 3"]);
});

test("a command that its client has given up on is not applied, even if it arrives later", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  assert.equal(fixture.send(session, 3, ["c"], 3), ["c is 1"]);
  assert.equal(fixture.send(session, 1, ["a", "b"]), ["forgotten", "forgotten"]);
  assert.equal(fixture.send(session, 2, ["b", "c", "d"]), ["forgotten", "c is 1", "d is 2"]);
  assert.equal(fixture.machine.applied, ["c", "d"]);
});

test("a result is stored until its client no longer waits for it", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  fixture.send(session, 1, ["a", "b", "c"]);
  assert.equal(fixture.send(session, 4, ["d"], 3), ["d is 4"]);
  assert.equal(fixture.send(session, 1, ["a", "b", "c", "d"], 3), ["forgotten", "forgotten", "c is 3", "d is 4"]);
  // An older message with a lower floor has no effect on the stored results.
  assert.equal(fixture.send(session, 2, ["b", "c"], 1), ["forgotten", "c is 3"]);
  assert.equal(fixture.machine.applied, ["a", "b", "c", "d"]);
});

test("a session with too many stored results applies no commands until its client has received some, even after a restore", async () => {
  const fixture = new Fixture();
  const session = fixture.open();
  const types = (replicated: ReplicatedState, first: number, count: number, floor: number): string[] => {
    const commands = Array.from({ length: count }, () => call("large"));
    const applied = replicated.apply(
      replicated.appliedIndex + 1,
      encodeEntryData({ type: "commands", session, floor, first, commands }),
    );
    return applied?.type === "outcomes" ? applied.outcomes.map(({ type }) => type) : [];
  };
  const restored = new Fixture();
  const both = (...args: readonly [first: number, count: number, floor: number]): string => {
    const found = types(fixture.replicated, ...args);
    assert.equal(types(restored.replicated, ...args), found);
    return found.join(" ");
  };
  assert.equal(types(fixture.replicated, 1, 3, 1), ["applied", "applied", "applied"]);
  const { index, pieces } = fixture.replicated.snapshot();
  await restored.replicated.restore(index, fromDisk(pieces));

  assert.is(both(4, 2, 1), "applied gap");
  assert.is(both(3, 3, 1), "applied applied gap", "stored results are still returned");
  assert.is(both(5, 1, 2), "applied");
  assert.is(both(6, 5, 6), "applied applied applied applied gap");
  assert.is(fixture.machine.applied.length, 9);
  assert.is(restored.machine.applied.length, 6);
  const other = fixture.open();
  assert.equal(fixture.send(other, 1, ["a"]), ["a is 10"], "other sessions are not affected");
});

test("the results that all sessions store are limited: further large ones are sent only once, and small ones are stored", async () => {
  const fixture = new Fixture();
  const isSent = (session: number): boolean => fixture.send(session, 1, ["large"])[0]?.length === 1024 * 1024;
  const sessions = Array.from({ length: 100 }, () => fixture.open());
  assert.ok(sessions.every(isSent));
  const stored = sessions.filter(isSent);
  assert.ok(stored.length >= 32 && stored.length <= 64, `${stored.length} MiB are stored`);
  assert.is(fixture.machine.applied.length, 100);
  const other = fixture.open();
  assert.equal(fixture.send(other, 1, ["a"]), ["a is 101"]);
  assert.equal(
    fixture.send(fixture.open(), 1, ["large", "b"]).at(-1),
    "gap",
    "one batch can't have many large results",
  );
  assert.equal(fixture.send(other, 1, ["a"]), ["a is 101"]);

  const restored = new Fixture();
  const { index, pieces } = fixture.replicated.snapshot();
  await restored.replicated.restore(index, fromDisk(pieces));
  for (const { replicated } of [fixture, restored]) {
    const apply = (data: EntryData): Applied | null =>
      replicated.apply(replicated.appliedIndex + 1, encodeEntryData(data));
    /** Sends a command with a large result twice, and returns the second outcome. */
    const retry = (session: number): string => {
      const batch = { type: "commands", session, floor: 2, first: 2, commands: [call("large")] } as const;
      const [, again] = [apply(batch), apply(batch)];
      return again?.type === "outcomes" ? (again.outcomes[0]?.type ?? "") : "";
    };
    assert.is(retry(other), "forgotten");
    for (const id of stored) apply({ type: "expire-sessions", sessions: [{ id, next: 2 }] });
    assert.is(retry(sessions.find((session) => !stored.includes(session)) ?? 0), "applied", "there is capacity again");
  }
});

test("each session numbers its own commands", () => {
  const fixture = new Fixture();
  const [one, two] = [fixture.open(), fixture.open()];
  assert.equal(fixture.send(one, 1, ["a"]), ["a is 1"]);
  assert.equal(fixture.send(two, 1, ["a"]), ["a is 2"]);
  assert.equal(
    [...fixture.replicated.sessions()],
    [
      { id: one, next: 2 },
      { id: two, next: 2 },
    ],
  );
});

test("commands of an unknown session are not applied", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  assert.equal(fixture.send(session + 1, 1, ["a"]), ["session-unknown"]);
  assert.equal(fixture.send(0, 1, ["a"]), ["session-unknown"]);
  assert.equal(fixture.machine.applied, []);
});

test("a session does not expire if it was used after the leader found it idle", () => {
  const fixture = new Fixture();
  const [idle, busy] = [fixture.open(), fixture.open()];
  fixture.send(busy, 1, ["a"]);
  assert.is(fixture.expire({ id: idle, next: 1 }, { id: busy, next: 1 }, { id: 99, next: 1 }), 1);
  assert.not(fixture.replicated.hasSession(idle));
  assert.ok(fixture.replicated.hasSession(busy));
  assert.is(fixture.replicated.sessionCount, 1);
  assert.equal(fixture.send(idle, 1, ["late"]), ["session-unknown"]);
  assert.equal(fixture.send(busy, 2, ["b"]), ["b is 2"]);
});

test("an error that the machine throws is reported, and the command is not applied again", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  assert.equal(fixture.send(session, 1, ["a", "boom", "b"]), ["a is 1", "failed", "b is 2"]);
  assert.equal(fixture.send(session, 2, ["boom"]), ["failed"]);
  assert.equal(fixture.failures, ["2: boom"]);
});

test("an invalid entry is reported and skipped, and the next one is applied", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  for (const data of [new Uint8Array(0), new Uint8Array([9]), new Uint8Array([1, 2, 3])]) {
    assert.is(fixture.apply(data), null);
  }
  assert.is(fixture.replicated.failureCount, 3);
  assert.equal(fixture.send(session, 1, ["a"]), ["a is 1"]);
});

test("an entry without data advances the applied index", () => {
  const fixture = new Fixture();
  assert.is(fixture.apply(null), null);
  assert.is(fixture.replicated.appliedIndex, 1);
});

test("entries can't be applied twice, or out of order", () => {
  const fixture = new Fixture();
  fixture.apply(null);
  for (const index of [0, 1, 3]) assert.throws(() => fixture.replicated.apply(index, null), /can't apply entry/);
  assert.is(fixture.replicated.appliedIndex, 1);
});

test("nodes that apply the same log reach the same state and return the same results", () =>
  fc.assert(
    fc.property(fc.array(entryData, { maxLength: 40 }), (log) => {
      const run = (): unknown => {
        const machine = new KeyValueMachine();
        const failures: unknown[] = [];
        const replicated = new ReplicatedState(machine, ({ index, error }) => void failures.push([index, error]));
        const responses = log.map((bytes, i) => replicated.apply(i + 1, bytes?.slice() ?? null));
        return { responses, failures, sessions: [...replicated.sessions()], state: [...machine.snapshot()] };
      };
      assert.equal(run(), run());
    }),
  ));

const batch = fc.record({ first: number, count: fc.nat(4), floor: number });

test("whichever messages a client repeats, loses and gives up, no command is applied twice or out of order", () =>
  fc.assert(
    fc.property(fc.array(batch, { maxLength: 30 }), (batches) => {
      const fixture = new Fixture();
      const session = fixture.open();
      for (const { first, count, floor } of batches) {
        const numbers = Array.from({ length: count }, (_, i) => String(first + i));
        const responses = fixture.send(session, first, numbers, floor);
        assert.is(responses.length, count);
      }
      const applied = fixture.machine.applied.map(Number);
      assert.equal(
        applied,
        [...new Set(applied)].sort((a, b) => a - b),
      );
    }),
  ));

test("the machine runs queries", () => {
  const replicated = new ReplicatedState(new KeyValueMachine(), () => {});
  const query = encodeQuery({ op: "get", key: "none" });
  assert.equal(replicated.query(query), new KeyValueMachine().query(query));
});

test("a batch of a revoked secret is not applied, also in the session of another secret", () => {
  const fixture = new Fixture();
  const session = fixture.open();
  const send = (first: number, ...secretIds: string[]): string | undefined => {
    const principal = { caller: "ann", secretIds };
    return fixture.apply({ type: "commands", session, floor: first, first, commands: [call("a")], principal })?.type;
  };
  fixture.apply({ type: "revoke-secret", id: "parent", expiresAt: Infinity });
  assert.is(send(1, "parent", "child"), "session-unknown");
  assert.equal(fixture.machine.applied, []);
  assert.is(send(1, "other"), "outcomes");
});

test.run();
