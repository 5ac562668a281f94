/** The ids with which clients prove that they hold a lock, a lease or a job. Other clients must not learn them. */

import * as assert from "uvu/assert";
import { locks } from "../../../src/features/lock/machine.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { MachineCall } from "../../../src/transport/protocol/machine-calls.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("features: secret ids");

const TTL_MS = 1_000;
const OWNERS = ["secret 1", "secret 2", "secret 3"];
const ALL_CHANGES = { type: "changes", topic: null, fromRevision: 1, limit: 100 } as const;

const query = (name: string, args: unknown): MachineCall => ({ type: "query", name, args });

function checkResponses(
  machine: { respondTo(call: MachineCall): Uint8Array },
  ...queries: readonly MachineCall[]
): void {
  for (const call of [ALL_CHANGES, ...queries]) {
    const response = new TextDecoder().decode(machine.respondTo(call));
    assert.not(response.includes("secret"), `${JSON.stringify(call)}: ${response}`);
  }
}

test("queries and changes of locks do not reveal the ids of holders and waiting clients", () => {
  const machine = new TestMachine(locks);
  const request = { name: "a", value: 1, permits: 1, wait: true };
  for (const owner of OWNERS) machine.command("acquire", { ...request, owner }, "lease");
  machine.command("update", { name: "a", owner: "secret 1", value: 2 });
  machine.command("release", { name: "a", owner: "secret 1" });
  checkResponses(machine, query("inspect", { name: "a" }));
  machine.endLease("lease");
  checkResponses(machine);
});

test("queries and changes of queues do not reveal the ids of consumers, and only the consumer can acknowledge a job", () => {
  const machine = new TestMachine(queues);
  const options = { first: 0, count: 1, visibilityTimeoutMs: TTL_MS, defaultAttempts: 1 };
  const push = { queue: "q", jobs: [{ id: "job", data: new Uint8Array(1), delayMs: 0 }], maxJobs: 10, maxBytes: 100 };
  machine.command("push", push);
  checkResponses(machine, query("status", { queue: "q" }));
  const token = machine.command("take", { queue: "q", consumer: "secret 1", ...options }).jobs[0]?.token ?? 0;
  const taken = { queue: "q", id: "job", token };
  checkResponses(machine, query("job", { queue: "q", id: "job" }));
  assert.equal(machine.command("ack", { queue: "q", acks: [{ id: "job", token, consumer: "other" }] }), [false]);
  assert.not(machine.command("nack", { ...taken, consumer: "other", delayMs: 0 }));
  assert.ok(machine.command("nack", { ...taken, consumer: "secret 1 0", delayMs: 0 }));
  checkResponses(machine, query("jobs", { queue: "q", state: "failed", cursor: null, limit: 10 }));
});

test("clients can't call the commands of timers", () => {
  const commands = {
    "locks.leave": () => new TestMachine(locks).command("leave", { name: "a", owner: "b" }),
    "queues.wake": () => new TestMachine(queues).command("wake", { queue: "a" }),
    "queues.scheduleDue": () => new TestMachine(queues).command("scheduleDue", { queue: "a", id: "b" }),
    "queues.jobExpired": () => new TestMachine(queues).command("jobExpired", { queue: "a", id: "b" }),
  };
  for (const [name, call] of Object.entries(commands)) assert.throws(call, /BAD_CALL/, name);
});

test.run();
