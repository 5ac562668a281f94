/** A user with a token attacks the actors of the guides and examples that pages can call. */

// @other-packages
// @node-only: it imports TypeScript files that it has written.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import * as Y from "yjs";
import type { AnyActor } from "../../src/features/actors/definition.ts";
import { type Client, createSecret } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { fromSources } from "../package/from-sources.ts";
import { outcomeOf } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("examples: a hostile user");

const PROJECT = path.join(import.meta.dirname, "..", "..");
const STACKS = "src/guides/how-to/use-pages-with-your-stack.md";
const ROOM_GUIDE = "src/guides/how-to/build-a-room.md";
const KiB = 1024;
/** Takes three bytes in UTF-8, which is the most for one unit of a string. */
const WIDE = "€";

const IMPORTS = `import { defineActor, defineBroadcasts, Rejection } from "conclave";
import * as v from "${import.meta.resolve("valibot")}";`;

/** Runs the part of a file that the pattern matches, and returns the value with this name. */
async function load<T = AnyActor>(file: string, name: string, part = definitionOf(name)): Promise<T> {
  const [code] = part.exec(readFileSync(path.join(PROJECT, file), "utf8")) ?? [];
  assert.ok(code, `${file} has ${name}`);
  const module = path.join(mkdtempSync(path.join(os.tmpdir(), "recipe-")), "recipe.mts");
  writeFileSync(module, fromSources(`${IMPORTS}\n${code}\nexport default ${name};`));
  const loaded = await import(pathToFileURL(module).href);
  rmSync(path.dirname(module), { recursive: true });
  return loaded.default;
}

const definitionOf = (name: string): RegExp => new RegExp(`const ${name} = defineActor[^]*?^}\\);`, "m");
const loadExample = (file: string, name: string): Promise<AnyActor> =>
  load(`scripts/examples/${file}`, name, new RegExp(`^const [^]*?${name} = defineActor[^]*?^}\\);`, "m"));
const importExample = (file: string) => import(pathToFileURL(path.join(PROJECT, "scripts/examples", file)).href);

const ROOMS = new Map<string, AnyActor>();
for (const file of ["README.md", STACKS, ROOM_GUIDE, "src/guides/how-to/let-users-call-actors.md"])
  ROOMS.set(file, await load(file, "room"));
const serveToken = await load<(client: Client, request: Request) => Response>(
  STACKS,
  "serveToken",
  /^\/\/ token\.ts\n[\s\S]*?(?=^```)/m,
);
const document: AnyActor = (await importExample("document/document.mjs")).document;
const race = await loadExample("game.mjs", "race");
const device = await loadExample("device.mjs", "device");
const CHAT: AnyActor[] = [(await importExample("chat/room.mjs")).room, (await importExample("chat/user.mjs")).user];
const { logIn } = await importExample("chat/logins.mjs");

/** Calls a method of an actor such as `room/lobby`. Returns "done", or the code of the error. */
type Call = (actor: string, method: string, ...args: unknown[]) => Promise<string>;

const startCluster = (actors: readonly AnyActor[]): Promise<TestCluster> =>
  testCluster({ nodes: 1, actors, secret: createSecret(), config: { quotaBytes: 64 * KiB * KiB } });

async function connectWith(cluster: TestCluster, accessToken: string): Promise<Call> {
  const browser = await cluster.connectBrowser({ accessToken });
  return (actor, method, ...args) => {
    const [type = "", id = ""] = actor.split("/");
    return outcomeOf(Promise.resolve(browser.actor(type, id)[method]?.(...args)));
  };
}

const connectAs = (cluster: TestCluster, subject: string, ...actors: string[]): Promise<Call> =>
  connectWith(cluster, cluster.client.accessToken({ subject, allow: { actors }, expiresInMs: 86_400_000 }));

async function readStatus(cluster: TestCluster): Promise<{ stateBytes: number; lastIndex: number }> {
  const [status] = await cluster.client.cluster.status();
  assert.ok(status !== undefined && "lastIndex" in status);
  return status;
}

/** Checks that 100 lines of a flood take less than `maxKiB`, and that the next 20 lines add nothing. */
async function checkBounded(cluster: TestCluster, maxKiB: number, say: () => Promise<string>): Promise<void> {
  const sizes: number[] = [];
  assert.is(await say(), "done"); // The first call also stores the placement of the actors.
  for (let i = 0; i <= 6; i++) {
    await cluster.advanceTime(10_000); // For the rate limit of the chat.
    sizes.push((await readStatus(cluster)).stateBytes / KiB);
    if (i < 6) assert.equal(await repeat(20, say), { done: 20 });
  }
  const [first = 0, full = 0, last = 0] = [sizes[0], sizes[5], sizes[6]];
  assert.ok(full - first < maxKiB && last - full < 10, `the cluster has stored ${sizes.map(Math.round)} KiB`);
}

/** Makes calls without waiting between them, and counts each outcome. */
async function repeat(length: number, call: (i: number) => Promise<string>): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const outcome of await Promise.all(Array.from({ length }, (_, i) => call(i))))
    counts[outcome] = (counts[outcome] ?? 0) + 1;
  return counts;
}

for (const [file, room] of ROOMS) {
  test.virtual.slow(
    `the room in ${file} rejects wrong lines, and stays small if a user with a long name floods it`,
    async () => {
      await using cluster = await startCluster([room]);
      const eve = await connectAs(cluster, WIDE.repeat(200), "room/lobby");
      for (const args of [[], [7], [["hi"]], ["x".repeat(501)]])
        assert.is(await eve("room/lobby", "say", ...args), "INVALID_ARGUMENT");
      await checkBounded(cluster, 250, () => eve("room/lobby", "say", WIDE.repeat(500), "surplus"));
      const ann = await connectAs(cluster, "ann", "room/lobby");
      assert.is(await ann("room/lobby", "say", "hello"), "done");
    },
  );
}

test("the guide to stacks gives tokens only to known users, and only for its two rooms", async () => {
  await using cluster = await startCluster([ROOMS.get(STACKS) as AnyActor]);
  const request = (query: string) => serveToken(cluster.client, new Request(`http://localhost/api/token${query}`));
  for (const query of ["", "?user=", "?user=eve"]) assert.is(request(query).status, 401, query);
  const ann = await connectWith(cluster, await request("?user=ann").text());
  const outcomes = ["lobby", "kitchen", "cellar", "lobby2"].map((id) => ann(`room/${id}`, "say", "hello"));
  assert.equal(await Promise.all(outcomes), ["done", "done", "FORBIDDEN", "FORBIDDEN"]);
});

/** Returns the update of a new author, who has the document `base`. */
function createUpdate(change: (text: Y.Text, doc: Y.Doc) => void, base?: Uint8Array): Uint8Array {
  const doc = new Y.Doc();
  if (base !== undefined) Y.applyUpdate(doc, base);
  const vector = Y.encodeStateVector(doc);
  change(doc.getText(), doc);
  return Y.encodeStateAsUpdate(doc, vector);
}

/** Returns an update with these parts of author 7, which Yjs itself would not write. */
function forgeUpdate(parts: readonly { readonly content: Y.Item["content"]; readonly before?: number }[]): Uint8Array {
  const doc = new Y.Doc();
  let clock = 0;
  const items = parts.map(({ content, before }) => {
    const right = before === undefined ? null : Y.createID(7, before);
    const item = new Y.Item(Y.createID(7, clock), null, null, null, right, doc.getText(), null, content);
    clock += item.length;
    return item;
  });
  doc.store.clients.set(7, items);
  return Y.encodeStateAsUpdate(doc);
}

/** Starts the document with a text, and checks that a new page loads that text, and can edit it, after the attack. */
async function attackDocument(attack: (edit: (update: unknown) => Promise<string>) => Promise<void>): Promise<void> {
  await using cluster = await startCluster([document]);
  const connect = async (name: string) => {
    const call = await connectAs(cluster, name, "document/notes");
    return (update: unknown) => call("document/notes", "edit", update);
  };
  const [ann, eve] = [await connect("ann"), await connect("eve")];
  const hello = createUpdate((text) => text.insert(0, "hello"));
  assert.is(await ann(hello), "done");
  await attack(eve);
  assert.is(await ann(createUpdate((text) => text.insert(5, "!"), hello)), "done");
  const doc = new Y.Doc();
  Y.applyUpdate(doc, (await cluster.client.actor("document", "notes")["read"]?.()) as Uint8Array);
  assert.is(doc.getText().toString(), "hello!");
}

test("document: an update is rejected if it is malformed, incomplete, too large, or more than plain text", () =>
  attackDocument(async (edit) => {
    const unsent = createUpdate((text) => text.insert(0, "unsent"));
    const invalid = [
      unsent.slice(0, -3),
      createUpdate((text) => text.insert(6, "!"), unsent),
      createUpdate((text) => text.delete(0, 1), unsent),
      createUpdate((text) => text.insert(0, "\r")),
      createUpdate((text) => text.insertEmbed(0, {})),
      createUpdate((_, doc) => doc.getText("other").insert(0, "hidden")),
      forgeUpdate([{ content: new Y.ContentDeleted(2 ** 52) }]),
      forgeUpdate(["a", "", "b"].map((part) => ({ content: new Y.ContentString(part) }))),
    ];
    for (const [i, update] of invalid.entries()) assert.is(await edit(update), "INVALID_UPDATE", `update ${i}`);
    assert.is(await edit("text"), "INVALID_ARGUMENT");
    assert.is(await edit(createUpdate((text) => text.insert(0, "x".repeat(500_000)))), "TOO_LARGE");
  }));

test.virtual.slow("document: an update is rejected if it would take each page minutes to load it", () =>
  attackDocument(async (edit) => {
    const length = 30_000;
    const inserts = Array.from({ length }, (_, before) => ({ content: new Y.ContentString("a"), before }));
    const update = forgeUpdate([{ content: new Y.ContentString("a".repeat(length)) }, ...inserts]);
    assert.is(await edit(update), "INVALID_UPDATE");
  }),
);

test("game: a user takes one place, steers only at a valid speed, and can't advance the race", async () => {
  await using cluster = await startCluster([race]);
  const eve = await connectAs(cluster, "eve", "race/today");
  assert.is(await eve("race/today", "steer", 2), "NOT_ENTERED");
  assert.equal(await repeat(3, (i) => eve("race/today", "enter", `name ${i}`)), { done: 3 });
  for (const speed of [Number.NaN, Infinity, -1, 100, "2"])
    assert.is(await eve("race/today", "steer", speed), "INVALID_ARGUMENT");
  assert.is(await eve("race/today", "tick"), "FORBIDDEN");
  const ann = await connectAs(cluster, "ann", "race/today");
  assert.is(await ann("race/today", "enter"), "done");
});

test("device: only known settings with valid values are stored", async () => {
  await using cluster = await startCluster([device]);
  const eve = await connectAs(cluster, "eve", "device/lamp");
  for (const method of ["set", "report"]) {
    for (const settings of [{ brightness: Number.NaN }, { brightness: 101 }, { other: 1 }, "on"])
      assert.is(await eve("device/lamp", method, settings), "INVALID_ARGUMENT");
  }
  assert.is(await eve("device/lamp", "silent"), "FORBIDDEN");
});

let chatCount = 0;

/** Starts the chat in another year each time, because its module keeps the counts of calls between tests. */
async function startChat(): Promise<{ cluster: TestCluster; ann: Call; eve: Call }> {
  const startAt = Date.UTC(2030 + chatCount++, 0);
  const cluster = await testCluster({ nodes: 1, actors: CHAT, secret: createSecret(), startAt });
  const enter = (name: string) => connectAs(cluster, name, `user/${name}`, "room/");
  const [ann, eve] = [await enter("ann"), await enter("eve")];
  await ann("user/ann", "activate");
  return { cluster, ann, eve };
}

for (const [actor, method, ...args] of [
  ["room/lobby", "say", { id: "1", text: "hi" }],
  ["room/eve:plans", "invite", "ann"],
  ["user/eve", "create", "plans"],
] as const) {
  test(`chat: a flood of ${method} is rejected for 10 seconds, while another user is served`, async () => {
    const { cluster, ann, eve } = await startChat();
    await using _ = cluster;
    assert.equal(await repeat(30, () => eve(actor, method, ...args)), { done: 20, TOO_FAST: 10 });
    assert.is(await eve("room/eve:other", "say", { id: "1", text: "hi" }), "TOO_FAST");
    assert.is(await ann("room/lobby", "say", { id: "2", text: "hello" }), "done");
    await cluster.advanceTime(10_000);
    assert.is(await eve(actor, method, ...args), "done");
  });
}

test("chat: a user creates at most 10 rooms, and can't displace the invitations of other users", async () => {
  const { cluster, ann, eve } = await startChat();
  await using _ = cluster;
  const bob = await connectAs(cluster, "bob", "room/bob:plans");
  await bob("room/bob:plans", "invite", "ann");
  assert.equal(await repeat(12, (i) => eve("user/eve", "create", `${i}`)), { done: 10, TOO_MANY_ROOMS: 2 });
  await cluster.advanceTime(10_000);
  const invitations = await repeat(10, (i) => eve(`room/eve:${i}`, "invite", "ann"));
  assert.equal(invitations, { done: 5, TOO_MANY_INVITATIONS: 5 });
  assert.is(await ann("user/ann", "accept", "x".repeat(100)), "INVALID_ARGUMENT");
  assert.is(await ann("user/ann", "accept", "bob:plans"), "done");
});

test.virtual.slow("chat: a room stays small if a user floods it with the longest lines", async () => {
  const { cluster, eve } = await startChat();
  await using _ = cluster;
  const line = { id: WIDE.repeat(40), text: WIDE.repeat(1_000), surplus: "x".repeat(1_000) };
  await checkBounded(cluster, 400, () => eve("room/lobby", "say", line));
});

test("chat: a user can log in 100 times a day, because each login stores a key", async () => {
  await using cluster = await startCluster([]);
  const attempt = async (name: string) => ((await logIn(cluster.client, name)) === null ? "rejected" : "done");
  assert.equal(await repeat(110, () => attempt("eve")), { done: 100, rejected: 10 });
  assert.is(await attempt("ann"), "done");
});

test("a user whom the guide's function kicks loses that room, and keeps the other rooms", async () => {
  type Functions = { createToken(...args: unknown[]): string; kick(...args: unknown[]): Promise<void> };
  const { createToken, kick } = await load<Functions>(
    ROOM_GUIDE,
    "{ createToken, kick }",
    /^type Account[\s\S]*?(?=^```)/m,
  );
  await using cluster = await startCluster([ROOMS.get(ROOM_GUIDE) as AnyActor]);
  const account = { name: "eve", rooms: new Set(["a", "b"]), kicks: 0 };
  const browser = await cluster.connectBrowser({ accessToken: () => createToken(cluster.client, account) });
  const ended = Promise.withResolvers<string>();
  await browser.actor("room", "a").subscribe(() => {}, { onError: ({ code }) => ended.resolve(code) });
  await kick(cluster.client, account, "a");
  assert.equal([await ended.promise, await outcomeOf(browser.actor("room", "b")["say"]("hi"))], ["FORBIDDEN", "done"]);
});

test.run();
