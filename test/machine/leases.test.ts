/** The leases of the replicated state, and their attachments. */

// @deno-in-full

import * as assert from "uvu/assert";
import { MAX_LEASES } from "../../src/base/limits.ts";
import { RETRY_MS } from "../../src/machine/deadlines.ts";
import { type ApplyContext, ReplicatedState } from "../../src/machine/index.ts";
import { MAX_FIRED_PER_ENTRY } from "../../src/machine/leases.ts";
import { type Principal, UNRESTRICTED } from "../../src/security/rights.ts";
import { type EntryData, encodeEntryData, stampTimes } from "../../src/transport/protocol/entry.ts";
import { decodeLeaseResult, encodeLeaseCommand, type LeaseCommand } from "../../src/transport/protocol/leases.ts";
import type { Applied } from "../../src/transport/protocol/outcome.ts";
import { stubMachine } from "../support/machines.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";

const test = suite("replicated state: leases");

const TTL_MS = 1_000;

/** A replicated state whose machine attaches the ids in a command, and detaches those that start with a minus. */
class Fixture {
  readonly fired: string[] = [];
  readonly replicated = new ReplicatedState(stubMachine({ apply: this.apply, fire: this.fire.bind(this) }), () => {});
  clockMs = 1;
  principal: Principal = UNRESTRICTED;
  #next = 1;

  constructor() {
    this.entry({ type: "open-session" });
  }

  apply(command: Uint8Array, { attachments }: ApplyContext): Uint8Array {
    for (const id of new TextDecoder().decode(command).split(" ")) {
      if (id.startsWith("-")) attachments.detach(id.slice(1));
      else attachments.attach(id, new TextEncoder().encode(id));
    }
    return command;
  }
  fire(id: string, data: Uint8Array): void {
    this.fired.push(new TextDecoder().decode(data));
    if (id.startsWith("bad")) throw new Error("a bug");
  }

  entry(data: EntryData): Applied | null {
    const bytes = encodeEntryData(data);
    stampTimes(bytes, { timeMs: 1, clockMs: this.clockMs });
    return this.replicated.apply(this.replicated.appliedIndex + 1, bytes);
  }

  /** Applies the commands in one entry, and returns the status of each. */
  send(...commands: readonly (LeaseCommand | Uint8Array)[]): string[] {
    const encoded = commands.map((command) => (command instanceof Uint8Array ? command : encodeLeaseCommand(command)));
    const applied = this.entry({
      type: "commands",
      session: 1,
      floor: this.#next,
      first: this.#next,
      commands: encoded,
      principal: this.principal,
    });
    this.#next += commands.length;
    const outcomes = applied?.type === "outcomes" ? applied.outcomes : [];
    return outcomes.map((outcome) => ("result" in outcome ? decodeLeaseResult(outcome.result).status : outcome.type));
  }

  /** Advances the time, applies a tick, and returns what has fired since the last one. */
  tick(ms: number): string[] {
    this.clockMs += ms;
    this.entry({ type: "tick", readings: [] });
    return this.fired.splice(0);
  }
}

const open = (id: string): LeaseCommand => ({ type: "open", id, ttlMs: TTL_MS });
const call = (id: string, handle: number, text: string): LeaseCommand => {
  return { type: "call", id, handle, call: new TextEncoder().encode(text) };
};

test("a lease ends one time to live after its last renewal, and then accepts neither commands nor renewals", () => {
  const fixture = new Fixture();
  assert.equal(fixture.send(open("a"), call("a", 1, "x"), call("a", 2, "y")), ["empty", "attached", "attached"]);
  assert.equal(fixture.tick(TTL_MS), []);
  fixture.entry({ type: "renew-leases", ids: ["unknown", "a"] });
  assert.equal(fixture.tick(TTL_MS), []);
  assert.equal(fixture.tick(1), ["x", "y"]);
  fixture.entry({ type: "renew-leases", ids: ["a"] });
  assert.equal(fixture.send(call("a", 1, "z"), { type: "token", id: "a" }), ["ended", "ended"]);
  assert.equal([fixture.replicated.leases.size, fixture.replicated.deadlines.size], [0, 0]);
});

test("a release fires the attachments of its handle, except those that were detached or have moved", () => {
  const fixture = new Fixture();
  fixture.send(open("a"), open("a1"), call("a", 1, "own detached moved"), call("a", 11, "sibling -detached"));
  fixture.send(call("a1", 1, "moved"));
  assert.equal(fixture.send({ type: "release", id: "a", handle: 1 }, call("a", 1, "-own")), ["empty", "empty"]);
  assert.equal(fixture.tick(0), ["own"]);
  assert.equal(fixture.send({ type: "end", id: "a" }, { type: "end", id: "a" }), ["empty", "empty"]);
  assert.equal(fixture.tick(0), ["sibling"]);
});

test("an entry fires a bounded number of attachments, and a lease that has begun to end can't be renewed", () => {
  const fixture = new Fixture();
  const many = (prefix: string): string =>
    Array.from({ length: MAX_FIRED_PER_ENTRY * 2 }, (_, i) => prefix + i).join(" ");
  fixture.send(open("a"), call("a", 1, many("x")), call("a", 2, many("y")));
  const release = { type: "release", id: "a", handle: 1 } as const;
  assert.equal(fixture.send(release, release), ["attached", "attached"]);
  assert.is(fixture.tick(0).length, MAX_FIRED_PER_ENTRY + 1);
  assert.is(fixture.tick(TTL_MS + 1).length, MAX_FIRED_PER_ENTRY);
  fixture.entry({ type: "renew-leases", ids: ["a"] });
  const counts = [1, 1, 1].map((ms) => fixture.tick(ms).length);
  assert.equal(counts, [MAX_FIRED_PER_ENTRY, MAX_FIRED_PER_ENTRY - 1, 0]);
  assert.is(fixture.replicated.leases.size, 0);
});

test("a snapshot has the leases, and fires their attachments in the same order", async () => {
  const [original, copy] = [new Fixture(), new Fixture()];
  original.send(open("a"), call("a", 2, "z b"), call("a", 1, "y a"));
  const { index, pieces } = original.replicated.snapshot();
  const expected = original.tick(TTL_MS + 1);
  await copy.replicated.restore(index, fromDisk(pieces));
  assert.equal([copy.tick(TTL_MS), copy.tick(1)], [[], expected]);
  assert.is(expected.length, 4);
});

test("a revocation ends what the secret has attached, also if other secrets have used the lease", async () => {
  const fixture = new Fixture();
  const sendAs = (caller: string, secretId: string, ...commands: LeaseCommand[]): void => {
    fixture.principal = { caller, secretIds: [secretId] };
    fixture.send(...commands);
  };
  sendAs("bob", "bob", open("a"), open("c"), call("c", 1, "of-bob"));
  sendAs("eve", "first", call("a", 1, "in-other-lease"), open("b"), call("b", 1, "in-own-lease"));
  sendAs("eve", "second", call("b", 2, "-nothing"));
  const restored = new Fixture();
  const { index, pieces } = fixture.replicated.snapshot();
  await restored.replicated.restore(index, fromDisk(pieces));
  assert.is(restored.replicated.stateBytes, fixture.replicated.stateBytes);
  restored.entry({ type: "revoke-secret", id: "first", expiresAt: Infinity });
  assert.equal(restored.fired, ["in-other-lease", "in-own-lease"]);
});

test("after entries were lost, a lease can't be renewed, and its attachments stay for one more time to live", () => {
  const fixture = new Fixture();
  fixture.send(open("a"), call("a", 1, "x"));
  fixture.tick(TTL_MS - 1);
  fixture.replicated.skipTo(1_000);
  assert.is(fixture.replicated.leases.ttlMsOf("a"), null);
  assert.equal([fixture.tick(0), fixture.tick(TTL_MS)], [[], []]);
  fixture.entry({ type: "renew-leases", ids: ["a"] });
  assert.equal(fixture.tick(1), ["x"]);
});

test("invalid commands of leases fail, and so does attaching without a lease", () => {
  const fixture = new Fixture();
  const invalid = [open("a 1"), open(""), { ...open("a"), ttlMs: 0 }, encodeLeaseCommand(open("a")).subarray(0, 5)];
  const withoutLease = Uint8Array.of(120);
  assert.equal(new Set(fixture.send(...invalid, withoutLease)), new Set(["failed"]));
  assert.is(fixture.replicated.leases.size, 0);
});

test.slow("the number of leases is bounded", () => {
  const fixture = new Fixture();
  for (let i = 0; i < MAX_LEASES; i += 1_000)
    fixture.send(...Array.from({ length: 1_000 }, (_, j) => open(`${i + j}`)));
  assert.equal(fixture.send(open("a"), { type: "end", id: "0" }, open("a")), ["full", "empty", "empty"]);
});

test("an attachment that throws blocks no other, and fires again until it is detached or replaced", async () => {
  const fixture = new Fixture();
  fixture.send(open("a"), call("a", 1, "bad1 good1"), call("a", 2, "bad2 good2"));
  assert.equal(fixture.send({ type: "release", id: "a", handle: 1 }, { type: "end", id: "a" }), ["empty", "empty"]);
  assert.equal(fixture.tick(RETRY_MS), ["bad1", "good1", "bad2", "good2"]);
  const { index, pieces } = fixture.replicated.snapshot();
  await fixture.replicated.restore(index, fromDisk([...pieces]));
  assert.equal(fixture.tick(1), ["bad1", "bad2"]);
  assert.equal(fixture.tick(RETRY_MS + 1), ["bad1", "bad2"]);
  fixture.send({ type: "open", id: "b", ttlMs: 10 * RETRY_MS }, call("b", 1, "-bad1 bad2"));
  assert.equal(fixture.tick(RETRY_MS + 1), []);
  assert.equal([fixture.replicated.leases.size, fixture.replicated.deadlines.size], [1, 1]);
});

test.run();
