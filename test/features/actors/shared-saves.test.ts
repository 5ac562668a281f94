/** The calls of different users to one actor, which its executor saves together. */

// @heavy

import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { withObservedExecutor } from "./observed-executor.ts";

const test = virtualSuite("actors: shared saves");

const SAVE_MS = 100;
let runs = 0;
const room = defineOpenActor({
  name: "room",
  state: () => ({ lines: [] as string[], count: 0 }),
  methods: {
    say({ state, caller }, number: number) {
      runs++;
      return state.lines.push(`${caller} ${number}`) - 1;
    },
    add: ({ state }) => ++state.count,
    read: ({ state }) => state,
  },
});

test("the calls of different users and of the program that end during a save share the next save", () =>
  withObservedExecutor(room, async (executor) => {
    const users = await Promise.all(["ann", "bob", "cat", "dan"].map(executor.connectUser));
    const rooms = [...users, executor.program].map((client) => client.actor<typeof room>("room", "1"));
    for (const one of rooms) await one.read();
    executor.beforeSave = () => sleep(SAVE_MS);
    assert.equal((await Promise.all(rooms.map((one) => one.add()))).sort(), [1, 2, 3, 4, 5]);
    assert.equal(
      executor.saves.map(({ results }) => results.length),
      [1, 4],
    );
  }));

test("if a user is revoked during a shared save, each call of the others takes effect once, and in order", () =>
  withObservedExecutor(room, async (executor) => {
    const roomOf = async (subject: string) => (await executor.connectUser(subject)).actor<typeof room>("room", "1");
    const own = executor.program.actor(room, "1");
    const [eve, others] = [await roomOf("eve"), { ann: await roomOf("ann"), bob: await roomOf("bob"), null: own }];
    for (const one of [eve, ...Object.values(others)]) await one.read();
    executor.beforeSave = ({ secretIds }) =>
      secretIds?.includes("eve") ? executor.program.cluster.revokeSecret("eve") : sleep(SAVE_MS);
    const first = own.add();
    await sleep(SAVE_MS / 4);
    const numbers = [1, 2, 3];
    void outcomeOf(eve.say(1));
    const positions = await Promise.all(
      Object.values(others).map((one) => Promise.all(numbers.map((number) => one.say(number)))),
    );
    assert.equal(executor.saves[1]?.secretIds?.toSorted(), ["ann", "bob", "eve"]);
    const { lines, count } = await own.read();
    assert.equal([await first, count, lines.length], [1, 1, 9]);
    for (const [i, caller] of Object.keys(others).entries()) {
      const expected = numbers.map((number) => `${caller} ${number}`);
      assert.equal(
        lines.filter((line) => line.startsWith(caller)),
        expected,
      );
      assert.equal(
        positions[i]?.map((position) => lines[position]),
        expected,
      );
    }
  }));

test("a user who forges calls whose saves are rejected is slowed down, so that few methods of others run again", () =>
  withObservedExecutor(room, async (executor) => {
    const ann = (await executor.connectUser("ann")).actor<typeof room>("room", "1");
    executor.beforeSave = () => sleep(20);
    runs = 0;
    let isAttacking = true;
    const attack = async (): Promise<void> => {
      for (let conversation = 0; isAttacking && conversation < 1_000; conversation++) {
        for (const number of [2, 1]) void executor.call("eve", "add", { conversation: `${conversation}`, number });
        await sleep(10);
      }
    };
    const attacking = attack();
    for (let i = 0; i < 100; i++) assert.is(await ann.say(i), i);
    isAttacking = false;
    await attacking;
    assert.ok(runs <= 105, `${runs} runs of 100 calls`);
  }));

test.virtual.slow("thousands of users with the longest subjects on one actor do not make a save too large", () =>
  withObservedExecutor(room, async (executor) => {
    executor.beforeSave = () => sleep(SAVE_MS);
    const subjects = Array.from({ length: 2_000 }, (_, i) => `${i}`.padEnd(200, "€"));
    const responses = await Promise.all(
      subjects.map((subject) => executor.call(subject, "add", { conversation: "€".repeat(64) })),
    );
    assert.equal([...new Set(responses.map(({ type }) => type))], ["done"]);
    assert.is((await executor.program.actor(room, "1").read()).count, subjects.length);
    const largestBytes = Math.max(...executor.saves.map((save) => encodeValue(save).byteLength));
    assert.ok(
      largestBytes < 512 * 1024 && executor.saves.length < 50,
      `${executor.saves.length} saves, up to ${largestBytes} bytes`,
    );
  }),
);

test.run();
