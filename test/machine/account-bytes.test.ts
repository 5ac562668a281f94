/** The state that commands of an account add beside the data of their keys counts for its share, until it is removed. */

// @deno-in-full @bun-in-full @long

import * as assert from "uvu/assert";
import { actors } from "../../src/features/actors/machine.ts";
import { GENERATION_MS } from "../../src/features/actors/saved-calls.ts";
import { type DueCall, decodeSlots, type SlotChange, slotOf } from "../../src/features/actors/state.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { locks } from "../../src/features/lock/machine.ts";
import { queues } from "../../src/features/queue/machine.ts";
import { schedules } from "../../src/features/schedule/machine.ts";
import { defineMachine } from "../../src/index.ts";
import { Replica } from "../../src/machine/index.ts";
import { Machines } from "../../src/machine/machines.ts";
import { readHead } from "../../src/machine/replica-snapshot.ts";
import type { AnyMachine } from "../../src/machine/typed/definition.ts";
import { type Principal, UNRESTRICTED } from "../../src/platform/security/rights.ts";
import { encodePayload, type Payload, stampTimes } from "../../src/transport/protocol/entry.ts";
import { decodeLeaseResult, encodeLeaseCommand, type LeaseCommand } from "../../src/transport/protocol/leases.ts";
import { decodeCallResult, encodeCall } from "../../src/transport/protocol/machine-calls.ts";
import { ACCOUNTS, type Applied } from "../../src/transport/protocol/outcome.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";

const test = suite("replica: bytes of accounts");

const MiB = 1024 * 1024;
const DAY_MS = 86_400_000;
const TEXT = "x".repeat(20_000);
const user = (name: string): Principal => ({ caller: name, account: name, secretIds: [name] });
const [EVE, ANN] = [user("eve"), user("ann")];

type Note = { readonly id: string; readonly text: string };
const notes = defineMachine({
  name: "notes",
  version: 1,
  state: () => new Map<string, string>(),
  key: "id",
  commands: {
    set: (state, { id, text }: Note) => void state.set(id, text),
    setLater: (_, note: Note, context) => context.setTimer(note.id, 1_000, "set", note),
    setAtEnd: (_, note: Note, context) => context.attach(note.id, "set", note),
    delete: (state, { id }: Note) => state.delete(id),
  },
});

const MACHINES: readonly AnyMachine[] = [notes, locks, queues, actors, schedules];
const newReplica = (): Replica =>
  new Replica(new Machines(new KeyValueMachine(), MACHINES, { checkDeterminism: false }), (_, why) => {
    throw new Error(why);
  });

class OverShare extends Error {}

/** A replica with a quota of 8 MiB, in which Eve and Ann have a lease each. */
class Fixture {
  replica = newReplica();
  nowMs = DAY_MS;
  #next = 1;

  constructor() {
    this.#entry({ type: "open-session" });
    this.#entry({ type: "set-quota", bytes: 8 * MiB, canRaise: true });
    for (const { name, version } of MACHINES) this.#entry({ type: "activate", name, version });
    for (const sender of [EVE, ANN]) this.lease(sender, { type: "open", id: `${sender.caller}`, ttlMs: DAY_MS });
  }

  /** Runs a command with the lease of its sender, if that has one. Returns its value. @throws OverShare */
  call(sender: Principal, definition: AnyMachine, name: string, args: unknown): unknown {
    const call = encodeCall(definition, { type: "command", name, args });
    const { caller: id } = sender;
    const bytes = id === null ? this.#send(sender, call) : this.lease(sender, { type: "call", id, handle: 1, call });
    const result = decodeCallResult(bytes);
    if (result.type !== "done") throw new Error(result.message);
    return result.value;
  }

  query(definition: AnyMachine, name: string, args: unknown): unknown {
    const result = decodeCallResult(this.replica.query(encodeCall(definition, { type: "query", name, args })));
    return result.type === "done" ? result.value : result;
  }

  lease(sender: Principal, command: LeaseCommand): Uint8Array {
    return decodeLeaseResult(this.#send(sender, encodeLeaseCommand(command))).result;
  }

  advance(ms: number): void {
    this.nowMs += ms;
    this.#entry({ type: "tick", readings: [] });
  }

  /** Continues with a replica that has read a snapshot of this one. */
  async restart(): Promise<void> {
    const { index, pieces } = this.replica.snapshot();
    this.replica = newReplica();
    await this.replica.restore(index, fromDisk([...pieces]));
  }

  /** Returns the bytes that count for an account after a snapshot. */
  async bytesOf({ account }: Principal): Promise<number> {
    const { charges } = await readHead(fromDisk([...this.replica.snapshot().pieces])[Symbol.asyncIterator]());
    return charges.shares.usedBy(account ?? "");
  }

  #send(principal: Principal, command: Uint8Array): Uint8Array {
    const first = this.#next++;
    const applied = this.#entry({ type: "commands", session: 1, first, floor: first, commands: [command], principal });
    const outcome = applied?.type === "outcomes" ? applied.outcomes[0] : undefined;
    if (outcome?.type === "applied") return outcome.result;
    const isOverShare = outcome?.type === "over-quota" && outcome.machine === ACCOUNTS;
    throw isOverShare ? new OverShare() : new Error(JSON.stringify(applied));
  }

  #entry(payload: Payload): Applied | null {
    const bytes = encodePayload(payload);
    stampTimes(bytes, { timeMs: this.nowMs, clockMs: this.nowMs });
    return this.replica.apply(this.replica.appliedIndex + 1, bytes);
  }
}

/** Repeats a step until the share of its account is full. Returns how often it has succeeded. */
function fillShare(step: (i: number) => unknown): number {
  for (let count = 0; count < 5_000; count++) {
    try {
      step(count);
    } catch (error) {
      if (error instanceof OverShare) return count;
      throw error;
    }
  }
  throw new Error("the account was not stopped");
}

const DEFERRED = {
  timers: { command: "setLater", fire: (fixture: Fixture) => fixture.advance(2_000) },
  attachments: {
    command: "setAtEnd",
    fire: (fixture: Fixture) => fixture.lease(EVE, { type: "release", id: "eve", handle: 1 }),
  },
};

for (const [name, { command, fire }] of Object.entries(DEFERRED)) {
  test(`${name} count for the account that has set them, and so does the data that their commands store`, async () => {
    const fixture = new Fixture();
    const add = (sender: Principal, id: string) => fixture.call(sender, notes, command, { id, text: TEXT });
    const count = fillShare((i) => add(EVE, `${i}`));
    assert.ok(count > 10 && count * TEXT.length < MiB / 2, `${count} ${name}`);
    add(ANN, "ann");
    await fixture.restart();
    assert.is(
      fillShare(() => add(EVE, "more")),
      0,
    );
    fire(fixture);
    assert.is(
      fillShare(() => add(EVE, "more")),
      0,
    );
    for (let i = 0; i < count; i++) assert.ok(fixture.call(UNRESTRICTED, notes, "delete", { id: `${i}` }));
    assert.is(await fixture.bytesOf(EVE), 0);
    assert.ok(fillShare((i) => add(EVE, `${i}`)) >= count - 1);
  });
}

test("the attachments of released locks count for their account, with the ids of its secrets", async () => {
  const fixture = new Fixture();
  const derived = { ...EVE, secretIds: Array.from({ length: 8 }, (_, i) => `${i}`.repeat(200)) };
  const count = fillShare((i) => {
    const owner = { name: "a:lock", owner: `${i}` };
    fixture.call(derived, locks, "acquire", { ...owner, permits: 1, value: null, wait: false });
    fixture.call(derived, locks, "release", owner);
  });
  assert.ok(count > 100 && count * 8 * 200 < MiB, `${count} attachments`);
  fixture.call(ANN, locks, "acquire", { name: "b:lock", owner: "ann", permits: 1, value: null, wait: false });
  fixture.advance(DAY_MS + 1);
  fixture.advance(1);
  assert.equal([await fixture.bytesOf(EVE), await fixture.bytesOf(ANN)], [0, 0]);
});

test("accounts that take turns with a lock and with jobs get their bytes back", async () => {
  const fixture = new Fixture();
  const take = { queue: "mail", visibilityTimeoutMs: 1_000, maxAttempts: 9, wait: true };
  for (let i = 0; i < 2_000; i++) {
    for (const sender of [EVE, ANN]) {
      fixture.call(sender, locks, "acquire", { name: "a", owner: sender.caller, permits: 1, value: null, wait: true });
    }
    for (const sender of [EVE, ANN]) fixture.lease(sender, { type: "release", id: `${sender.caller}`, handle: 1 });
    const ofJob = { queue: "mail", id: `${i}` };
    fixture.call(EVE, queues, "take", { ...take, taker: "eve" });
    fixture.call(ANN, queues, "push", { ...ofJob, data: new Uint8Array(9), delayMs: 5, maxItems: 9, maxBytes: MiB });
    fixture.advance(10);
    const { jobs } = fixture.call(EVE, queues, "take", { ...take, taker: "eve" }) as { jobs: [{ token: number }] };
    assert.ok(fixture.call(EVE, queues, "ack", { ...ofJob, taker: "eve 0", token: jobs[0].token }));
  }
  assert.is(await fixture.bytesOf(ANN), 0);
  assert.ok((await fixture.bytesOf(EVE)) < 1_100, "only the timer of the completed jobs");
});

test("an account is stopped that leaves each job larger, by less than it has freed by returning it", () => {
  const fixture = new Fixture();
  const [queue, taker] = ["mail", "€".repeat(500)];
  const jobs = Array.from({ length: 200 }, (_, i) => ({ id: `${i}`, data: "0", delayMs: 0 }));
  fixture.call(EVE, queues, "pushBulk", { queue, jobs, maxItems: 200, maxBytes: MiB });
  fillShare((i) => {
    const request = { queue, taker, visibilityTimeoutMs: 1_000, maxAttempts: 1, wait: false };
    const [{ id, token }] = (fixture.call(EVE, queues, "take", request) as { jobs: [{ id: string; token: number }] })
      .jobs;
    const progress = new Uint8Array(2_000 * Math.ceil((i + 1) / jobs.length));
    fixture.call(EVE, queues, "moveToDelayed", { queue, id, token, taker: `${taker} 0`, progress, delayMs: 0 });
  });
});

/** Returns the commands with which a host saves the calls of users. */
function startHost(fixture: Fixture) {
  const host = { caller: "host", account: null, secretIds: [] };
  fixture.lease(host, { type: "open", id: "host", ttlMs: DAY_MS });
  fixture.call(host, actors, "join", { host: "h", types: [{ name: "room", version: 1, prefer: null }], zone: null });
  const slots = decodeSlots(fixture.query(actors, "placement", { name: "room/" }) as SlotChange);
  const actor = { version: 1, state: new Uint8Array(1), timers: [] };
  let number = 0;
  const callOf = (account: string | null, lane: string) => {
    const sinceMs = fixture.query(actors, "generation", { name: "room/" });
    return { lane: `${account?.length}:${account}${lane}`, number: ++number, attempt: 2, sinceMs, timer: null };
  };
  const save = (account: string | null, id: string, change: object) => {
    const name = `room/${id}`;
    const { revision } = fixture.query(actors, "load", { name }) as { revision: number };
    const request = { name, token: slots[slotOf(id)]?.token, revision, saveId: ++number, timeMs: 0, account };
    fixture.call(host, actors, "save", { ...request, actor, results: [], ...change });
  };
  return {
    results: ({ account }: Principal, lane: string) =>
      save(account, "a", { results: [[callOf(account, lane), new Uint8Array(20_000)]] }),
    "closed calls": ({ account }: Principal, lane: string) =>
      fixture.call(host, actors, "closeCall", { name: "room/a", call: callOf(account, lane) }),
    /** A long call of a user saves a result in another actor, and stays open. */
    keep({ account }: Principal, lane: string) {
      const own = { ...callOf(account, "long"), number: 1 };
      const call = { ...own, root: `${own.lane}.1` };
      fixture.call(host, actors, "keepCall", { name: "room/a", call });
      save(null, "b", { results: [[{ ...call, lane }, new Uint8Array(200_000)]] });
    },
    deletions: ({ account }: Principal, id: string) => save(account, id.padEnd(900), { actor: null }),
    send: ({ account }: Principal) => save(account, "a", { sent: [["room/b", "m", new Uint8Array(20_000)]] }),
    /** Runs the first one-way calls of the receiver. */
    receive() {
      const taken = fixture.call(host, actors, "takeCalls", { host: "h", maxActors: 256 }) as { actors: DueCall[][] };
      save(null, "b", { receipts: taken.actors.flat().map(({ id }) => ({ id, failures: 0, repeatMs: null })) });
    },
  };
}

for (const kind of ["results", "closed calls", "deletions"] as const) {
  test(`the ${kind} of actors count for the account of the call until they are forgotten`, async () => {
    const fixture = new Fixture();
    const host = startHost(fixture);
    host.results(ANN, "first");
    const bytesBefore = fixture.replica.stateBytes;
    const count = fillShare((i) => host[kind](EVE, `${i}`));
    assert.ok(count > 10 && fixture.replica.stateBytes - bytesBefore < MiB, `${count} ${kind}`);
    host[kind](ANN, "ann");
    fixture.advance(GENERATION_MS);
    await fixture.restart();
    assert.is(
      fillShare(() => host[kind](EVE, "more")),
      0,
    );
    fixture.advance(GENERATION_MS);
    assert.is(await fixture.bytesOf(EVE), 0);
    assert.ok(fillShare((i) => host[kind](EVE, `${i}`)) >= 0.9 * count);
  });
}

test("a user can't keep ever more results of other actors by keeping the id of one call open", async () => {
  const fixture = new Fixture();
  const host = startHost(fixture);
  const count = fillShare((i) => {
    host.keep(EVE, `${i}`);
    fixture.advance(GENERATION_MS);
  });
  assert.ok(count > 2 && count < 15, `${count} results`);
  host.keep(ANN, "ann");
  for (let i = 0; i < 2; i++) fixture.advance(GENERATION_MS);
  assert.is(await fixture.bytesOf(EVE), 0);
});

test("one-way calls count for the account that has caused them until they take effect", async () => {
  const fixture = new Fixture();
  const host = startHost(fixture);
  host.send(ANN);
  const count = fillShare(() => host.send(EVE));
  assert.ok(count > 10 && count < 50, `${count} calls`);
  host.send(ANN);
  await fixture.restart();
  host.receive();
  assert.equal([await fixture.bytesOf(EVE), fixture.query(actors, "sentCounts", undefined)], [0, []]);
});

test("a receiver can run the one-way calls that have filled the share of their sender's type", () => {
  const fixture = new Fixture();
  const host = startHost(fixture);
  const flood = (): void => {
    for (let i = 0; i < 1_000; i++) host.send({ ...ANN, account: null });
  };
  assert.throws(flood);
  const bytes = fixture.replica.stateBytes;
  assert.ok(bytes < 7 * MiB, `${bytes} bytes`);
  host.receive();
  assert.ok(fixture.replica.stateBytes < bytes - 20_000);
});

test("only the last result of a lane counts for its account, in whichever generation the one before is", async () => {
  const fixture = new Fixture();
  const host = startHost(fixture);
  for (let i = 0; i < 300; i++) {
    host.results(EVE, "lane");
    fixture.advance(GENERATION_MS / 10);
    const bytes = await fixture.bytesOf(EVE);
    assert.ok(bytes > 20_000 && bytes < 23_000, `${bytes} bytes`);
  }
});

const RECORDS = {
  "cron jobs": (fixture: Fixture, sender: Principal, name: string, timeMs: number): boolean => {
    const claim = fixture.call(sender, schedules, "claim", { name, timeMs, owner: `${timeMs}`, mayBeFirst: true });
    return (claim as { type: string }).type === "due";
  },
  "schedules of queues": (fixture: Fixture, sender: Principal, queue: string, timeMs: number): boolean => {
    const schedule = { cron: "* * * * *", timeZone: "UTC", missed: "all", data: new Uint8Array(1), priority: 0 };
    const doneMs = fixture.call(sender, queues, "schedule", { queue, id: "s", ...schedule, timeMs });
    fixture.call(sender, queues, "unschedule", { queue, id: "s" });
    fixture.call(sender, queues, "remove", { queue, id: `schedule:s:${timeMs}` });
    return doneMs === null;
  },
};

for (const [kind, run] of Object.entries(RECORDS)) {
  test(`an account with too many ${kind} is rejected, and the last runs of others remain`, async () => {
    const fixture = new Fixture();
    assert.ok(run(fixture, UNRESTRICTED, "billing", 1_000) && run(fixture, ANN, "ann", 1_000));
    const nameOf = (i: number): string => `${i}`.padEnd(500, "\u4e00");
    const count = fillShare((i) => run(fixture, EVE, nameOf(i), 9_000));
    assert.ok(count > 100 && count < 1_000, `${count} records`);
    await fixture.restart();
    assert.ok(run(fixture, UNRESTRICTED, "new", 2_000));
    assert.ok(run(fixture, UNRESTRICTED, "billing", 2_000) && run(fixture, ANN, "ann", 2_000));
    assert.not(run(fixture, EVE, nameOf(0), 8_000));
    const bytes = await fixture.bytesOf(ANN);
    for (let timeMs = 3_000; timeMs < 3_100; timeMs++) assert.ok(run(fixture, ANN, "ann", timeMs));
    assert.is(await fixture.bytesOf(ANN), bytes);
    assert.ok(run(fixture, UNRESTRICTED, "ann", 4_000));
    assert.is(await fixture.bytesOf(ANN), 0);
  });
}

test("the list of cron jobs has those of accounts and of unlimited secrets", () => {
  const fixture = new Fixture();
  for (const [name, sender] of Object.entries({ c: EVE, b: UNRESTRICTED, a: ANN })) {
    fixture.call(sender, schedules, "finish", { name, timeMs: 1 });
  }
  const items = ["a", "b", "c"].map((name) => ({ name, doneMs: 1 }));
  assert.equal(fixture.query(schedules, "list", { name: "", after: "", limit: 9 }), { items, more: false });
});

test.run();
