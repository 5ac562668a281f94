/**
 * A race that starts when all players have entered, and advances on a timer: node scripts/examples/game.mjs
 *
 * The actor saves its state after every step. If its process is killed, the race continues in another process.
 */

import { setTimeout } from "node:timers/promises";
import * as v from "valibot";
import { createSecret, defineActor, Rejection } from "../../src/index.ts"; // In your program: "conclave".
import { testCluster } from "../../src/tools/testing/index.ts"; // In production: `join` or `connect`.

const [PLAYERS, GOAL, TICK_MS] = [2, 20, 100];

const race = defineActor({
  name: "race",
  state: () => ({ players: new Map(), ticks: 0, winner: null }),
  args: { enter: v.tuple([]), steer: v.tuple([v.picklist([1, 2, 3])]), winner: v.tuple([]) },
  private: ["tick"],
  methods: {
    enter({ state, caller, schedule, broadcast }) {
      if (state.players.has(caller)) return;
      if (state.players.size >= PLAYERS) throw new Rejection("RACE_IS_FULL");
      state.players.set(caller, { at: 0, speed: 1 });
      broadcast(`${caller} has entered`);
      if (state.players.size === PLAYERS) schedule({ delayMs: TICK_MS }, "tick");
    },
    steer({ state, caller }, speed) {
      if (!state.players.has(caller)) throw new Rejection("NOT_ENTERED");
      state.players.get(caller).speed = speed;
    },
    tick({ state, schedule, broadcast }) {
      state.ticks++;
      for (const [name, player] of state.players) {
        player.at += player.speed;
        if (player.at >= GOAL) state.winner ??= name;
      }
      broadcast([...state.players].map(([name, { at }]) => `${name}${" ".repeat(at)}🏁`).join("\n"));
      if (state.winner === null) schedule({ delayMs: TICK_MS }, "tick");
      else broadcast(`${state.winner} wins after ${state.ticks} ticks`);
    },
    winner: ({ state }) => state.winner,
  },
});

const cluster = await testCluster({ actors: [race], secret: createSecret() });

/** Connects as the page of a player does. The subject of the token is the `caller` of the methods. */
async function connectPlayer(subject) {
  const accessToken = cluster.client.accessToken({ subject, allow: { actors: ["race/today"] }, expiresInMs: 600_000 });
  return (await cluster.connectBrowser({ accessToken })).actor("race", "today");
}

const [ann, bob] = [await connectPlayer("ann"), await connectPlayer("bob")];
const today = cluster.client.actor(race, "today");
await today.subscribe((text) => console.log(text));
await ann.enter();
await bob.enter();
await bob.steer(2);
await setTimeout(3 * TICK_MS);
cluster.kill("n1"); // Actors that ran on n1 continue in the other processes.
while ((await today.winner()) === null) await setTimeout(TICK_MS);
await cluster.close();
