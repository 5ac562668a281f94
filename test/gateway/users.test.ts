/** An actor knows the users whose pages are subscribed to it, and runs hooks when they come and go. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../src/features/actors/machine/machine.ts";
import { decodeSlots, SLOTS } from "../../src/features/actors/machine/state.ts";
import { Client } from "../../src/features/client.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { type ActorContext, createSecret, hasCode } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { withObservedExecutor } from "../features/actors/observed-executor.ts";
import { connectTo } from "../support/browsers.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { startSite } from "./site.ts";

const test = virtualSuite("gateway: users");

const LEAVE_MS = 10_000;

/** Returns a type whose hooks save their events if `isSaving`, and all runs of these hooks. */
function createRoom(isSaving: boolean, before = (_event: string): unknown => null) {
  const runs: string[] = [];
  const hook = (sign: string) => async (context: ActorContext<{ events: string[] }>, user: string) => {
    await before(sign + user);
    runs.push(sign + user);
    if (isSaving) context.state.events.push(sign + user);
    context.broadcast(context.users);
  };
  const room = defineOpenActor({
    name: "room",
    state: () => ({ events: [] as string[] }),
    onJoin: hook("+"),
    onLeave: hook("-"),
    methods: {
      users: ({ users }) => users,
      events: ({ state }) => state.events,
      note: ({ state }, text = "") => void state.events.push(text),
      clear: ({ destroy }) => destroy(),
    },
  });
  return { room, runs };
}

type Room = ReturnType<typeof createRoom>["room"];
type Site = Awaited<ReturnType<typeof startSite>>;

async function enter(site: Site, subject: string, server = 0) {
  const { tab, browser } = await site.open(() => site.tokenOf({ subject }));
  tab.server = server;
  const room = browser.actor<Room>("room", "1");
  const lists: string[] = [];
  const subscription = await room.subscribe((users: string[]) => lists.push(users.join()));
  return { tab, browser, room, lists, subscription };
}

test("an actor without hooks lists each user once, until the last tab has been gone for a while", async () => {
  const room = defineOpenActor({ name: "room", state: () => ({}), methods: { users: ({ users }) => users } });
  await using site = await startSite([room]);
  const [first, second, bob] = [await enter(site, "ann"), await enter(site, "ann", 1), await enter(site, "bob")];
  await site.client.actor(room, "1").subscribe(() => {});
  assert.equal([await bob.room.users(), await bob.browser.actor<Room>("room", "2").users()], [["ann", "bob"], []]);
  await first.browser.close();
  await sleep(2 * LEAVE_MS);
  await second.subscription.close();
  await sleep(LEAVE_MS - 100);
  assert.equal(await bob.room.users(), ["ann", "bob"]);
  await sleep(200);
  assert.equal(await bob.room.users(), ["bob"]);
});

test("hooks that change nothing see one change each, and cost no log entry", async () => {
  const { room } = createRoom(false);
  await using site = await startSite([room]);
  const ann = await enter(site, "ann");
  const lastIndex = async () => (await site.cluster.node("n1").status()).commitIndex;
  const before = await lastIndex();
  const others = await Promise.all(Array.from({ length: 50 }, (_, i) => enter(site, `${i}`)));
  await sleep(100);
  for (const { browser } of others) await browser.close();
  await sleep(LEAVE_MS + 100);
  const sizes = Array.from({ length: 101 }, (_, i) => 51 - Math.abs(50 - i));
  assert.equal(
    ann.lists.map((list) => list.split(",").length),
    sizes,
  );
  assert.ok((await lastIndex()) - before < 10, "only leases are renewed");
});

test("a reload, a new connection, a new token and a long silence of the actor do not make a user leave", async () => {
  const { room, runs } = createRoom(false);
  await using site = await startSite([room]);
  await (await enter(site, "ann")).browser.close();
  await sleep(3_000);
  const { tab, browser } = await site.open(() => site.tokenOf({ expiresInMs: 20_000 }));
  await browser.actor("room", "1").subscribe(() => {});
  tab.server = 1;
  tab.drop();
  await sleep(150_000);
  assert.equal([runs, await site.client.actor(room, "1").users()], [["+ann"], ["ann"]]);
});

test("a user whose page can't return while the cluster has no leader gets the whole time again", async () => {
  const { room, runs } = createRoom(false);
  await using site = await startSite([room]);
  await site.cluster.restart("n1", { actors: [] });
  await site.cluster.connect({ actors: [room], ttlMs: 30_000 });
  const ann = await enter(site, "ann", 1);
  await ann.room.users();
  await ann.browser.close();
  await sleep(100);
  site.cluster.kill("n1");
  await sleep(6_000);
  await site.cluster.restart("n1", { actors: [] });
  await sleep(6_000);
  await enter(site, "ann", 1);
  await sleep(2 * LEAVE_MS);
  assert.equal(runs, ["+ann"]);
});

test("a page that falls silent, and a token for another user, are a leave", async () => {
  const { room, runs } = createRoom(false);
  await using site = await startSite([room]);
  const { tab } = await enter(site, "laptop");
  tab.server = null;
  tab.drop();
  const subjects = ["ann"];
  const { browser } = await site.open(() => site.tokenOf({ subject: subjects.pop() ?? "bob", expiresInMs: 20_000 }));
  await browser.actor("room", "1").subscribe(() => {});
  await sleep(90_000);
  assert.equal(runs, ["+laptop", "+ann", "+bob", "-ann", "-laptop"]);
});

test("a user's onJoin runs before that user's calls, even if the page does not wait for its subscription", async () => {
  const { room } = createRoom(true, () => sleep(50));
  await using site = await startSite([room]);
  const events = await Promise.all(
    ["ann", "bob", "cy", "di"].map(async (subject) => {
      const one = (await site.open(() => site.tokenOf({ subject }))).browser.actor<Room>("room", "1");
      void one.subscribe(() => {});
      return (await one.events()).includes(`+${subject}`);
    }),
  );
  assert.equal(events, [true, true, true, true]);
});

test("the onJoin of a user who returns during onLeave runs before that user's calls", async () => {
  const { room } = createRoom(true, () => sleep(100));
  await using site = await startSite([room]);
  const ann = await enter(site, "ann");
  await ann.subscription.close();
  await sleep(LEAVE_MS + 50);
  void ann.room.subscribe(() => {});
  assert.equal(await ann.room.events(), ["+ann", "-ann", "+ann"]);
});

for (const kind of ["a hook", "a call"]) {
  test(`a join that ${kind} has saved gets one leave after all processes have crashed, although nothing calls the actor`, async () => {
    const { room, runs } = createRoom(kind === "a hook");
    await using site = await startSite([room]);
    const ann = await enter(site, "ann");
    await (kind === "a hook" ? ann.room.clear() : ann.room.note());
    site.cluster.kill("n1");
    await ann.browser.close();
    await site.cluster.restart("n1");
    await sleep(60_000);
    assert.equal(runs, ["+ann", "-ann"]);
    await site.cluster.restart("n1");
    await sleep(60_000);
    assert.equal(runs, ["+ann", "-ann"]);
  });
}

for (const isSaving of [true, false]) {
  test(`a rolling deployment repeats no hook and changes no list of users, if the hooks save ${isSaving ? "changes" : "nothing"}`, async () => {
    const { room, runs } = createRoom(isSaving);
    await using cluster = await testCluster({ nodes: 1, secret: createSecret() });
    const startServer = async () => {
      const client = await cluster.connect({ actors: [room] });
      return { client, gateway: new BrowserGateway(client) };
    };
    const servers = [await startServer(), await startServer()];
    const lists = new Set<string>();
    for (const subject of ["ann", "bob", "cy"]) {
      const accessToken = cluster.client.accessToken({ subject, allow: { actors: ["room/"] }, expiresInMs: 600_000 });
      const browser = await connectTo(
        { acceptSocket: (socket) => servers[0]?.gateway.acceptSocket(socket) },
        { accessToken },
      );
      const add = (users: string[]) => void lists.add(users.toSorted().join());
      await browser.actor("room", "1").subscribe(add, { load: "users", onLoad: add });
    }
    await sleep(100);
    lists.clear();
    for (let i = 0; i < 3; i++) {
      await servers.shift()?.client.close();
      servers.push(await startServer());
      await sleep(2_000);
    }
    await sleep(2 * LEAVE_MS);
    assert.equal([...lists], ["ann,bob,cy"]);
    assert.equal(runs, ["+ann", "+bob", "+cy"]);
  });
}

test("actors whose joins are saved slowly move with their slots, and get no slots of their own", async () => {
  const { room } = createRoom(false);
  const slotCounts: number[] = [];
  await withObservedExecutor(room, async (executor) => {
    const one = (await executor.connectUser("ann")).actor<Room>("room", "1");
    await one.subscribe(() => {});
    await one.users();
    executor.beforeSave = async () => {
      await sleep(500);
      slotCounts.push(decodeSlots(await executor.program.machine(actors).placement({ name: "room/" })).length);
    };
    Client.runActors(executor.program, [room]);
    await sleep(100);
  });
  assert.equal(slotCounts, [SLOTS]);
});

test("close does not wait for the joins of users that the cluster can't save", async () => {
  const { room } = createRoom(false);
  await using site = await startSite([room]);
  await site.cluster.restart("n1", { actors: [] });
  const server = await site.cluster.connect({ actors: [room] });
  await (await enter(site, "ann", 1)).room.users();
  const warnings = collectWarningsStartingWith("close()");
  site.cluster.kill("n1");
  await server.close();
  assert.equal(warnings, []);
});

test("a hook that throws is repeated, and the list does not wait for it", async () => {
  const warnings = collectWarningsStartingWith("The hook room.onJoin has failed");
  const failing = new Set(["+ann", "-ann"]);
  const { room } = createRoom(true, (event) => assert.not.ok(failing.has(event)));
  await using site = await startSite([room]);
  const one = site.client.actor(room, "1");
  const read = async () => [await one.users(), await one.events()];
  const ann = await enter(site, "ann");
  await sleep(5_000);
  assert.equal(await read(), [["ann"], []]);
  const retryMs = 9_000; // A hook that has failed for 5 s waits for up to 8 s.
  failing.delete("+ann");
  await sleep(retryMs);
  await ann.browser.close();
  await sleep(LEAVE_MS + 5_000);
  assert.equal(await read(), [[], ["+ann"]]);
  failing.clear();
  await sleep(retryMs);
  assert.equal(await read(), [[], ["+ann", "-ann"]]);
  assert.is(warnings.length, 1);
});

test("a page that has loaded a user whose onJoin never succeeds loads again when that user has gone", async () => {
  collectWarningsStartingWith("The hook");
  const { room } = createRoom(false, (event) => assert.is.not(event, "+joe"));
  await using site = await startSite([{ ...room, name: "hall" }]);
  const open = async (subject: string) => (await site.open(() => site.tokenOf({ subject }))).browser.actor("hall", "1");
  const joe = await (await open("joe")).subscribe(() => {});
  let shown: string[] = [];
  const show = (users: string[]) => (shown = users);
  await sleep(100);
  await (await open("ann")).subscribe(show, { load: "users", onLoad: show });
  assert.equal(shown, ["joe", "ann"]);
  await joe.close();
  await sleep(2 * LEAVE_MS);
  assert.equal(shown, ["ann"]);
});

test("a page can still read while a full quota rejects the joins of other users", async () => {
  collectWarningsStartingWith("");
  const { room } = createRoom(true);
  await using site = await startSite([room], { config: { quotaBytes: 4 * 1024 * 1024 } });
  const ann = await enter(site, "ann");
  const fill = async (bytes: number, i = 0): Promise<void> => {
    const error = await site.client
      .actor(room, `${bytes} ${i}`)
      .note("x".repeat(bytes))
      .catch((thrown) => thrown);
    if (!hasCode(error, "QUOTA_EXCEEDED")) await fill(bytes, i + 1);
  };
  for (const bytes of [100_000, 1_000, 1]) await fill(bytes);
  const joining = Array.from({ length: 20 }, (_, i) => enter(site, `${i}`));
  // A read that shares a rejected save fails with it.
  await Promise.allSettled(Array.from({ length: 50 }, (_, i) => sleep(i).then(() => ann.room.events())));
  await Promise.all(joining);
  assert.ok((await ann.room.events()).length < 20, "the quota has rejected joins");
});

test("a type that has lost its hooks deletes its saved joins", async () => {
  const { room, runs } = createRoom(true);
  await using site = await startSite([room]);
  await (await enter(site, "ann")).room.events();
  for (const gateway of site.gateways) gateway.close();
  const { onJoin: _, onLeave: __, ...withoutHooks } = room;
  await site.cluster.restart("n1", { actors: [withoutHooks] });
  await site.client.actor(room, "1").events();
  await sleep(2 * LEAVE_MS);
  await site.cluster.restart("n1", { actors: [room] });
  await sleep(2 * LEAVE_MS);
  assert.equal(runs, ["+ann"]);
});

test("a gateway whose secret has a subject serves its pages, but can't name users", async () => {
  const warnings = collectWarningsStartingWith("Actors do not know some users");
  const { room } = createRoom(false);
  await using cluster = await testCluster({ nodes: 1, actors: [room], secret: SECRET });
  const client = await cluster.connect({ secret: secretFor({ subject: "ann", right: "write" }) });
  const accessToken = client.accessToken({ subject: "ann", allow: { actors: ["room/"] }, expiresInMs: 60_000 });
  const one = (await connectTo(new BrowserGateway(client), { accessToken })).actor<Room>("room", "1");
  await one.subscribe(() => {});
  assert.equal([await one.users(), warnings.length], [[], 1]);
});

test("a user can wake only a limited number of actors by subscribing, and delays no other user", async () => {
  const { room, runs } = createRoom(false);
  await using site = await startSite([room]);
  const { browser } = await site.open(() => site.tokenOf({ subject: "eve" }));
  for (let i = 0; i < 500; i++)
    browser
      .actor("room", `${i}`)
      .subscribe(() => {})
      .catch(() => {});
  await sleep(100);
  await enter(site, "ann");
  await sleep(100);
  assert.ok(runs.includes("+ann") && runs.length < 300, `${runs.length} joins`);
});

test("advanceTime lets a user leave", async () => {
  const { room, runs } = createRoom(true);
  await using cluster = await testCluster({ nodes: 1, actors: [room], secret: createSecret() });
  const accessToken = cluster.client.accessToken({ subject: "ann", allow: { actors: ["room/"] }, expiresInMs: 60_000 });
  const browser = await cluster.connectBrowser({ accessToken });
  await browser.actor("room", "1").subscribe(() => {});
  await browser.close();
  await cluster.advanceTime(LEAVE_MS);
  assert.equal(runs, ["+ann", "-ann"]);
});

test.run();
