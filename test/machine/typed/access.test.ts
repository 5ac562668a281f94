/** Machines that users with tokens call. */

// @deno-in-full

import * as assert from "uvu/assert";
import { defineChanges, defineMachine } from "../../../src/index.ts";
import { scopesOfCall } from "../../../src/machine/typed/access.ts";
import { eventually } from "../../support/network.ts";
import { outcomeOf, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("machines: access");

interface InRoom {
  readonly room: string;
}

const chat = defineMachine({
  name: "chat",
  version: 1,
  state: () => new Map<string, (string | null)[]>(),
  key: "room",
  access: { enter: "write", enterLater: "write", ban: "moderate", visitors: "read", fail: "read", changes: "read" },
  changes: defineChanges<string>(),
  commands: {
    enter(rooms, { room }: InRoom, { caller }) {
      rooms.set(room, [...(rooms.get(room) ?? []), caller]);
    },
    enterLater: (_, { room }: InRoom, context) => context.setTimer(room, 1, "enter", { room }),
    ban: (_, { room }: InRoom, context) => context.emit("banned", room),
    clear: (rooms, _: InRoom) => rooms.clear(),
  },
  queries: {
    visitors: (rooms, { room }: InRoom, { caller }) => ({ caller, visitors: rooms.get(room) ?? [] }),
    all: (rooms, _: InRoom) => rooms,
    fail(_, __: InRoom) {
      throw new Error("internal text");
    },
  },
});

const OWN = { room: "1" };

test("a key that a command or query ignores grants nothing, unless the machine declares it", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    await start("n1", { machines: [chat] });
    const outcomesWith = async (allow: Parameters<typeof tokenFor>[1]): Promise<string[]> => {
      const own = (await connect({ accessToken: tokenFor("ann", allow) })).machine(chat);
      const calls = [own.enter(OWN), own.enter({ room: "10" }), own.ban(OWN), own.clear(OWN), own.all(OWN)];
      return Promise.all(calls.map(outcomeOf));
    };
    assert.equal(await outcomesWith({ chat: ["1"] }), ["done", "FORBIDDEN", "FORBIDDEN", "FORBIDDEN", "FORBIDDEN"]);
    assert.equal(await outcomesWith({ chat: [""] }), ["done", "done", "FORBIDDEN", "done", "done"]);
    const moderator = { chat: { moderate: ["1"] } };
    assert.equal(await outcomesWith(moderator), ["FORBIDDEN", "FORBIDDEN", "done", "FORBIDDEN", "FORBIDDEN"]);
  }));

test("a user can watch the changes of its own topic only", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1", { machines: [chat] });
    await client.machine(chat).ban(OWN);
    const own = (await connect({ accessToken: tokenFor("ann", { chat: ["1"] }) })).machine(chat);
    const watches = [{ topic: "1" }, { topic: "10" }, {}].map((topic) =>
      own.changes({ ...topic, fromRevision: 1 }).next(),
    );
    assert.equal(await Promise.all(watches.map(outcomeOf)), ["done", "FORBIDDEN", "FORBIDDEN"]);
  }));

test("a user waits for changes on a node whose program does not have the machine yet", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const old = await start("n1");
    const own = (await connect({ accessToken: tokenFor("ann", { chat: ["1"] }) })).machine(chat);
    const stranger = (await connect({ accessToken: tokenFor("bob", { keys: ["1"] }) })).machine(chat);
    const watch = { topic: "1", fromRevision: 1 };
    const next = outcomeOf(own.changes(watch).next());
    assert.is(await outcomeOf(stranger.changes(watch).next()), "FORBIDDEN");
    const other = outcomeOf(own.changes({ ...watch, topic: "10" }).next());
    assert.is(await outcomeOf(own.visitors(OWN, { timeoutMs: 500 })), "MACHINE_INACTIVE");
    await old.close();
    const { client } = await start("n1", { machines: [chat] });
    await client.machine(chat).ban(OWN);
    assert.equal([await next, await other], ["done", "FORBIDDEN"]);
  }));

test("a node without the code of a removed machine answers a user's queries, but logs none of its commands", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const first = await start("n1", { machines: [chat] });
    const own = (await connect({ accessToken: tokenFor("ann", { chat: ["1"] }) })).machine(chat);
    await own.enter(OWN);
    await first.client.cluster.removeMachine("chat");
    await first.close();
    await start("n1");
    assert.equal(await Promise.all([own.visitors(OWN), own.clear(OWN)].map(outcomeOf)), [
      "MACHINE_INACTIVE",
      "FORBIDDEN",
    ]);
  }));

test("commands and queries get the subject of their caller, on every node, and timers get none", () =>
  withSecureCluster(2, async ({ start, connect }) => {
    const [{ client }] = await Promise.all([start("n1", { machines: [chat] }), start("n2", { machines: [chat] })]);
    const ann = (await connect({ accessToken: tokenFor("ann", { chat: ["1"] }) })).machine(chat);
    const device = await connect({ secret: secretFor({ right: "write", id: "device", allow: { chat: ["1"] } }) });
    for (const one of [ann, device.machine(chat), client.machine(chat)]) await one.enter(OWN);
    await ann.enterLater(OWN);
    await eventually("the timer", async () => (await ann.visitors(OWN)).visitors.length === 4);
    for (const node of ["n1", "n2"]) {
      assert.equal(await ann.visitors(OWN, { node }), { caller: "ann", visitors: ["ann", "device", null, null] });
    }
  }));

test("a user does not get the text of an error that a query throws", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1", { machines: [chat] });
    const ann = await connect({ accessToken: tokenFor("ann", { chat: ["1"] }) });
    const texts = await Promise.all([client, ann].map((one) => one.machine(chat).fail(OWN).catch(String)));
    assert.equal(
      texts.map((text) => text.includes("internal text")),
      [true, false],
    );
  }));

test("while an older version runs, a secret needs what both versions declare", () => {
  const { state, key = "", commands, queries } = chat;
  const upgrade = { from: chat, state };
  const newer = defineMachine({
    name: "chat",
    version: 2,
    state,
    key,
    commands,
    queries,
    changes: chat.changes,
    access: { clear: "write" },
    upgrade,
  });
  const touches = (active: number): string[] =>
    scopesOfCall(newer, active, { type: "command", machine: "chat", name: "clear", keys: ["1"] }).map(
      ({ name }) => name,
    );
  assert.equal([touches(1), touches(2)], [["1", ""], ["1"]]);
});

test("a declaration with an unknown name, or without a verb, is an error", () => {
  const define = (access: object) => () =>
    defineMachine({ name: "m", version: 1, state: () => ({}), commands: { say() {} }, access });
  define({ say: { verb: ["write"], touches: "prefix" } })();
  assert.throws(define({ sya: "write" }), /no such command/);
  assert.throws(define({ say: { verb: [] } }), /needs a verb/);
  assert.throws(define({ say: { verb: "write", touches: "prefx" } }), /prefix/);
});

test.run();
