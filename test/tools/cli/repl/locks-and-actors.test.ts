/** The commands of the REPL that show locks and actors. */

// @heavy

import * as assert from "uvu/assert";
import { encodeValue } from "../../../../src/base/codec/value-codec.ts";
import { actors } from "../../../../src/features/actors/machine/machine.ts";
import { decodeSlots, slotOf } from "../../../../src/features/actors/machine/state.ts";
import { defineActor, Rejection } from "../../../../src/index.ts";
import { codeOf } from "../../../support/network.ts";
import { outcomeOf, secretFor } from "../../../support/secrets.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPED, ESCAPES, withRepl } from "./with-repl.ts";

const test = virtualSuite("repl: locks and actors");
const LOCK_COLUMNS = "name | kind | held by | since | fencing token | waiting";

test("locks shows which process holds each lock since when, and holders also shows those that wait", () =>
  withRepl(async ({ client, run }, connect) => {
    assert.equal(await run("locks"), ["No locks are held."]);
    const ann = await connect({ secret: secretFor({ right: "write", subject: "ann" }) });
    const lock = await client.lock("invoices");
    await client.elect("reporter", { value: { port: 80 } });
    for (let i = 0; i < 2; i++) await client.semaphore("uploads", { permits: 3 });
    await sleep(3_000);
    const waiting = ann.client.lock("invoices");
    await sleep(2_000);
    assert.equal(await run("locks"), [
      LOCK_COLUMNS,
      "invoices | lock | PROCESS | 5 s ago | 1 | 1",
      "reporter | election | PROCESS, value { port: 80 } | 5 s ago | 2 | 0",
      "uploads | semaphore, 2 of 3 | PROCESS and 1 more | 5 s ago | 3 | 0",
    ]);
    const holders = async (line: string) => (await run(line)).slice(1).map((text) => text.replace(/\S+Z /, ""));
    assert.equal(await holders("holders invoices"), [
      "holds | PROCESS | (5 s ago) | 1",
      "waits | PROCESS, secret of ann | (2 s ago) | –",
    ]);
    assert.is((await holders("holders uploads --limit 1"))[1], "In all, 2 hold it and 0 wait.");
    await lock.release();
    await waiting;
    assert.equal(await holders("holders invoices"), ["holds | PROCESS, secret of ann | (now) | 5"]);
    assert.equal(await run("holders invoice"), ['No process holds "invoice".']);
  }));

test("a secret that may only read sees the processes of holders", () =>
  withRepl(async ({ client }, connect) => {
    await client.lock("a");
    const { run } = await connect({ secret: secretFor({ right: "read" }) });
    assert.equal(await run("locks"), [LOCK_COLUMNS, "a | lock | PROCESS | now | 1 | 0"]);
  }));

test("a page ends with the command for the next one, whatever characters the names have", () =>
  withRepl(async ({ client, run }) => {
    for (const name of ["--a 'b", '--c\\"', `--d${ESCAPES}`]) await client.lock(name);
    const names: string[] = [];
    for (let line: string | undefined = "locks --limit 1 -- --"; line !== undefined;) {
      const [, first = "", next]: (string | undefined)[] = await run(line);
      names.push(first.split(" | ")[0] ?? "");
      line = next?.replace("The next ones: ", "");
    }
    assert.equal(names, ["--a 'b", '--c\\"', `--d${ESCAPED}`]);
    assert.equal(await run("locks --limit 0"), ["INVALID_ARGUMENT --limit has to be from 1 to 1000."]);
  }));

const room = defineActor({
  name: "room",
  state: () => ({ count: 0 }),
  methods: {
    addLater: ({ schedule }): string => schedule({ delayMs: 0 }, "add", "a", 1),
    add: ({ state }, ..._: unknown[]) => ++state.count,
    fill({ rows }, keys: readonly string[], size: number) {
      for (const key of keys) rows.set(key, { text: key.padEnd(size) });
    },
    wait: () => sleep(5_000),
    fail: (_, text: string) => Promise.reject(new Rejection("BAD", undefined, text)),
  },
});

test("actors shows the types, the processes, and the actors that are stuck or have failed among many busier ones", () =>
  withRepl(async ({ client, run, json }, connect) => {
    await connect({ actors: [room], zone: "eu" });
    const add = (id: string) => client.actor(room, id).add();
    await Promise.all(Array.from({ length: 202 }, (_, i) => add(`r${i % 101}`)));
    await outcomeOf(client.actor(room, "bad").fail(ESCAPES));
    const stuck = outcomeOf(client.actor(room, "stuck").wait());
    await sleep(100);
    assert.equal(await run("actors --limit 2"), [
      "Types",
      "type | saved actors | processes",
      "room | 101 | 1",
      "",
      "Processes",
      "process | zone | types | in memory",
      "PROCESS | eu | room (version 1) | 103",
      "",
      "Busiest actors in memory",
      "actor | process | runs | waiting | calls | last error",
      "room/stuck | PROCESS | wait | 0 | 1 | –",
      `room/bad | PROCESS | – | 0 | 1 | fail: ${ESCAPED}`,
    ]);
    assert.equal((await run("actors room/r10")).slice(-4), ["Saved actors", "actor", "room/r10", "room/r100"]);
    const { ids, more } = (await json("actors room")) as { ids: string[]; more: boolean };
    assert.equal([ids.length, more], [50, true]);
    assert.equal(await run("actors rom"), ['INVALID_ARGUMENT There is no type "rom". "actors" lists them.']);
    assert.equal(await run("abort-actor room/stuck"), ["aborted 1 method of room/stuck"]);
    assert.is(await stuck, "ABORTED");
  }));

test("actor shows the saved state and the scheduled calls, also while no process runs the actor", () =>
  withRepl(async ({ client, run, json, complete }, connect) => {
    const executor = await connect({ actors: [room] });
    await client.actor(room, "a").add();
    assert.equal(await run("actor room/a"), ["version | 1", "state | { count: 1 }", "rows | 0"]);
    await client.actor(room, "a").addLater();
    await executor.client.close();
    assert.match(
      (await run("actor room/a")).slice(-3).join("\n"),
      /^Scheduled calls\nid . method . due .*\n\S+ . add /,
    );
    assert.equal(((await json("actor room/a")) as { state: unknown }).state, { count: 1 });
    assert.equal(await complete("actor room/"), ["room/a "]);
    assert.match((await run("actor room/b")).join(), /^INVALID_ARGUMENT "room\/b" has no saved state/);
  }));

test("actor shows a state of which a method has deleted a field", () =>
  withRepl(async ({ client, run }, connect) => {
    const shop = defineActor({
      name: "shop",
      state: (): { coupon?: string } => ({ coupon: "welcome" }),
      methods: { spend: ({ state }) => delete state.coupon },
    });
    await connect({ actors: [shop] });
    await client.actor(shop, "a").spend();
    assert.equal(await run("actor shop/a"), ["version | 1", "state | {}", "rows | 0"]);
  }));

test("actor shows the first rows, and rows lists those with a prefix, page by page", () =>
  withRepl(async ({ client, run, json }, connect) => {
    await connect({ actors: [room] });
    const lines = Array.from({ length: 10 }, (_, i) => `line/${i}`);
    await client.actor(room, "a").fill(["", `a${ESCAPES}`, ...lines, "z"], 0);
    const shown = await run("actor room/a");
    assert.equal(shown.slice(3, 7), ["rows | 13", "", "Rows", "key | value"]);
    assert.ok(shown[8]?.startsWith(`a${ESCAPED} |`));
    assert.is(shown.at(-1), "The next ones: rows room/a --after line/7");
    assert.equal(await run("rows room/a line/ --after line/7 --limit 1"), [
      "key | value",
      "line/8 | { text: 'line/8' }",
      "The next ones: rows room/a line/ --limit 1 --after line/8",
    ]);
    assert.equal(await json("rows room/a line/9"), {
      rows: [{ key: "line/9", value: { text: "line/9" } }],
      more: false,
    });
    assert.equal(await run("rows room/a x"), ["No rows."]);
    // These rows take several queries.
    for (const key of ["1", "2", "3", "4"]) await client.actor(room, "b").fill([key], 200_000);
    assert.is((await run("rows room/b")).length, 5);
    assert.match((await run("rows room/c")).join(), /^INVALID_ARGUMENT "room\/c" has no saved state/);
  }));

test("actors shows the calls that are set aside, which can be retried and removed", () =>
  withRepl(async ({ client, run, complete }, connect) => {
    const executor = await connect({ actors: [room] });
    const [first, second] = await Promise.all(["a", "b"].map((id) => client.actor(room, id).addLater()));
    await executor.client.close();
    await sleep(2_000);
    // Executors take the calls, and end without a word.
    for (let i = 0; (await complete("retry-call ")).length < 2; i++) {
      await using lease = await client.lease();
      const types = [{ name: "room", version: 1, prefer: null }];
      await client.machine(actors).join({ executor: `${i}`, types, zone: null }, { lease });
      await client.machine(actors).takeCalls({ executor: `${i}`, maxActors: 256 });
    }
    const [, columns, call = ""] = await run("actors room/a");
    assert.is(columns, "id | actor | call | crashes | since");
    assert.match(call, new RegExp(`^${first} . room/a . add\\('a', 1\\) . \\d . now$`));
    assert.equal(await run(`retry-call -- ${first}`), [`retried call ${first}`]);
    assert.equal(await run(`remove-call -- ${second}`), [`removed call ${second}`]);
    assert.match((await run(`retry-call -- ${second}`))[0] ?? "", /^INVALID_ARGUMENT No call/);
    await connect({ actors: [room] });
    await sleep(2_000);
    assert.equal(await Promise.all(["a", "b"].map((id) => client.actor(room, id).add())), [2, 1]);
  }));

test("actors shows the calls that keep failing, which can be removed", () =>
  withRepl(async ({ client, run, complete }) => {
    const machine = client.machine(actors);
    await using lease = await client.lease();
    await machine.join({ executor: "a", types: [{ name: "till", version: 1, prefer: null }], zone: null }, { lease });
    const { token = 0 } = decodeSlots(await machine.placement({ name: "till/" }))[slotOf("a")] ?? {};
    const id = "t";
    const timers = [{ id, atMs: 3_600_000, method: "charge", args: encodeValue([5]), failures: 10 }];
    const actor = { version: 1, state: encodeValue({}), timers };
    await machine.save({ name: "till/a", token, revision: 0, saveId: 1, actor, timeMs: 0, results: [] });
    const [, ...table] = (await run("actors")).slice(0, 3);
    assert.equal(table, ["id | actor | call | failures", `${id} | till/a | charge(5) | 10`]);
    assert.equal(await run(`remove-call -- ${id}`), [`removed call ${id}`]);
    assert.equal(await complete("remove-call "), []);
  }));

test("the Tab key completes commands, options and names, but no name with control characters", () =>
  withRepl(async ({ client, complete }, connect) => {
    for (const name of ["a b", "a c", "b", `a${ESCAPES}`]) await client.lock(name);
    await (await connect({ actors: [room] })).client.actor(room, "a").add();
    assert.equal(await complete("hol"), ["holders "]);
    assert.equal(await complete("holders --l"), ["--limit "]);
    assert.equal(await complete("holders --limit "), []);
    assert.equal(await complete("holders --limit 3 a"), ["a\\ b ", "a\\ c "]);
    assert.equal(await complete("holders a\\ "), ["a\\ b ", "a\\ c "]);
    assert.equal(await complete("holders b "), []);
    assert.equal(await complete("actors "), ["room "]);
    const expired = await connect({ secret: secretFor({ right: "read", expiresAt: 1 }) });
    assert.equal(await expired.complete("holders "), []);
  }));

test("revoke-secret takes the secret itself, and says that it can't check an id", () =>
  withRepl(async ({ run }, connect) => {
    const secret = secretFor({ right: "write" });
    const ann = await connect({ secret });
    assert.match((await run("revoke-secret unknown")).join(), "can't tell whether a secret has this id");
    await ann.client.put("a", "1");
    assert.match((await run(`revoke-secret ${secret}`)).join(), /^revoked the id "[^"]+"$/);
    await sleep(1_000);
    assert.is(await codeOf(ann.client.get("a")), "SECRET_EXPIRED");
  }));

test.run();
