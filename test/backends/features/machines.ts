/** Code of the program that the cluster runs: actors and state machines. */

import * as assert from "uvu/assert";
import { defineActor, defineChanges, defineMachine, Rejection, type StateMachine } from "../../../src/index.ts";
import { nextOf } from "../../features/clients.ts";
import { Events, eventually } from "../../support/network.ts";
import { callDuringFailover, type Feature, notSupported } from "../feature.ts";

const room = defineActor({
  name: "room",
  state: () => ({ lines: [] as string[] }),
  methods: {
    say({ state, broadcast }, line: string) {
      broadcast(line);
      return state.lines.push(line);
    },
    sayAt: ({ schedule }, atMs: number, line: string) => void schedule(atMs, "say", line),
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

export const seats = defineMachine({
  name: "seats",
  version: 1,
  state: () => new Set<string>(),
  changes: defineChanges<string>(),
  timerCommands: ["free"],
  commands: {
    next: (reserved) => reserved.add(`${reserved.size}`).size,
    reserve(reserved, { seat, forMs }: { seat: string; forMs?: number }, context) {
      if (reserved.has(seat)) throw new Rejection("RESERVED");
      reserved.add(seat);
      context.emit(`${seat} is reserved`);
      if (forMs === undefined) context.attach(seat, "free", seat);
      else context.setTimer(seat, forMs, "free", seat);
    },
    free(reserved, seat: string, context) {
      reserved.delete(seat);
      context.emit(`${seat} is free`);
    },
  },
  queries: { count: (reserved) => reserved.size },
});

export const machines: Feature = {
  title: "[`defineMachine`](write-a-state-machine.md), with timers",
  ifMissing: notSupported((client) => client.machine(seats)),
  addTests(test) {
    const options = { setup: { machines: [seats] } };

    test(
      "each command is applied once, also after a change of leader",
      async ([a], store) => {
        const { results } = await callDuringFailover(store, (client) => client.machine(seats).next());
        assert.equal(results.toSorted(ascending), ONE_TO_30);
        assert.is(await a.machine(seats).count(), 30);
      },
      options,
    );

    test(
      "timers, leases and subscribers of changes outlast a change of leader",
      async ([a, b], { killLeader }) => {
        const changes = b.machine(seats).changes({ fromRevision: 1 });
        const next = async (): Promise<string> => (await nextOf(changes)).change;
        const lease = await a.lease({ ttlMs: 60_000 });
        await a.machine(seats).reserve({ seat: "1" }, { lease });
        assert.is(await next(), "1 is reserved");
        await a.machine(seats).reserve({ seat: "2", forMs: 500 });
        await killLeader();
        const rejection = await b
          .machine(seats)
          .reserve({ seat: "1", forMs: 1 })
          .catch((error: unknown) => error);
        assert.ok(rejection instanceof Rejection && rejection.code === "RESERVED");
        assert.equal([await next(), await next()], ["2 is reserved", "2 is free"]);
        await lease.release();
        assert.is(await next(), "1 is free");
        await changes.return?.();
      },
      options,
    );
  },
};

/** Keeps all bytes of its commands. */
class Tape implements StateMachine {
  #bytes: number[] = [];
  apply = (command: Uint8Array): Uint8Array => Uint8Array.of(this.#bytes.push(...command));
  query = (): Uint8Array => Uint8Array.from(this.#bytes);
  snapshot = (): Uint8Array[] => [this.query()];
  restore = async (pieces: AsyncIterable<Uint8Array>): Promise<void> => {
    this.#bytes = [];
    for await (const piece of pieces) this.#bytes.push(...piece);
  };
}

export const stateMachine: Feature = {
  title: "[a `StateMachine` of your own](write-a-state-machine.md): `command`, `query`",
  ifMissing: notSupported(
    (client) => client.command(Uint8Array.of(1)),
    (client) => client.query(Uint8Array.of()),
  ),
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
