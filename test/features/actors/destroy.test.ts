/** A destroyed actor stays destroyed until it is used again. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { Client } from "../../../src/features/client.ts";
import { type ActorContext, hasCode, Rejection } from "../../../src/index.ts";
import { startSite } from "../../gateway/site.ts";
import { hooksOf } from "../../support/machines.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { withObservedExecutor } from "./observed-executor.ts";

const test = virtualSuite("actors: destroy");

/** All leaves and repetitions have run after this time. */
const SETTLE_MS = 40_000;

type Context = ActorContext<{ notes: string[] }>;

/** Returns a room that notes each leave in every way, and reports it to the room "archive". */
function createRoom() {
  collectWarningsStartingWith("");
  const world = { isDown: false, notesJoins: false, runs: [] as string[] };
  const note = ({ state, rows, schedule }: Context, text: string): void => {
    if (world.isDown) throw new Rejection("DOWN");
    world.runs.push(text);
    state.notes.push(text);
    rows.set(text, true);
    schedule({ delayMs: 1_000 }, "read");
  };
  const room = defineOpenActor({
    name: "room",
    state: () => ({ notes: [] as string[] }),
    onJoin: (context: Context, user) => world.notesJoins && note(context, `+${user}`),
    onLeave(context: Context, user): void {
      note(context, `-${user}`);
      context.send(room, "archive").note(`archived ${user}`);
      context.send(room, context.id).note(`after ${user}`);
    },
    methods: {
      note,
      read: ({ state }: Context) => state.notes,
      pass: ({ send }: Context, to: string, text: string): void => send(room, to).note(text),
      forward: ({ send }: Context, to: string): void => send(room, to).pass("archive", "forwarded"),
      erase: ({ destroy }: Context) => destroy(),
      restart({ id, send, destroy }: Context): void {
        send(room, id).note("restarted");
        destroy();
      },
    },
  });
  return { world, room };
}

type Room = ReturnType<typeof createRoom>["room"];

async function startRoom(options: Parameters<typeof startSite>[1] = {}) {
  const { world, room } = createRoom();
  const site = await startSite([room], options);
  const get = (id = "1") => site.client.actor(room, id);
  const enter = async (subject: string) => {
    const { browser } = await site.open(() => site.tokenOf({ subject }));
    await browser.actor<Room>("room", "1").subscribe(() => {});
    await sleep(100);
    return browser;
  };
  const listSaved = async () => (await Array.fromAsync(site.client.actors.list(room))).sort();
  return { ...site, world, room, get, enter, listSaved };
}

type Scene = Awaited<ReturnType<typeof startRoom>>;

const INTERRUPTIONS: Readonly<Record<string, (scene: Scene) => unknown>> = {
  "in the same process": () => {},
  "after a move": ({ client, room }) => Client.runActors(client, [room]),
  "after a crash": ({ cluster }) => {
    cluster.kill("n1");
    return cluster.restart("n1");
  },
};

for (const [title, interrupt] of Object.entries(INTERRUPTIONS)) {
  for (const notesJoins of [false, true]) {
    test(`the leave of ${notesJoins ? "a saved" : "an unsaved"} join can send, but can't bring back its destroyed actor, ${title}`, async () => {
      await using scene = await startRoom();
      const { world, get } = scene;
      world.notesJoins = notesJoins;
      const ann = await scene.enter("ann");
      await get().erase();
      world.runs.length = 0;
      await ann.close();
      await interrupt(scene);
      await sleep(SETTLE_MS);
      assert.equal([await scene.listSaved(), await get("archive").read()], [["archive"], ["archived ann"]]);
      assert.equal(world.runs.sort(), ["-ann", "after ann", "archived ann"]);
      assert.equal(await scene.client.machine(actors).joins({ name: "room/1", skip: 0 }), []);
    });
  }
}

test("hooks that were failing when their actor was destroyed can't bring it back", async () => {
  await using scene = await startRoom();
  const { world, get } = scene;
  const ann = await scene.enter("ann");
  Object.assign(world, { isDown: true, notesJoins: true });
  await ann.close();
  await scene.enter("bob");
  await sleep(11_000);
  await get().erase();
  world.isDown = false;
  await sleep(SETTLE_MS);
  assert.ok(world.runs.includes("-ann") && world.runs.includes("+bob"));
  assert.equal(await scene.listSaved(), ["archive"]);
});

test("a user who joins after `destroy` creates the actor again, and the leaves of earlier users then change it", async () => {
  await using scene = await startRoom();
  const [ann, bob] = [await scene.enter("ann"), await scene.enter("bob")];
  await scene.get().erase();
  await ann.close();
  await sleep(SETTLE_MS);
  await (await scene.enter("ann")).close();
  await sleep(SETTLE_MS);
  await bob.close();
  await sleep(SETTLE_MS);
  assert.equal(await scene.get().read(), ["-ann", "after ann", "-bob", "after bob"]);
});

test("a leave saves its actor if the cluster has rejected the `destroy` before it", async () => {
  const { room } = createRoom();
  await withObservedExecutor(room, async (executor) => {
    const one = executor.program.actor(room, "1");
    const ann = await executor.connectUser("ann");
    await ann.actor<Room>("room", "1").subscribe(() => {});
    await sleep(100);
    executor.beforeSave = () => Promise.reject(new Rejection("NO"));
    assert.ok(await one.erase().then(Boolean, Boolean));
    executor.beforeSave = () => {};
    await ann.close();
    await sleep(SETTLE_MS);
    assert.equal(await one.read(), ["-ann", "after ann"]);
  });
});

test("an actor with users can be destroyed in a full cluster", async () => {
  await using scene = await startRoom({ config: { quotaBytes: 4 * 1024 * 1024 } });
  await scene.enter("ann".repeat(60));
  const fill = async (bytes: number, i = 0): Promise<void> => {
    const error = await scene.client.put(`${bytes} ${i}`, "x".repeat(bytes)).catch((thrown) => thrown);
    if (!hasCode(error, "QUOTA_EXCEEDED")) await fill(bytes, i + 1);
  };
  const fillRooms = async (bytes: number, i = 0): Promise<void> => {
    const noting = scene.get(`${bytes} ${i}`).note("x".repeat(bytes));
    if (!hasCode(await noting.catch((thrown) => thrown), "QUOTA_EXCEEDED")) await fillRooms(bytes, i + 1);
  };
  await fill(100_000);
  for (const bytes of [1_000, 1]) await fillRooms(bytes);
  await scene.get().erase();
});

test("a one-way call that an actor has sent itself runs after `destroy`, but can't bring the actor back", async () => {
  await using scene = await startRoom();
  const { world, get } = scene;
  world.isDown = true;
  await get().pass("1", "charged");
  await get().erase();
  await INTERRUPTIONS["after a crash"]?.(scene);
  world.isDown = false;
  await sleep(SETTLE_MS);
  assert.equal([world.runs, await scene.listSaved()], [["charged"], []]);
});

test("a one-way call of another actor creates a destroyed actor again only if it changes that actor", async () => {
  await using scene = await startRoom();
  const { get } = scene;
  for (const id of ["1", "2"]) await get(id).erase();
  await get("sender").forward("1");
  await get("sender").pass("2", "paid");
  await sleep(1_000);
  assert.equal([await scene.listSaved(), await get("2").read()], [["2", "archive"], ["paid"]]);
});

test("a method that destroys its actor can send it a call that starts again", async () => {
  await using scene = await startRoom();
  await scene.get().note("old");
  await scene.get().restart();
  await sleep(1_000);
  assert.equal(await scene.get().read(), ["restarted"]);
});

test("an actor can send itself a call while cluster version 1 is active", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const { room } = createRoom();
    await cluster.startServer("n1", hooksOf([], 1));
    const one = (await cluster.connect({ actors: [room] })).actor(room, "1");
    await one.pass("1", "charged");
    await sleep(1_000);
    assert.equal(await one.read(), ["charged"]);
  }));

test.run();
