/**
 * Replicas in virtual time, with tables in memory: under random faults, and with faults at moments that those rarely hit.
 * `CONCLAVE_TEST_SEED=100 SEEDS=500` runs the seeds from 100 to 599.
 */

// @slow
// @own-process: it hides process warnings.

import * as assert from "uvu/assert";
import type { Network } from "../../../src/base/environment.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { BrowserGateway } from "../../../src/gateway/gateway.ts";
import type { FromBrowser } from "../../../src/gateway/protocol.ts";
import { type ClusterNode, connect, createSecret, defineActor, saveBackup } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { CALL, RawBrowser } from "../../gateway/raw-browser.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { type Kind, MemoryDatabase } from "./simulation/database.ts";
import { simulate } from "./simulation/random.ts";
import { Replica, type ReplicaOptions } from "./simulation/replica.ts";

const test = virtualSuite("PostgreSQL: simulation");
process.removeAllListeners("warning");

const FIRST_SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const SEEDS = Number(process.env["SEEDS"] ?? 4);
const LONG_TIMEOUT = { timeoutMs: 120_000 };
const DIRECT = { secret: createSecret(), host: "127.0.0.1", port: 7000 };
let replicas = 0;

function createCluster(host: VirtualHost) {
  const database = new MemoryDatabase();
  const launch = (options?: ReplicaOptions): Replica => new Replica(host, database, `r${++replicas}`, options);
  const start = async (options?: ReplicaOptions): Promise<[ClusterNode, Replica]> => {
    const replica = launch(options);
    return [await replica.joined, replica];
  };
  return { database, launch, start };
}

const add = ({ client }: ClusterNode): Promise<number> => client.counter("calls").add(1, LONG_TIMEOUT);

for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
  const addTest = seed === FIRST_SEED ? test : test.virtual.slow;
  addTest(`nothing acknowledged is lost unnoticed, and no lock has two holders: seed ${seed}`, (host) =>
    simulate(host, new Prng(seed)),
  );
}

test("a replica takes over at once after a close, 1 s after a crash, and 3 s after the holder is cut off", async (host) => {
  const measure = async (end: (node: ClusterNode, replica: Replica) => unknown, hasPooler = false): Promise<number> => {
    const { database, start } = createCluster(host);
    database.hasPooler = hasPooler;
    const first = await start();
    const [next] = await start();
    await add(next);
    const startMs = performance.now();
    await end(...first);
    await add(next);
    return performance.now() - startMs;
  };
  const closedMs = await measure((node) => node.close());
  const crashedMs = await measure((_, replica) => replica.kill());
  const cutOffMs = await measure((_, replica) => (replica.getLoss = () => "silence"));
  const pooledMs = await measure((_, replica) => replica.kill(), true);
  assert.ok(closedMs < 500 && crashedMs < 1_500, `${closedMs} ms, ${crashedMs} ms`);
  for (const ms of [cutOffMs, pooledMs]) assert.ok(ms > 2_500 && ms < 4_000, `${ms} ms`);
});

test("while the database serves only reads, as with a full disk, calls wait, and then take effect once", async (host) => {
  const { start } = createCluster(host);
  const all = [await start(), await start()];
  for (const [, replica] of all) replica.getLoss = (kind) => (kind === undefined ? null : "request");
  const added = Promise.all(all.map(([node]) => add(node)));
  assert.is(await Promise.race([added, sleep(15_000)]), undefined);
  for (const [, replica] of all) replica.getLoss = () => null;
  assert.equal((await added).sort(), [1, 2]);
});

for (const [hasPooler, maxPerSecond] of [
  [false, 9],
  [true, 12],
] as const) {
  const way = hasPooler ? "through a pooler" : "with notifications";
  test(`three idle replicas run at most ${maxPerSecond} statements a second ${way}, and leave no rows`, async (host) => {
    const { database, start } = createCluster(host);
    database.hasPooler = hasPooler;
    const all = [await start(), await start(), await start()];
    for (const [node] of all) await add(node);
    await sleep(5_000);
    const before = database.statementCount;
    await sleep(60_000);
    const perSecond = (database.statementCount - before) / 60;
    assert.ok(perSecond <= maxPerSecond, `${perSecond} statements a second`);
    all[1]?.[1].kill();
    await all[2]?.[0].close();
    await sleep(75_000);
    assert.is(database.messages.length, 0);
  });
}

test("a read from another replica takes three statements, or four if the value needs a row", async (host) => {
  const countStatements = async (size: number): Promise<number> => {
    const { database, start } = createCluster(host);
    const [[holder], [node]] = [await start(), await start()];
    await node.client.put("key", "x".repeat(size));
    const before = database.statementCount;
    for (let i = 0; i < 100; i++) await node.client.get("key");
    const count = Math.round((database.statementCount - before) / 100);
    await Promise.all([node.close(), holder.close()]);
    return count;
  };
  assert.equal([await countStatements(1_000), await countStatements(7_000)], [3, 4]);
});

test("calls take effect once, although any packet of their links is lost", async (host) => {
  for (let lost = 0, hasLost = true; hasLost; lost++) {
    const { database, start } = createCluster(host);
    const [holder] = await start();
    let count = 0;
    database.isLost = () => count++ === lost;
    const [node] = await start();
    for (let i = 1; i <= 3; i++) assert.is(await add(node), i);
    hasLost = count > lost;
    assert.is(database.tables.cluster.epoch, 1);
    await Promise.all([node.close(), holder.close()]);
  }
});

test("with a port and a secret, calls leave the database alone, and go through it while the port is away", async (host) => {
  const { database, start } = createCluster(host);
  const [, holder] = await start(DIRECT);
  const [node, other] = await start(DIRECT);
  const countRows = async (): Promise<number> => {
    let count = 0;
    database.isLost = () => ++count < 0;
    await add(node);
    return count;
  };
  await add(node);
  assert.is(await countRows(), 0);
  host.network.cut(holder.name, other.name);
  await add(node);
  assert.ok((await countRows()) > 0);
  assert.is(database.tables.cluster.epoch, 1);
});

for (const [fate, warningCount] of [
  ["is killed", 0],
  ["closes", 0],
  ["has no reachable port", 1],
] as const) {
  test(`if the holder ${fate} after its offer of a direct link, a replica has ${warningCount} warnings`, async (host) => {
    const { database, start } = createCluster(host);
    const port = 7_100 + replicas; // A warning with the same text would be left out.
    const warnings = collectWarningsStartingWith(
      `This process has no direct link to the node at ws://127.0.0.1:${port}`,
    );
    const [node, holder] = await start({ ...DIRECT, port });
    const replica = new Replica(host, database, "dialer", { secret: DIRECT.secret }, (environment) => {
      const connect: Network["connect"] = (...args) => {
        if (fate === "is killed") holder.kill();
        else if (fate === "closes") void node.close();
        else host.network.cut(holder.name, "dialer");
        return environment.network.connect(...args);
      };
      return { ...environment, network: { ...environment.network, connect } };
    });
    await add(await replica.joined);
    assert.is(warnings.length, warningCount, warnings.join("\n"));
  });
}

test("no request that a page's token or limits do not allow reaches the database", async (host) => {
  const { database, start } = createCluster(host);
  const options = { secret: createSecret(), actors: [defineActor({ name: "room", state: () => ({}), methods: {} })] };
  await start(options);
  const [{ client }] = await start({ secret: options.secret });
  const gateway = new BrowserGateway(client);
  const token = client.accessToken({
    subject: "eve",
    allow: { keys: ["a"], actors: ["room/1"] },
    expiresInMs: 600_000,
  });
  const name = "room/2";
  const value = new Uint8Array(500_000);
  /** Sends 20 MB a second for 2 s. Returns the bytes that the database has received. */
  const flood = async (createRequest: (id: number) => FromBrowser): Promise<number> => {
    await sleep(10_000); // Renews the user's rate.
    const page = await RawBrowser.open(gateway, token);
    const before = database.receivedBytes;
    for (let id = 1; id <= 80; id++) {
      page.send(createRequest(id));
      await sleep(25);
    }
    page.close();
    assert.ok(page.received.some(({ type }) => type === "forbidden" || type === "failed"));
    return database.receivedBytes - before;
  };
  const text = "b".repeat(value.length);
  const forbidden: ((id: number) => FromBrowser)[] = [
    (id) => ({ ...CALL, id, name, value }),
    (id) => ({ type: "get", id, key: text }),
    (id) => ({ type: "list", id, prefix: "", after: text, limit: 1 }),
    (id) => ({ type: "subscribe", id, name: text, isActor: false }),
    () => ({ type: "token", token: text }),
  ];
  for (const createRequest of forbidden) {
    const bytes = await flood(createRequest);
    assert.ok(bytes < 10_000, `${bytes} bytes for ${createRequest}`);
  }
  // A user gets 4 MiB a second, and can use the rate of 2 s in advance.
  const bytes = await flood((id) => ({ ...CALL, id, conversation: `${id}`, name: "room/1", value }));
  assert.ok(bytes > value.length && bytes < 18_000_000, `${bytes} bytes for calls that the token allows`);
});

test("a process on a copy never reaches the original, although it has the same secret and URL", async (host) => {
  const [original, copy] = [createCluster(host), createCluster(host)];
  const [production] = await original.start(DIRECT);
  await production.client.put("payments", "live");
  copy.database.copyFrom(original.database);
  const options = { ...DIRECT, port: 7001, url: "ws://127.0.0.1:7000" };
  const all = await Promise.all([copy.start(options), copy.start(options)]);
  for (const [{ client }] of all) await client.append("payments", " sandbox", LONG_TIMEOUT);
  assert.is((await all[0][0].client.get("payments"))?.value, "live sandbox sandbox");
  assert.is((await production.client.get("payments"))?.value, "live");
});

test("the replicas leave an old primary that still takes their messages", async (host) => {
  const { database, start } = createCluster(host);
  const all = [await start(), await start()];
  const promoted = new MemoryDatabase();
  promoted.copyFrom(database);
  database.commitMs = 3_600_000; // It waits for its standby.
  for (const [, replica] of all) replica.database = promoted;
  await sleep(10_000);
  for (const [i, [node]] of all.entries()) assert.is(await add(node), i + 1);
});

test("a script, which never writes to the lock, also leaves an old primary", async (host) => {
  const { database, start } = createCluster(host);
  const [, replica] = await start();
  const script = await connect({ storage: replica.storage, environment: replica.environment });
  await script.counter("calls").add();
  replica.database = new MemoryDatabase();
  replica.database.copyFrom(database);
  database.commitMs = 3_600_000;
  await sleep(10_000);
  assert.is(await script.counter("calls").add(1, LONG_TIMEOUT), 2);
});

test("a new holder that is blocked before it tells its term does not count as a loss", async (host) => {
  const { start } = createCluster(host);
  const [first] = await start();
  const [, second] = await start();
  const [node, third] = await start();
  await add(node);
  third.freeze(300);
  await first.close();
  const nextLeader = (isKnown: boolean): Promise<void> =>
    new Promise((resolve) => node.client.on("leader", (leader) => (leader !== null) === isKnown && resolve()));
  await nextLeader(false);
  await nextLeader(true);
  second.freeze(2_300);
  await add(node);
  await sleep(2_000);
  assert.is(node.status().failure, null);
});

test("the next holder at the same address does not count as a loss", async (host) => {
  const { start } = createCluster(host);
  const [first] = await start(DIRECT);
  const [node, replica] = await start(DIRECT);
  replica.getLoss = () => "request";
  await first.close();
  await start(DIRECT);
  const added = add(node);
  await sleep(2_000);
  replica.getLoss = () => null;
  await Promise.all([added, sleep(2_000)]);
  assert.is(node.status().failure, null);
});

test("a holder that was replaced without noticing it serves no read", async (host) => {
  const { start } = createCluster(host);
  const [old, replica] = await start();
  const [next] = await start();
  await add(old);
  replica.getLoss = () => "silence";
  await add(next);
  assert.is(await codeOf(old.client.counter("calls").get({ timeoutMs: 5_000 })), "TIMEOUT");
});

for (const loss of ["request", "silence"] as const) {
  test(`a holder that stays cut off from the database closes its links until it is back: lost ${loss}`, async (host) => {
    const { start } = createCluster(host);
    const all = [await start(DIRECT), await start(DIRECT)];
    const environment = { ...realEnvironment, network: host.network.at("script") };
    const script = await connect({ nodes: ["ws://127.0.0.1:7000"], secret: DIRECT.secret, environment });
    await script.put("a", "1");
    const clients = [script, ...all.map(([{ client }]) => client)];
    const lost = new Set<number>();
    for (const [i, client] of clients.entries()) client.on("leader", (leader) => leader ?? lost.add(i));
    const cutOff = async (ms: number): Promise<void> => {
      for (const [, replica] of all) replica.getLoss = () => loss;
      await sleep(ms);
    };
    const repair = async (): Promise<void> => {
      for (const [, replica] of all) replica.getLoss = () => null;
      await Promise.all(clients.map((client) => client.put("a", "1", LONG_TIMEOUT)));
    };
    await cutOff(2_000);
    await repair();
    await sleep(10_000);
    assert.is(lost.size, 0);
    await cutOff(10_000);
    for (const client of clients) assert.is(client.leader, null);
    await repair();
  });
}

test("a replica notices the loss of what it wrote while it did not reach the database", async (host) => {
  const { database, start } = createCluster(host);
  const [, holder] = await start(DIRECT);
  const [node, witness] = await start(DIRECT);
  witness.getLoss = () => "request";
  await sleep(1_000);
  const kept = database.commits.length;
  await add(node);
  holder.kill();
  database.goBackTo(kept);
  const [unaware] = await start(DIRECT);
  for (let i = 0; i < 5; i++) await add(unaware);
  await sleep(1_000);
  witness.getLoss = () => null;
  for (const { stopped } of [node, unaware]) assert.is((await stopped)?.code, "DATA_ROLLED_BACK");
});

test("a loss is noticed if the database has kept the start of a holder, but not its term", async (host) => {
  const { database, start } = createCluster(host);
  const [node] = await start();
  await add(node);
  database.goBackTo(database.commits.findIndex(({ kind }) => kind === "begin") + 1);
  assert.is((await node.stopped)?.code, "DATA_ROLLED_BACK");
});

test("commits that take longer than the patience of the replicas end, and the holder keeps the lock", async (host) => {
  const { database, start } = createCluster(host);
  const [holder] = await start();
  await start();
  database.commitMs = 3_500;
  for (let i = 1; i <= 3; i++) assert.is(await add(holder), i);
  await sleep(20_000);
  assert.is(database.tables.cluster.epoch, 1);
});

test("steps of the clock of the database do not move the node", async (host) => {
  const { database, start } = createCluster(host);
  await start();
  await start();
  for (let i = 0; i < 10; i++) {
    await sleep(1_130);
    database.clockOffsetMs = i % 2 === 0 ? 3_600_000 : 0;
  }
  assert.is(database.tables.cluster.epoch, 1);
});

test.virtual.slow("a holder keeps the lock while it reads a large log slowly", async (host) => {
  const { database, start } = createCluster(host);
  const [first] = await start();
  const [node] = await start();
  await start();
  for (let i = 0; i < 7; i++) await first.client.put("text", "x".repeat(1_000_000));
  database.bytesPerMs = 1_500;
  await first.close();
  await add(node);
  assert.is(database.tables.cluster.epoch, 2);
});

/** Starts replicas, and lets each start of their node block them at a write, except for the first holder's start. */
async function startBlocking(host: VirtualHost, count: number, blockedAt: Kind, blockMs: number) {
  const { database, start } = createCluster(host);
  const [first] = await start();
  const all: [ClusterNode, Replica][] = [];
  while (all.length < count) all.push(await start());
  for (const [, replica] of all) {
    replica.getLoss = (kind) => {
      if (kind === blockedAt) replica.freeze(blockMs);
      return null;
    };
  }
  await first.close();
  return { database, start, all };
}

for (const [count, blockedAt, blockMs] of [
  [2, "begin", 5_000],
  [2, "publish", 40_000],
  [5, "begin", 10_000],
] as const) {
  test(`one of ${count} replicas runs the node, although starts block ${blockMs} ms at ${blockedAt}`, async (host) => {
    const { database, all } = await startBlocking(host, count, blockedAt, blockMs);
    for (const [i, [node]] of all.entries()) assert.is(await add(node), i + 1);
    assert.ok(database.tables.cluster.epoch <= count + 2, `epoch ${database.tables.cluster.epoch}`);
  });
}

test("after a slow start, a holder that is cut off is replaced after 3 s again", async (host) => {
  const { start, all } = await startBlocking(host, 2, "begin", 20_000);
  for (const [node] of all) await add(node);
  const [next] = await start();
  await sleep(5_000);
  for (const [, replica] of all) replica.getLoss = () => "silence";
  await next.client.put("a", "1", { timeoutMs: 4_000 });
});

test("a holder keeps its grace period while its host stays starved", async (host) => {
  const { database, all } = await startBlocking(host, 2, "publish", 5_000);
  await Promise.race(all.map(([node]) => add(node)));
  const { epoch } = database.tables.cluster;
  for (let i = 0; i < 5; i++) {
    for (const [node, replica] of all) if (node.isLeader) replica.freeze(5_000);
    await sleep(6_000);
  }
  assert.is(database.tables.cluster.epoch, epoch);
});

for (const frozenAt of ["create", "begin", "publish"] as const) {
  test(`a holder that was frozen at ${frozenAt} of its start does not make the next takeover slower`, async (host) => {
    const { database, launch } = createCluster(host);
    const [first, second] = [launch(), launch()];
    for (const replica of [first, second]) {
      replica.getLoss = (kind) => {
        if (kind !== frozenAt) return null;
        replica.getLoss = () => null;
        replica.suspend(20_000);
        return null;
      };
    }
    for (let i = 0; i < 300; i++) {
      await sleep(100);
      assert.not.ok(database.tables.cluster.grace_ms);
    }
    assert.ok(database.tables.cluster.epoch > 2);
    assert.is(await add(await first.joined), 1);
  });
}

test("a holder that crashes in its grace period is replaced after 1 s", async (host) => {
  const { database, start, all } = await startBlocking(host, 2, "begin", 20_000);
  while (!database.tables.cluster.grace_ms) await sleep(100);
  for (const [, replica] of all) replica.kill();
  const [next] = await start();
  await next.client.put("a", "1", { timeoutMs: 100 });
});

test("holders that are lost during their starts do not make the next takeover slower", async (host) => {
  const { database, launch, start } = createCluster(host);
  database.hasPooler = true;
  for (let i = 0; i < 4; i++) {
    const replica = launch();
    await new Promise<void>((resolve) => {
      replica.getLoss = (kind) => {
        if (kind === "create") resolve();
        return null;
      };
    });
    replica.kill();
  }
  const [next] = await start();
  await next.client.put("a", "1", { timeoutMs: 100 });
});

test("a holder that returns from a long pause gets no grace period for a holder that is starting", async (host) => {
  const { database, all } = await startBlocking(host, 2, "begin", 0);
  for (const [node] of all) await add(node);
  await sleep(1_000);
  for (const [node, replica] of all) {
    if (node.isLeader) replica.freeze(20_000);
    else replica.getLoss = () => (database.tables.cluster.epoch > 2 ? "silence" : null);
  }
  await sleep(24_000);
  assert.is(database.tables.cluster.epoch, 4);
});

test("a node starts although each read of its log takes longer than the timeout of a connection", async (host) => {
  const { database, start } = createCluster(host);
  const [first] = await start();
  const [node] = await start();
  await start();
  await first.client.put("text", "x".repeat(100_000));
  Object.assign(database, { bytesPerMs: 10, connectMs: 500 });
  await first.close();
  assert.is(await add(node), 1);
});

test("join fails if the database goes away at any write of the first start", async (host) => {
  for (const kind of ["acquire", "create", "begin", "publish"]) {
    const replica = createCluster(host).launch();
    replica.getLoss = (next) => {
      if (next === kind) replica.getLoss = () => "request";
      return next === kind ? "request" : null;
    };
    assert.is(await codeOf(replica.joined), "DATABASE_UNREACHABLE", kind);
    await sleep(1_000);
    assert.is(replica.open.size, 0);
  }
});

const failureOf = (code: string, message: string, fields: object = { severity: "FATAL" }): Error =>
  Object.assign(new Error(message), { code, ...fields });
const REFUSED = failureOf("ECONNREFUSED", "connect ECONNREFUSED 127.0.0.1:5432", {});

for (const [sign, failure] of [
  ["holds connections", null],
  ["is starting up", failureOf("57P03", "the database system is starting up")],
  ["is behind Neon's proxy", failureOf("XX000", "Couldn't connect to compute node")],
  ["resets connections", failureOf("ECONNRESET", "read ECONNRESET", {})],
  ["refuses connections", REFUSED],
] as const) {
  test(`join and connect wait 35 s for a database that ${sign}`, async (host) => {
    const warnings = collectWarningsStartingWith("");
    const { database, launch } = createCluster(host);
    const awakeMs = performance.now() + 35_000;
    database.logIn = async () => {
      if (performance.now() >= awakeMs) return;
      if (failure !== null) throw failure;
      await sleep(awakeMs - performance.now());
    };
    const { joined, storage, environment } = launch();
    const [node, script] = await Promise.all([joined, connect({ storage, environment })]);
    assert.equal([await add(node), await script.counter("calls").add()], [1, 2]);
    // Only a refused connection can also mean a wrong address.
    assert.is(warnings.length > 0, failure === REFUSED, warnings.join());
  });
}

test("join gives up after 45 s without a database, and at once if a proxy rejects it for good", async (host) => {
  for (const [failure, code, seconds] of [
    [REFUSED, "DATABASE_UNREACHABLE", 45],
    [failureOf("XX000", "Tenant or user not found"), "DATABASE_REJECTED", 0],
  ] as const) {
    const { database, launch } = createCluster(host);
    database.logIn = () => Promise.reject(failure);
    const startMs = performance.now();
    assert.is(await codeOf(launch().joined), code);
    assert.is(Math.floor((performance.now() - startMs) / 1_000), seconds);
  }
});

test("join outlasts an outage of 20 s at any write of the first start", async (host) => {
  for (const kind of ["acquire", "create", "begin", "publish"]) {
    const replica = createCluster(host).launch();
    replica.getLoss = (next) => {
      if (next !== kind) return null;
      const endMs = performance.now() + 20_000;
      replica.getLoss = () => (performance.now() < endMs ? "request" : null);
      return "request";
    };
    assert.is(await add(await replica.joined), 1, kind);
  }
});

test("replicas with different secrets, or none, share the node", async (host) => {
  const { start } = createCluster(host);
  const all = [await start(DIRECT), await start({ secret: createSecret() }), await start()];
  for (const [i, [node]] of all.entries()) assert.is(await add(node), i + 1);
});

for (const what of ["first start", "restore", "recovery"]) {
  test.virtual.slow(`the next replica completes a ${what} that has crashed after any of its writes`, async (host) => {
    const options = { ttlMs: 1_000, restore: what === "restore" ? "/data/old.backup" : undefined };
    const { database, launch, start } = createCluster(host);
    if (what !== "first start") {
      const [old] = await (what === "restore" ? createCluster(host) : { start }).start();
      await add(old);
      await host.disk.makeFolder("/data");
      await saveBackup(old.client, "/data/old.backup");
      await old.close();
    }
    if (what === "recovery") database.recover();
    const before = database.commits.length;
    for (let writes = 1, hasJoined = false; !hasJoined; writes++) {
      database.goBackTo(before);
      const crashing = launch(options);
      void crashing.joined.then(() => (hasJoined = true));
      await new Promise<void>((resolve) => {
        crashing.getLoss = () => {
          if (database.commits.length < before + writes) return null;
          resolve();
          return "silence";
        };
      });
      crashing.kill();
      database.clockOffsetMs += 10_000;
      const [node] = await start(options);
      assert.is(await add(node), what === "first start" ? 1 : 2);
      await node.close();
    }
  });
}

test("join rejects the option `machine`", async (host) => {
  const joining = createCluster(host).start({ machine: () => new Tape() } as ReplicaOptions);
  assert.match(await joining.then(String, messageOf), /"machine" of join does not work beside "storage".* in an actor/);
});

test("a call that times out names the database, also if the node has rejected it as busy", async (host) => {
  const { start } = createCluster(host);
  const all = [await start(), await start()];
  for (const [node] of all) await add(node);
  for (const [, replica] of all) replica.getLoss = () => "request";
  for (const [{ client }] of [...all, ...all]) {
    assert.match(await client.put("a", "1").then(String, messageOf), "PostgreSQL can't be reached");
  }
});

test.run();
