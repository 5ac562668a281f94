/** The state that commands of an account add beside the data of their keys counts for its share, until it is removed. */

import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { locks } from "../../src/features/lock/machine.ts";
import { queues } from "../../src/features/queue/machine.ts";
import { machine } from "../../src/index.ts";
import { Replica } from "../../src/machine/index.ts";
import { Machines } from "../../src/machine/machines.ts";
import { readHead } from "../../src/machine/replica-snapshot.ts";
import type { AnyMachine } from "../../src/machine/typed/definition.ts";
import { type Principal, UNRESTRICTED } from "../../src/platform/security/rights.ts";
import { type Applied, encodePayload, type Payload, stampTimes } from "../../src/transport/protocol/entry.ts";
import { decodeLeaseResult, encodeLeaseCommand, type LeaseCommand } from "../../src/transport/protocol/leases.ts";
import { decodeCallResult, encodeCall } from "../../src/transport/protocol/machine-calls.ts";
import { fromDisk } from "../support/pieces.ts";
import { suite } from "../support/suite.ts";

const test = suite("replica: bytes of accounts");

const MiB = 1024 * 1024;
const DAY_MS = 86_400_000;
const TEXT = "x".repeat(20_000);
const user = (name: string): Principal => ({ caller: name, account: name, keyIds: [name] });
const [EVE, ANN] = [user("eve"), user("ann")];

type Note = { readonly id: string; readonly text: string };
const notes = machine({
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

const MACHINES: readonly AnyMachine[] = [notes, locks, queues];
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
    const { holdings } = await readHead(fromDisk([...this.replica.snapshot().pieces])[Symbol.asyncIterator]());
    return holdings.shares.usedBy(account ?? "");
  }

  #send(principal: Principal, command: Uint8Array): Uint8Array {
    const first = this.#next++;
    const applied = this.#entry({ type: "commands", session: 1, first, floor: first, commands: [command], principal });
    const outcome = applied?.type === "outcomes" ? applied.outcomes[0] : undefined;
    if (outcome?.type === "applied") return outcome.result;
    const isOverShare = outcome?.type === "over-quota" && outcome.name === principal.account;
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

test("the attachments of released locks count for their account, with the ids of its keys", async () => {
  const fixture = new Fixture();
  const derived = { ...EVE, keyIds: Array.from({ length: 8 }, (_, i) => `${i}`.repeat(200)) };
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

test("accounts that take turns with a lock and with jobs have no bytes afterwards", async () => {
  const fixture = new Fixture();
  const take = { queue: "mail", visibleMs: 1_000, attemptsMax: 9, wait: true };
  for (let i = 0; i < 2_000; i++) {
    for (const sender of [EVE, ANN]) {
      fixture.call(sender, locks, "acquire", { name: "a", owner: sender.caller, permits: 1, value: null, wait: true });
    }
    for (const sender of [EVE, ANN]) fixture.lease(sender, { type: "release", id: `${sender.caller}`, handle: 1 });
    const ofJob = { queue: "mail", id: `${i}` };
    fixture.call(EVE, queues, "take", { ...take, taker: "eve" });
    fixture.call(ANN, queues, "push", { ...ofJob, item: new Uint8Array(9), delayMs: 5, itemsMax: 9, bytesMax: MiB });
    fixture.advance(10);
    const { job } = fixture.call(EVE, queues, "take", { ...take, taker: "eve" }) as { job: { token: number } };
    assert.ok(fixture.call(EVE, queues, "ack", { ...ofJob, taker: "eve", token: job.token }));
  }
  assert.equal([await fixture.bytesOf(EVE), await fixture.bytesOf(ANN)], [0, 0]);
});

test.run();
