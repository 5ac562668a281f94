/** Machines that programs with derived secrets call. */

import * as assert from "uvu/assert";
import { defineChanges } from "../../../src/machine/index.ts";
import { eventually } from "../../support/network.ts";
import { definePlainMachine } from "../../support/plain-machine.ts";
import { outcomeOf, secretFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("machines: callers");

interface InRoom {
  readonly room: string;
}

const chat = definePlainMachine({
  name: "chat",
  version: 1,
  state: () => new Map<string, (string | null)[]>(),
  key: "room",
  changes: defineChanges<string>(),
  commands: {
    enter(rooms, { room }: InRoom, { caller }) {
      rooms.set(room, [...(rooms.get(room) ?? []), caller]);
    },
    enterLater: (_, { room }: InRoom, context) => context.setTimer(room, 1, "enter", { room }),
    ban: (_, { room }: InRoom, context) => context.emit("banned", room),
  },
  queries: {
    visitors: (rooms, { room }: InRoom) => rooms.get(room) ?? [],
  },
});

const OWN = { room: "1" };

test("a client waits for changes on a node whose program does not have the machine yet", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const old = await start("n1");
    const own = (await connect({ secret: secretFor({ right: "write", subject: "ann" }) })).machine(chat);
    const watch = { topic: "1", fromRevision: 1 };
    const next = outcomeOf(own.changes(watch).next());
    assert.is(await outcomeOf(own.visitors(OWN, { timeoutMs: 500 })), "MACHINE_INACTIVE");
    await old.close();
    const { client } = await start("n1", { machines: [chat] });
    await client.machine(chat).ban(OWN);
    assert.is(await next, "done");
  }));

test("commands get the subject of their caller, on every node, and timers get none", () =>
  withSecureCluster(2, async ({ start, connect }) => {
    const [{ client }] = await Promise.all([start("n1", { machines: [chat] }), start("n2", { machines: [chat] })]);
    const ann = (await connect({ secret: secretFor({ right: "write", subject: "ann" }) })).machine(chat);
    const device = await connect({ secret: secretFor({ right: "write", id: "device" }) });
    for (const one of [ann, device.machine(chat), client.machine(chat)]) await one.enter(OWN);
    await ann.enterLater(OWN);
    await eventually("the timer", async () => (await ann.visitors(OWN)).length === 4);
    for (const node of ["n1", "n2"]) {
      assert.equal(await ann.visitors(OWN, { node }), ["ann", null, null, null]);
    }
  }));

test.run();
