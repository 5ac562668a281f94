/** Code of the program that the cluster runs: actors and a `StateMachine`. */

import * as assert from "uvu/assert";
import { codeOf, Events, eventually } from "../../support/network.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { Tape } from "../../support/tape.ts";
import { callDuringFailover, type Feature, notSupported } from "../feature.ts";

export const room = defineOpenActor({
  name: "room",
  state: () => ({ lines: [] as string[] }),
  methods: {
    say({ state, broadcast }, line: string) {
      broadcast(line);
      return state.lines.push(line);
    },
    sayAt: ({ schedule }, atMs: number, line: string) => void schedule({ at: atMs }, "say", line),
    read: ({ state }) => state.lines,
    fail({ state, broadcast }, line: string) {
      state.lines.push(line);
      broadcast(line);
      throw new Error("no");
    },
  },
});

const ONE_TO_30 = Array.from({ length: 30 }, (_, i) => i + 1);
const ascending = (a: number, b: number): number => a - b;

export const actors: Feature = {
  title: "[`defineActor`](write-an-actor.md), with scheduled calls",
  ifMissing: notSupported(
    (client) => client.actor(room, "lobby"),
    (client) => client.actors,
  ),
  addTests(test) {
    const options = { setup: { actors: [room] } };

    test(
      "calls from all processes run one after the other and once, also after a change of leader",
      async ([a], store) => {
        // Several actors, so that they are in different processes.
        const ids = ["a", "b", "c", "d"];
        const { results } = await callDuringFailover(store, (client) =>
          Promise.all(ids.map((id) => client.actor(room, id).say("hello"))),
        );
        for (const i of ids.keys())
          assert.equal(results.map((lengths) => lengths[i] ?? 0).toSorted(ascending), ONE_TO_30);
        assert.equal((await Array.fromAsync(a.actors.list(room))).toSorted(), ids.toSorted());
      },
      options,
    );

    test(
      "a method that throws changes nothing, and its caller gets the message",
      async ([a, b]) => {
        const heard = new Events<string>();
        await b.actor(room, "lobby").subscribe<string>((line) => heard.add(line));
        const lobby = a.actor(room, "lobby");
        await lobby.say("one");
        const { code, message } = await lobby.fail("two").catch((error) => error);
        assert.equal([code, message], ["ACTOR_FAILED", "room/lobby.fail: no"]);
        await lobby.say("three");
        assert.equal(await lobby.read(), ["one", "three"]);
        assert.equal(await heard.first(2), ["one", "three"]);
      },
      options,
    );

    test(
      "a scheduled call runs once, also after a change of leader",
      async ([a, b], { killLeader }) => {
        const nowMs = Date.now();
        await a.actor(room, "lobby").sayAt(nowMs + 500, "first");
        await a.actor(room, "lobby").sayAt(Date.now() + 700, "last");
        await killLeader();
        const lobby = b.actor(room, "lobby");
        await eventually("the last call", async () => (await lobby.read()).length >= 2);
        assert.equal((await lobby.read()).toSorted(), ["first", "last"]);
      },
      options,
    );
  },
};

export const stateMachine: Feature = {
  title: "[a `StateMachine` of your own](replicate-a-state-machine.md): `command`, `query`",
  async ifMissing([client]) {
    for (const method of ["command", "query"] as const) {
      const call = async (): Promise<unknown> => client[method](Uint8Array.of(1), { timeoutMs: 2_000 });
      assert.match(await codeOf(call()), /^(NOT_SUPPORTED|MACHINE_INACTIVE)$/);
    }
  },
  addTests(test) {
    test(
      "the next leader has the state of all commands",
      async ([a, b], { killLeader }) => {
        assert.equal([...(await a.command(Uint8Array.of(7, 8)))], [2]);
        await killLeader();
        assert.equal([...(await b.command(Uint8Array.of(9)))], [3]);
        assert.equal([...(await a.query(Uint8Array.of()))], [7, 8, 9]);
      },
      { setup: { machine: () => new Tape() } },
    );
  },
};
