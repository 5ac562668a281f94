/** The calls of actors in a node whose quota is used up. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { decodeSlots, slotOf } from "../../../src/features/actors/machine/state.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("actors: quota");

const MiB = 1024 * 1024;
const ARGS = new Uint8Array(20_000);

test.virtual.slow("a receiver can run the one-way calls that have filled the share of their sender's type", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    const { client } = await start("n1", { quotaBytes: 8 * MiB });
    const machine = client.machine(actors);
    const lease = await client.lease();
    await machine.join({ executor: "h", types: [{ name: "room", version: 1, prefer: null }], zone: null }, { lease });
    const slots = decodeSlots(await machine.placement({ name: "room/" }));
    const actor = { version: 1, state: new Uint8Array(1), timers: [] };
    const requestOf = (id: string, revision: number) => ({
      name: `room/${id}`,
      token: slots[slotOf(id)]?.token ?? 0,
      revision,
      saveId: revision,
      timeMs: 0,
      actor,
      results: [],
    });
    let sent = 0;
    const send = () => outcomeOf(machine.save({ ...requestOf("a", sent), sent: [["room/b", "m", ARGS]] }));
    while (sent * ARGS.byteLength < 7 * MiB && (await send()) === "done") sent++;
    assert.is(await send(), "QUOTA_EXCEEDED");
    const taken = await machine.takeCalls({ executor: "h", maxActors: 256 });
    const receipts = taken.actors.flat().map(({ id }) => ({ id, failures: 0, repeatMs: null }));
    await machine.save({ ...requestOf("b", 0), receipts });
    assert.is(await send(), "done");
  }),
);

test("calls that a token causes leave the remaining capacity of a type to the program", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    const note = defineOpenActor({
      name: "note",
      state: () => ({ count: 0, padding: new Uint8Array(0) }),
      methods: {
        pad: ({ state }, bytes: number) => void Object.assign(state, { padding: new Uint8Array(bytes) }),
        count: ({ state }) => [++state.count, ARGS],
      },
    });
    const { client } = await start("n1", { quotaBytes: 4 * MiB, actors: [note] });
    await client.actor(note, "a").count();
    let id = 0;
    for (const bytes of [200_000, 10_000])
      while ((await outcomeOf(client.actor(note, `${id++}`).pad(bytes))) === "done");
    const user = await connectBrowser(client.accessToken({ allow: { actors: ["note/a"] }, expiresInMs: 60_000 }));
    assert.is(await outcomeOf(user.actor<typeof note>("note", "a").count()), "QUOTA_EXCEEDED");
    assert.is(await outcomeOf(client.actor(note, "a").count()), "done");
  }));

test.run();
