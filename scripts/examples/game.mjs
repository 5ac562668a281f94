/**
 * A race that starts when all players have entered, and advances on a timer: node scripts/examples/game.mjs
 *
 * The actor saves its state after every step. If its process is killed, the race continues in another process.
 */

import { setTimeout } from "node:timers/promises";
import { defineActor } from "../../src/client.ts"; // In your program: "conclave/client".
import { testCluster } from "../../src/tools/testing/index.ts"; // In production: `join` or `connect`.

const [PLAYERS, GOAL, TICK_MS] = [2, 20, 100];

const race = defineActor({
  name: "race",
  state: () => ({ players: new Map(), ticks: 0, winner: null }),
  methods: {
    enter({ state, schedule, broadcast }, player) {
      if (state.players.size >= PLAYERS) throw new Error("the race is full");
      state.players.set(player, { at: 0, speed: 1 });
      broadcast(`${player} has entered`);
      if (state.players.size === PLAYERS) schedule({ delayMs: TICK_MS }, "tick");
    },
    steer({ state }, player, speed) {
      state.players.get(player).speed = speed;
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

const cluster = await testCluster({ actors: [race] });
const today = cluster.client.actor(race, "today");
await today.subscribe((text) => console.log(text));
await today.enter("ann");
await today.enter("bob");
await today.steer("bob", 2);
await setTimeout(3 * TICK_MS);
cluster.kill("n1"); // Actors that ran on n1 continue in the other processes.
while ((await today.winner()) === null) await setTimeout(TICK_MS);
await cluster.close();
