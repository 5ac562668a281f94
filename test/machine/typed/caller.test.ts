/** Machines that programs with derived secrets call. */

import * as assert from "uvu/assert";
import { defineMachine } from "../../../src/machine/index.ts";
import { Tables } from "../../../src/machine/typed/tables.ts";
import { eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { SECRET, secretFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("machines: callers");

interface InRoom {
  readonly room: string;
}

class Rooms extends Tables {
  readonly visits = this.addTable<{ readonly id: string; readonly caller: string | null }>("visits");
}

const chat = defineMachine({
  name: "chat",
  state: () => new Rooms(),
  key: "room",
  commands: {
    enter({ visits }, { room }: InRoom, { caller }) {
      visits.put(room, { id: `${visits.countOf(room)}`, caller });
    },
    enterLater: (_, { room }: InRoom, context) => context.setTimer(room, 1, "enter", { room }),
  },
  queries: {
    visitors: ({ visits }, { room }: InRoom) => Array.from(visits.valuesOf(room), ({ caller }) => caller),
  },
});

const OWN = { room: "1" };

test("commands get the subject of their caller, on every node, and timers get none", () =>
  withNodes({ nodes: 2, secret: SECRET }, async ({ start, connect }) => {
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
