/** The default timeouts fit programs that block their event loop, slow networks and slow disks. All in virtual time. */

import * as assert from "uvu/assert";
import { warnOfFailures } from "../../src/join/warnings.ts";
import { suite } from "../support/suite.ts";
import { type Blocks, type Program, Programs, room } from "./simulated-programs.ts";

// @slow @deno-in-full @bun-in-full @long
// @own-process: each warning is emitted only once.

const test = suite("join: default timeouts");

const SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const SEEDS = Array.from({ length: 4 }, (_, i) => SEED * 100 + i);

interface Conditions {
  /** Default 3. */
  readonly nodes?: number;
  /** In all nodes, and in a client. */
  readonly blocks?: Blocks;
  readonly roundTripMs?: number;
  readonly flushMs?: readonly [min: number, max: number];
  readonly leaderFailure?: "crash" | "power failure";
}

const BACK_TO_BACK: Blocks = { blockMs: 2_000, gapMs: [20, 100] };
const SLOW = { roundTripMs: 200, flushMs: [500, 500] } as const;

const CONDITIONS: Readonly<Record<string, Conditions>> = {
  "blocks of 1 s every 5 s": { blocks: { blockMs: 1_000, gapMs: [4_000, 4_000] } },
  "blocks of 2 s with any gaps": { blocks: { blockMs: 2_000, gapMs: [20, 3_000] } },
  "blocks of 2 s back to back": { blocks: BACK_TO_BACK },
  "blocks of 2 s back to back, in all processes at the same time": {
    blocks: { blockMs: 2_000, gapMs: [50, 50], startMs: 0 },
  },
  "blocks of 2 s back to back in a cluster of one": { nodes: 1, blocks: BACK_TO_BACK },
  "round trips of 200 ms and flushes of 50 to 500 ms": { roundTripMs: 200, flushMs: [50, 500] },
  "a crash of the leader, with a slow network and slow disks": { ...SLOW, leaderFailure: "crash" },
  "a power failure of the leader, with a slow network and slow disks": { ...SLOW, leaderFailure: "power failure" },
};

function leaderOf({ leader }: Programs): Program {
  assert.ok(leader, "there is a leader");
  return leader;
}

for (const [name, { nodes = 3, blocks, roundTripMs = 0, flushMs, leaderFailure }] of Object.entries(CONDITIONS)) {
  const add = blocks === BACK_TO_BACK || leaderFailure === "power failure" ? test : test.slow;
  add(`no process loses what it holds, and there is no needless election, with ${name}`, async () => {
    const programs = await Programs.start(nodes, SEED);
    const leader = leaderOf(programs);
    await programs.wait(programs.connect("client"));
    const holders = programs.all.filter((program) => leaderFailure === undefined || program !== leader);
    const observer = await programs.wait(programs.connect("observer"));
    const losses: Set<string>[] = [];
    for (const holder of holders) losses.push(await programs.holdEverything(holder, observer));
    programs.setRoundTrip(roundTripMs);
    programs.flushMs = flushMs ?? programs.flushMs;
    if (blocks !== undefined) for (const holder of holders) programs.block(holder, blocks);
    await programs.run(3_000);
    if (leaderFailure === "power failure") programs.network.hostDown(leader.process.name);
    if (leaderFailure !== undefined) leader.process.kill(leaderFailure === "crash");
    await programs.run(25_000);
    assert.equal(
      losses.flatMap((lost) => [...lost]),
      [],
    );
    assert.is(programs.elections, leaderFailure === undefined ? 1 : 2);
    if (blocks?.blockMs !== 2_000) for (const { process } of holders) assert.is(process.warnings.size, 0);
  });
}

test("an idle cluster keeps its leader through blocks of 2 s at any moment, with round trips of 200 ms", async () => {
  const programs = await Programs.start(3, SEED);
  const leader = leaderOf(programs);
  const followers = programs.all.filter((program) => program !== leader);
  programs.setRoundTrip(200);
  for (const leaderMs of [0, 340, 590, 2_000]) {
    for (const followersMs of [0, 2_000]) {
      for (let offsetMs = 0; offsetMs < 500; offsetMs += 20) {
        await programs.run(1_000 + offsetMs);
        leader.process.pause(leaderMs);
        await programs.run(leaderMs + 90);
        for (const { process } of followers) process.pause(followersMs);
        await programs.run(followersMs);
      }
    }
  }
  assert.is(programs.elections, 1);
});

test("a cluster starts, and a node joins it, without waiting for the election timeout", async () => {
  for (const nodes of [1, 3]) {
    const programs = await Programs.start(nodes, SEED);
    assert.ok(programs.nowMs < 1_000, `${nodes} nodes have started after ${programs.nowMs} ms`);
    const joinUrls = ["ws://n1:7101"];
    const { node } = await programs.wait(programs.join("new", { url: "ws://new:7101", joinUrls }));
    assert.ok((await programs.until(() => node?.status().role === "follower")) < 1_000);
  }
});

test("a killed leader is replaced within 100 ms, also twice in a row, and if a follower notices it late", async () => {
  for (const seed of SEEDS) {
    const programs = await Programs.start(5, seed);
    const first = leaderOf(programs);
    const other = programs.all.find((program) => program !== first);
    programs.network.slowDown(first.process.name, other?.process.name ?? "", { delayMs: 20 });
    void first.client.put("a", "1").catch(() => {});
    await programs.run(2);
    for (let i = 0; i < 2; i++) {
      leaderOf(programs).process.kill(true);
      const tookMs = await programs.until(() => programs.leader !== undefined);
      assert.ok(tookMs <= 100, `seed ${seed}: ${tookMs} ms`);
    }
  }
});

test("two candidates on a slow network do not split the vote", async () => {
  for (const seed of SEEDS) {
    const programs = await Programs.start(3, seed);
    programs.setRoundTrip(200);
    leaderOf(programs).process.kill(true);
    await programs.until(() => programs.leader !== undefined);
    assert.is(leaderOf(programs).node?.status().term, 2, `seed ${seed}`);
  }
});

/** Returns the time until the others have the leadership, lock, singleton and actors of the leader. */
async function measureTakeover(end: (leader: Program, programs: Programs) => void): Promise<number> {
  const programs = await Programs.start(3, SEED);
  const leader = leaderOf(programs);
  const { name } = leader.process;
  const { client } = await programs.wait(programs.connect("client"));
  const callActors = () => Promise.all(Array.from({ length: 20 }, (_, i) => client.actor(room, `${i}`).enter()));
  await programs.holdEverything(leader, leader);
  await programs.wait(callActors());
  const startMs = programs.nowMs;
  end(leader, programs);
  await programs.wait(Promise.all([client.lock(name), client.runSingleton(`singleton of ${name}`, () => true)]));
  await programs.wait(callActors());
  await programs.until(() => programs.leader !== undefined && programs.leader !== leader);
  return programs.nowMs - startMs;
}

test("others take everything over at once after close, and after 8 to 10 s after a crash", async () => {
  const closedMs = await measureTakeover(({ node }) => void node?.close());
  assert.ok(closedMs < 200, `${closedMs} ms`);
  const crashedMs = await measureTakeover(({ process }) => process.kill(true));
  assert.ok(crashedMs > 7_900 && crashedMs < 10_300, `${crashedMs} ms`);
});

test("a leader that loses its host is replaced after 2.5 to 3 s, and others take the rest over after 8 to 10 s", async () => {
  const losePower = ({ process }: Program, { network }: Programs): void => {
    network.hostDown(process.name);
    process.kill(false);
  };
  const programs = await Programs.start(3, SEED);
  losePower(leaderOf(programs), programs);
  const electedMs = await programs.until(() => programs.leader !== undefined);
  assert.ok(electedMs > 2_400 && electedMs < 3_100, `${electedMs} ms`);
  const takenMs = await measureTakeover(losePower);
  assert.ok(takenMs > 7_900 && takenMs < 10_300, `${takenMs} ms`);
});

test("a leader that closes hands over at once, even if the first follower that it asks has just crashed", async () => {
  const programs = await Programs.start(5, SEED);
  const leader = leaderOf(programs);
  programs.all.find((program) => program !== leader)?.process.kill(true);
  void leader.node?.close();
  assert.ok((await programs.until(() => programs.leader !== undefined)) < 200);
});

test("a call with the default timeout outlasts the power failure of the leader", async () => {
  const programs = await Programs.start(3, SEED);
  const { client } = await programs.wait(programs.connect("client"));
  await programs.wait(client.put("a", "1"));
  const { process } = leaderOf(programs);
  programs.network.hostDown(process.name);
  process.kill(false);
  await programs.wait(client.put("a", "2"));
});

test("a client that holds something warns of a block that endangers it, unless ttlMs allows for that", async () => {
  const programs = await Programs.start(1, SEED);
  const warningAfter = async (blockMs: number, options = {}): Promise<string> => {
    const { client, process } = await programs.wait(programs.connect(`client${programs.all.length}`, options));
    await programs.wait(client.lock(process.name));
    process.pause(blockMs);
    await programs.run(blockMs + 1);
    return [...process.warnings].join();
  };
  assert.is(await warningAfter(2_000), "");
  assert.match(await warningAfter(3_100), /worker thread, or set `ttlMs`.*10000 ms was at risk/);
  assert.match(await warningAfter(11_000), /10000 ms has expired/);
  assert.match(await warningAfter(1_000, { ttlMs: 500 }), /500 ms has expired/);
  assert.is(await warningAfter(11_000, { ttlMs: 55_000 }), "");
});

test("a node without onEvent warns of blocks that are longer than the defaults allow", () => {
  const { emitWarning } = process;
  const warnings: unknown[] = [];
  process.emitWarning = (text) => void warnings.push(text);
  try {
    warnOfFailures({ type: "stalled", lagMs: 2_000, count: 1 });
    assert.equal(warnings, []);
    warnOfFailures({ type: "stalled", lagMs: 3_000, count: 1 });
    assert.match(warnings.join(), "worker thread");
  } finally {
    process.emitWarning = emitWarning;
  }
});

test.run();
