/** Users take all that they can get of a node. One user stops no other user, and all users leave room for the program. */

import * as assert from "uvu/assert";
import { encodeQuery } from "../../../src/features/key-value/commands.ts";
import { type Client, defineActor, type JoinOptions } from "../../../src/index.ts";
import { DEFAULT_LIMITS } from "../../../src/platform/limits.ts";
import { TOKEN_LIMITS, TokenRate } from "../../../src/platform/security/token-limits.ts";
import { TokenPool, TokenUsage } from "../../../src/transport/mailbox/token-usage.ts";
import { encodeList } from "../../../src/transport/protocol/entry.ts";
import { eventually, ManualClock } from "../../support/network.ts";
import {
  outcomeOf,
  SECRET,
  type SecureCluster,
  secretFor,
  tokenFor,
  withSecureCluster,
} from "../../support/secure-cluster.ts";
import { suite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = suite("security: limits of tokens");

const MiB = 1024 * 1024;
const ALLOW = { keys: [""], topics: [""], actors: [""] };
const EVE = tokenFor("eve", ALLOW);
const ANN = tokenFor("ann", ALLOW);
const ASK = { timeoutMs: 10_000 };

const sink = defineActor({
  name: "sink",
  state: () => ({}),
  methods: { take: (_, bytes: Uint8Array) => bytes.length },
});

interface Scene extends SecureCluster {
  readonly server: Client;
  readonly eve: Client;
  readonly ann: Client;
}

const withUsers =
  (body: (scene: Scene) => Promise<void>, limits: Partial<typeof DEFAULT_LIMITS> = {}) =>
  (): Promise<void> =>
    withSecureCluster(1, async (cluster) => {
      const nodes = Object.entries(cluster.peers).map(([id, url]) => ({ id, url }));
      const config = { cluster: "conclave", nodes, limits, quotaBytes: 8 * MiB };
      const options = { config, peers: undefined, actors: [sink] };
      const { client: server } = await cluster.start("n1", options as unknown as Partial<JoinOptions>);
      await server.actor(sink, "1").take(new Uint8Array());
      const [eve, ann] = [await cluster.connect({ secret: EVE }), await cluster.connect({ secret: ANN })];
      await body({ ...cluster, server, eve, ann });
    });

/** Repeats a call until it fails. Returns how often it has succeeded, and the code. */
async function exhaust(call: (i: number) => Promise<unknown>): Promise<readonly [count: number, code: string]> {
  for (let count = 0; ; count++) {
    const outcome = await outcomeOf(call(count));
    if (outcome !== "done") return [count, outcome];
  }
}

const countDone = async (outcomes: readonly Promise<string>[]): Promise<number> =>
  (await Promise.all(outcomes)).filter((outcome) => outcome === "done").length;

test.virtual(
  "users leave connections for programs, and programs leave connections for administrators",
  withUsers(
    async ({ system, ref, eve }) => {
      const connectWith = (secret: string) => ref(system(secret), "n1").ask({ type: "members" }, ASK);
      assert.equal(await exhaust(() => connectWith(EVE)), [4, "UNREACHABLE"]);
      assert.equal(await exhaust((i) => connectWith(tokenFor(`${i}`, {}))), [24, "UNREACHABLE"]);
      assert.equal(await exhaust(() => connectWith(secretFor({ right: "write" }))), [4, "UNREACHABLE"]);
      await eve.close();
      await connectWith(EVE);
      await Promise.all([connectWith(secretFor({ right: "admin" })), connectWith(SECRET)]);
    },
    { maxConnections: 40 },
  ),
);

const CHANGES = encodeQuery({ op: "changes", prefix: "", fromRevision: 1, limit: 1 });

test.virtual(
  "the watches of each user, and of all users, are limited, and leave room for reads and for the program",
  withUsers(
    async ({ system, ref, eve }) => {
      const poll = async (secret: string, count: number): Promise<Promise<string>[]> => {
        const node = ref(system(secret), "n1");
        const outcomes = Array.from({ length: count }, (_, id) =>
          outcomeOf(node.ask({ type: "poll", id, waitMs: 5_000, query: CHANGES }, ASK)),
        );
        await node.ask({ type: "members" }, ASK);
        return outcomes;
      };
      const ofEve = [...(await poll(EVE, 8)), ...(await poll(EVE, 8))];
      const ofOthers: Promise<string>[] = [];
      for (let i = 0; i < 10; i++) ofOthers.push(...(await poll(tokenFor(`${i}`, ALLOW), 20)));
      assert.is(await eve.get("a", { timeoutMs: 100 }), null);
      assert.equal(await Promise.all([ofEve, ofOthers, await poll(SECRET, 5)].map(countDone)), [10, 50, 5]);
      assert.is(await countDone(await poll(EVE, 20)), 10);
    },
    { maxWatches: 80 },
  ),
);

test.virtual(
  "a watch no longer counts once it is ended, or its connection is closed",
  withUsers(
    async ({ system, ref }) => {
      for (let round = 0; round < 3; round++) {
        const own = system(EVE);
        const node = ref(own, "n1");
        const poll = (id: number, waitMs: number) =>
          outcomeOf(node.ask({ type: "poll", id, waitMs, query: CHANGES }, ASK));
        const ended = poll(0, 60_000);
        node.tell({ type: "end-poll", id: 0 });
        assert.is(await ended, "done");
        assert.is(await countDone(Array.from({ length: 11 }, (_, id) => poll(id, 10))), 10);
        void poll(0, 60_000);
        await own.close();
      }
    },
    { maxWatches: 80 },
  ),
);

test.virtual(
  "a user has a limited number of open reads, over all its connections",
  withUsers(async ({ system, ref, ann, server, nodes }) => {
    const minIndex = (nodes.get("n1")?.status().lastIndex ?? 0) + 1;
    const queries = encodeList([encodeQuery({ op: "get", key: "a" })]);
    const read = { type: "queries", consistency: "stale", anywhere: true, minIndex, queries } as const;
    const links = [ref(system(EVE), "n1"), ref(system(EVE), "n1")];
    const outcomes = links.flatMap((node) => Array.from({ length: 600 }, () => outcomeOf(node.ask(read, ASK))));
    assert.is(await outcomes.at(-1), "BUSY");
    assert.is(await ann.get("a"), null);
    await server.put("a", "1");
    assert.is(await countDone(outcomes), TOKEN_LIMITS.requests.subject);
  }),
);

test.virtual("a user has a limited number of subscriptions, and keeps all of them when a leader returns", () =>
  withSecureCluster(2, async ({ start, connect }) => {
    const [{ client: server }] = await Promise.all([start("n1"), start("n2")]);
    const [eve, ann] = [await connect({ secret: EVE }), await connect({ secret: ANN })];
    const max = TOKEN_LIMITS.subscriptions.subject;
    let gaps = 0;
    await Promise.all(Array.from({ length: max }, (_, i) => eve.subscribe(`${i}`, () => {}, { onGap: () => gaps++ })));
    assert.is(
      await outcomeOf((await connect({ secret: EVE })).subscribe("more", () => {}, { timeoutMs: 500 })),
      "BUSY",
    );
    await ann.subscribe("news", () => {});
    for (const round of [1, 2]) {
      await server.cluster.transferLeadership();
      await eventually("the subscriptions at the new leader", () => gaps === round * max);
    }
    assert.is(await server.publish(`${max - 1}`, 1), 1);
  }),
);

test.virtual(
  "a user who sends as much as it can is slowed down, and the calls of others are not",
  withUsers(async ({ eve, ann }) => {
    const bytes = new Uint8Array(MiB / 2);
    await ann.actor(sink, "1").take(bytes);
    let sent = 0;
    const flood = exhaust(() =>
      eve
        .actor(sink, "1")
        .take(bytes)
        .then(() => sent++),
    );
    await sleep(2_000);
    await ann.actor(sink, "1", { timeoutMs: 50 }).take(bytes);
    assert.ok(sent > 20 && sent < 40, `${sent} calls`);
    await eve.close();
    await flood;
  }),
);

test.virtual.slow(
  "the clients of one user that together exceed its rate all get their turn",
  withUsers(async ({ connect }) => {
    const clients = await Promise.all(Array.from({ length: 20 }, () => connect({ secret: EVE })));
    const bytes = new Uint8Array(MiB / 2);
    await Promise.all(
      clients.map(async (client) => {
        for (let i = 0; i < 3; i++) await client.actor(sink, "1").take(bytes);
      }),
    );
  }),
);

test("one subject gets an eighth of the time, and all subjects together three quarters", () => {
  for (const [subjects, expected] of [
    [1, 1 / 8],
    [4, 4 / 8],
    [50, 3 / 4],
  ] as const) {
    const clock = new ManualClock();
    const rate = new TokenRate(clock);
    let workMs = 0;
    for (let ms = 0; ms < 200_000; ms += 100, clock.advance(100)) {
      for (let i = 0; i < subjects; i++) for (; rate.waitMs(`${i}`) <= 0; workMs += 10) rate.add(`${i}`, 10);
    }
    assert.ok(Math.abs(workMs / 200_000 - expected) < 0.01, `${subjects} subjects have had ${workMs} ms`);
  }
});

test("a link that does not read has to wait, and the largest buffers are dropped if all users buffer too much", () => {
  const pool = new TokenPool(new ManualClock(), DEFAULT_LIMITS);
  const terminated: number[] = [];
  const buffer = (mib: number) => {
    const link = { bufferedBytes: mib * MiB, terminate: () => void terminated.push(mib) };
    const usage = new TokenUsage(pool, `${mib}`, link);
    usage.handleSent();
    return { link, usage };
  };
  const drained = buffer(60);
  assert.ok(drained.usage.waitMs > 0);
  drained.link.bufferedBytes = 0;
  assert.is(drained.usage.waitMs, 0);
  for (const mib of [10, 15, 11, 14, 13]) buffer(mib);
  assert.equal(terminated, []);
  buffer(2);
  assert.equal(terminated, [15, 14]);
});

test.run();
