/** One user takes all that it can get of a limit. Other users and the program go on. */

import * as assert from "uvu/assert";
import { encodeQuery } from "../../../src/features/key-value/payloads.ts";
import { type Client, defineMachine, type JoinOptions } from "../../../src/index.ts";
import type { DEFAULT_LIMITS } from "../../../src/platform/limits.ts";
import { Shares } from "../../../src/platform/security/shares.ts";
import { Account } from "../../../src/transport/mailbox/accounts.ts";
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

const test = suite("security: shares");

const MiB = 1024 * 1024;
const ALLOW = { keys: [""], locks: [""], queues: [""], topics: [""], caches: [""], notes: [""] };
const EVE = tokenFor("eve", ALLOW);
const ANN = tokenFor("ann", ALLOW);
const ASK = { timeoutMs: 10_000 };

const notes = defineMachine({
  name: "notes",
  version: 1,
  state: () => new Map<string, string>(),
  key: "id",
  commands: {
    set: (state, { id, text }: { id: string; text: string }) => void state.set(id, text),
    clear: (state) => state.clear(),
  },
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
      const options = { config, peers: undefined, machines: [notes] };
      const { client: server } = await cluster.start("n1", options as unknown as Partial<JoinOptions>);
      await server.machine(notes).clear();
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

test("accounts that take all they can leave room for a new one, and a quarter for unlimited secrets", () => {
  const shares = new Shares();
  for (let i = 0; i < 1_000; i++) {
    if (i < 40) assert.ok(shares.roomOf(`${i}`, 10_000) > 0, `account ${i}`);
    while (shares.roomOf(`${i}`, 10_000) > 0) shares.add(`${i}`, 1);
  }
  assert.equal([shares.usedBy("0"), shares.total], [750, 7_500]);
});

const TEXT = "x".repeat(20_000);

const STORES: Record<
  string,
  { add(client: Client, id: string): Promise<unknown>; clear(server: Client): Promise<unknown> }
> = {
  keys: { add: (client, id) => client.put(id, TEXT), clear: (server) => server.deletePrefix("") },
  "keys that expire": { add: (client, id) => client.put(id, TEXT, { ttlMs: 5_000 }), clear: () => sleep(6_000) },
  "keys with a lease": {
    add: async (client, id) => client.put(id, TEXT, { lease: await client.lease() }),
    clear: (server) => server.deletePrefix(""),
  },
  caches: {
    add: (client, id) => client.space("caches").put(`${id}\0`, TEXT),
    clear: (server) => server.space("caches").deletePrefix(""),
  },
  jobs: {
    add: (client) => client.queue("mail").push(TEXT),
    clear: async (server) => {
      const queue = server.queue("mail");
      while ((await queue.getJobCounts()).waiting > 0) await (await queue.take()).ack();
    },
  },
  "a machine": {
    add: (client, id) => client.machine(notes).set({ id, text: TEXT }),
    clear: (server) => server.machine(notes).clear(),
  },
};

for (const [name, { add, clear }] of Object.entries(STORES)) {
  test.virtual(
    `a user who has filled its share with ${name} stops no other user, and gets it back when the data is deleted`,
    withUsers(async ({ server, eve, ann }) => {
      const [count, code] = await exhaust((i) => add(eve, `eve ${i}`));
      assert.is(code, "QUOTA_EXCEEDED");
      assert.ok(count > 10 && count * TEXT.length < MiB, `${count} values`);
      for (let i = 0; i < 10; i++) await Promise.all([add(ann, `ann ${i}`), add(server, `server ${i}`)]);
      await clear(server);
      assert.ok((await exhaust((i) => add(eve, `again ${i}`)))[0] >= 0.8 * count);
    }),
  );
}

test.virtual(
  "a user with a full share can't store more with a secret that it derives",
  withUsers(async ({ eve, connect }) => {
    await exhaust((i) => eve.put(`${i}`, TEXT));
    const derived = await connect({ accessToken: eve.accessToken({ id: "other", allow: ALLOW, expiresInMs: 60_000 }) });
    assert.is(await outcomeOf(derived.put("more", TEXT)), "QUOTA_EXCEEDED");
    await derived.delete("0");
    await derived.put("more", TEXT);
  }),
);

test.virtual(
  "a user can't take the connections of others, and no client those of administrators",
  withUsers(
    async ({ system, ref }) => {
      const connectWith = (secret: string) => ref(system(secret), "n1").ask({ type: "members" }, ASK);
      assert.equal(await exhaust(() => connectWith(EVE)), [2, "UNREACHABLE"]);
      await connectWith(ANN);
      const [count] = await exhaust(() => connectWith(secretFor({ right: "write" })));
      assert.ok(count > 20 && count < 35, `${count} connections`);
      await Promise.all([connectWith(secretFor({ right: "admin" })), connectWith(SECRET)]);
    },
    { maxConnections: 40 },
  ),
);

test.virtual(
  "a user can't take the sessions of others, and revoking its secret frees them",
  withUsers(
    async ({ server, ann, system, ref, nodes }) => {
      const node = ref(system(EVE), "n1");
      assert.equal(await exhaust(() => node.ask({ type: "open-session", secret: "" }, ASK)), [8, "BUSY"]);
      await ann.put("a", "1");
      await server.cluster.revokeSecret("eve");
      assert.is(nodes.get("n1")?.status().sessions, 2);
    },
    { maxSessions: 100 },
  ),
);

test.virtual(
  "a user can't take the leases of others",
  withUsers(async ({ eve, ann }) => {
    const [count, code] = await exhaust((i) => eve.lease({ ttlMs: 86_000_000 + i }));
    assert.ok(count > 100 && count < 300 && code === "BUSY", `${count} ${code}`);
    await ann.lease();
  }),
);

test.virtual(
  "a user can't take the watches of others",
  withUsers(
    async ({ system, ref }) => {
      const query = encodeQuery({ op: "changes", prefix: "", fromRevision: 1, limit: 1 });
      const poll = (secret: string, count: number): Promise<string>[] => {
        const node = ref(system(secret), "n1");
        return Array.from({ length: count }, (_, id) =>
          outcomeOf(node.ask({ type: "poll", id, waitMs: 1_000, query }, ASK)),
        );
      };
      const ofEve = Array.from({ length: 8 }, () => poll(EVE, 100)).flat();
      await sleep(100);
      assert.equal(await Promise.all(poll(ANN, 5)), new Array(5).fill("done"));
      assert.is((await Promise.all(ofEve)).filter((outcome) => outcome === "done").length, 8);
    },
    { maxWatches: 100 },
  ),
);

test.virtual(
  "a user can't take the subscriptions of others, nor the places in a topic",
  withUsers(async ({ eve, ann, connect }) => {
    assert.equal(await exhaust(() => eve.presence("hall", { value: 1 })), [75, "BUSY"]);
    await ann.presence("hall", { value: 2 });
    const outcomes = await Promise.all(
      Array.from({ length: 9_000 }, (_, i) => outcomeOf(eve.subscribe(`${i}`, () => {}))),
    );
    assert.ok(outcomes.includes("BUSY") && outcomes.includes("done"));
    assert.is(await outcomeOf((await connect({ secret: EVE })).subscribe("more", () => {})), "BUSY");
    await ann.subscribe("news", () => {});
  }),
);

test.virtual(
  "revoking a secret releases its locks and leased keys at once, and those of no other secret",
  withUsers(async ({ server, eve, ann, connect }) => {
    const options = { ttlMs: 86_400_000 };
    const derived = await connect({ accessToken: eve.accessToken({ allow: ALLOW, expiresInMs: 60_000 }) });
    const held = await Promise.all([eve.lock("a", options), derived.lock("b", options), ann.lock("c", options)]);
    await eve.put("leased", "1", { lease: await eve.lease(options) });
    await server.cluster.revokeSecret("eve");
    const free = await Promise.all(["a", "b", "c"].map(async (name) => (await server.tryLock(name)) !== null));
    assert.equal([free, await server.get("leased")], [[true, true, false], null]);
    await eventually("the signals", () => held[0].signal.aborted && held[1].signal.aborted);
    assert.not(held[2].signal.aborted);
  }),
);

test.virtual(
  "a user who sends as much as it can is slowed down, and the calls of others are not",
  withUsers(async ({ eve, ann }) => {
    await ann.publish("a", 1);
    const message = new Uint8Array(MiB / 2);
    let sent = 0;
    const flood = exhaust(() => eve.publish("a", message, { timeoutMs: 5_000 }).then(() => sent++));
    await sleep(2_000);
    await ann.publish("a", message, { timeoutMs: 10 });
    assert.ok(sent > 20 && sent < 60, `${sent} messages`);
    await eve.close();
    await flood;
  }),
);

test.virtual(
  "clients with one secret that send more than its share come in turn, and keep their leases",
  withUsers(async ({ eve, connect }) => {
    const lease = await eve.lease({ ttlMs: 1_000 });
    const clients = await Promise.all(Array.from({ length: 40 }, () => connect({ secret: EVE })));
    const message = new Uint8Array(MiB / 2);
    const sent = clients.map(async (client) => {
      for (let i = 0; i < 3; i++) await client.publish("a", message, { timeoutMs: 15_000 });
    });
    await Promise.all(sent);
    assert.ok(lease.isHeld);
  }),
);

test.virtual(
  "a user pays for each receiver of its messages",
  withUsers(async ({ eve, ann, connect }) => {
    for (let i = 0; i < 100; i++) await (await connect({ secret: ANN })).subscribe("all", () => {});
    const countIn = async (topic: string, client: Client): Promise<number> => {
      let count = 0;
      const message = new Uint8Array(100_000);
      while (count < 30 && (await outcomeOf(client.publish(topic, message, { timeoutMs: 50 }))) === "done") count++;
      return count;
    };
    assert.is(await countIn("none", ann), 30);
    assert.ok((await countIn("all", eve)) < 15);
  }),
);

test("an account has to wait after it has used a quarter of the time, or while its links have too much unsent", () => {
  const clock = new ManualClock();
  const account = new Account("eve", clock, { maxMessageBytes: MiB });
  account.charge(250);
  assert.is(account.waitMs, 0);
  account.charge(100);
  assert.is(account.waitMs, 400);
  clock.advance(400);
  const links = [{ bufferedBytes: MiB }, { bufferedBytes: MiB + 1 }];
  for (const link of links) account.handleSent(link);
  assert.ok(account.waitMs > 0);
  for (const link of links) link.bufferedBytes = 0;
  assert.is(account.waitMs, 0);
});

test.run();
