/** Clusters with secrets: who may connect, and what each secret allows. Real sockets and TLS. */

import * as assert from "uvu/assert";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { locks } from "../../src/features/lock/machine.ts";
import { ScheduledJob } from "../../src/features/schedule/client.ts";
import { type Client, createSecret, type NodeEvent } from "../../src/index.ts";
import { deriveSecret, parseSecret } from "../../src/platform/security/secret.ts";
import { codeOf } from "../support/network.ts";
import { codeAfterRejection, SECRET, secretFor, withSecureCluster } from "../support/secure-cluster.ts";
import { suite } from "../support/suite.ts";

const test = suite("embed: secrets");

test("a read secret can read and watch, and not change anything", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: admin } = await start("n1");
    await admin.put("a", "1");
    const reader = await connect({ secret: secretFor({ right: "read" }) });
    assert.is((await reader.get("a"))?.value, "1");
    const attempts: Record<string, () => Promise<unknown>> = {
      put: () => reader.put("a", "2"),
      transaction: () => reader.transaction({ then: [{ put: "a", value: "2" }] }),
      lock: () => reader.lock("l"),
      queue: () => reader.queue("q").push("job"),
      "rate limit": () => reader.rateLimiter("r", { limit: 1, windowMs: 1_000 }).take(),
      lease: () => reader.lease({ ttlMs: 1_000 }),
      "membership change": () => reader.cluster.change([{ type: "remove", id: "n1" }]),
      transfer: () => reader.cluster.transferLeadership(),
    };
    for (const [name, attempt] of Object.entries(attempts)) assert.is(await codeOf(attempt()), "FORBIDDEN", name);
    assert.is((await admin.get("a"))?.value, "1");
  }));

test("a secret that is limited to a prefix can use only the keys and changes below it", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: admin } = await start("n1");
    await admin.put("b/secret", "1");
    const limited = await connect({ secret: secretFor({ right: "write", allow: { keys: ["a/"] } }) });
    await limited.put("a/1", "1");
    assert.equal(
      (await limited.list("a/")).entries.map(({ key }) => key),
      ["a/1"],
    );
    const watch = limited.watch("a/");
    const change = watch.next();
    await limited.put("a/1", "2");
    assert.is((await change).value?.key, "a/1");
    await watch.return?.();
    const attempts: Record<string, () => Promise<unknown>> = {
      get: () => limited.get("b/secret"),
      list: () => limited.list(""),
      "list of a shorter prefix": () => limited.list("a"),
      put: () => limited.put("b/secret", "2"),
      watch: () => limited.watch("")[Symbol.asyncIterator]().next(),
      "transaction that compares another secret": () =>
        limited.transaction({ if: [{ key: "b/secret", value: "1" }], then: [{ put: "a/1", value: "2" }] }),
      lock: () => limited.lock("a/l"),
      queue: () => limited.queue("a/q").push("job"),
    };
    for (const [name, attempt] of Object.entries(attempts)) assert.is(await codeOf(attempt()), "FORBIDDEN", name);
  }));

const ALLOWED_RECIPES = {
  keys: ["a/"],
  locks: ["a/"],
  caches: ["a/"],
  queues: { read: ["a/"], write: ["a/"], take: ["a/"] },
  "rate-limits": ["a/"],
  barriers: ["a/"],
  schedules: ["a/"],
  once: ["a/"],
  services: ["a/"],
};

/** Calls each recipe with a name. */
const recipesWith = (client: Client, name: string): Readonly<Record<string, () => Promise<unknown>>> => ({
  lock: async () => (await client.lock(name)).release(),
  "waiting for a lock": async () => {
    const lock = await client.lock(name);
    const next = client.lock(name, { ttlMs: 60_000 });
    while ((await client.machine(locks).inspect({ name: `${name}:lock` })).waiting === 0);
    await lock.release();
    await (await next).release();
  },
  semaphore: async () => (await client.semaphore(name, { permits: 2 })).release(),
  elect: async () => (await client.elect(name)).release(),
  watchElection: () => client.watchElection(name).next(),
  runSingleton: () => client.runSingleton(name, () => {}),
  once: () => client.runOnce(name, () => {}),
  barrier: () => client.barrier(name, { parties: 1 }),
  queue: async () => {
    const queue = client.queue(name);
    const [job] = await Promise.all([queue.take(), queue.push("job")]);
    await job.ack();
    await queue.status();
  },
  "rate limiter": () => client.rateLimiter(name, { limit: 1, windowMs: 1_000 }).take(),
  "scheduled job": () =>
    new ScheduledJob({ client, name, next: () => null, run: () => {}, repeat: true }).runDue(1_000),
  lease: async () => {
    await using lease = await client.lease();
    await client.put(name, "1", { lease });
  },
  registry: async () => {
    await using _registration = await client.register(name, { address: "ws://here" });
    assert.is((await client.instances(name)).length, 1);
  },
  keyv: () => keyvStore(client, { space: name }).set("key", "value"),
  "rate window": () => new RateLimitStore(client, { prefix: name }).increment("secret"),
  counter: () => client.counter(name).add(),
  settings: () => client.settings<{ theme: string }>(name).set("theme", "dark"),
  "changes of locks": () =>
    client
      .machine(locks)
      .changes({ topic: `${name}:lock`, fromRevision: 1 })
      .next(),
});

test("a secret that is limited to a prefix can use the recipes only with names below it", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: admin } = await start("n1");
    for (const use of Object.values(recipesWith(admin, "b/1"))) await use();
    const limited = await connect({ secret: secretFor({ right: "write", allow: ALLOWED_RECIPES }) });
    for (const [recipe, use] of Object.entries(recipesWith(limited, "a/1"))) {
      assert.is(await use().then(() => "done", codeOfError), "done", recipe);
    }
    for (const [recipe, use] of Object.entries(recipesWith(limited, "b/1"))) {
      assert.is(await codeOf(use()), "FORBIDDEN", recipe);
    }
    const changes = limited.machine(locks).changes({ fromRevision: 1 });
    assert.is(await codeOf(changes.next()), "FORBIDDEN", "changes of all locks");
  }));

test("a secret that may use all of one secret space can use nothing of the others", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    await start("n1");
    const features = {
      keys: ["lease", "counter"],
      caches: ["keyv"],
      once: ["once"],
      "rate-limits": ["rate limiter", "rate window"],
      services: ["registry"],
    };
    for (const [space, allowed] of Object.entries(features)) {
      const uses = recipesWith(
        await connect({ secret: secretFor({ right: "write", allow: { [space]: [""] } }) }),
        space,
      );
      for (const feature of Object.values(features).flat()) {
        const code = await uses[feature]?.().then(() => "done", codeOfError);
        assert.is(code, allowed.includes(feature) ? "done" : "FORBIDDEN", `${feature} with ${space}`);
      }
    }
  }));

test("of several commands that are sent together, only those fail that the secret does not allow", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    await start("n1");
    const limited = await connect({ secret: secretFor({ right: "write", allow: { keys: ["a/"] } }) });
    await limited.put("a/0", "0");
    const keys = ["a/1", "a/2", "b/3", "a/4", "b/5", "a/6"];
    const codes = await Promise.all(keys.map((key) => limited.put(key, "1").then(() => "done", codeOfError)));
    assert.equal(codes, ["done", "done", "FORBIDDEN", "done", "FORBIDDEN", "done"]);
    const reads = await Promise.all(keys.map((key) => limited.get(key).then(() => "done", codeOfError)));
    assert.equal(reads, codes);
  }));

test("a client without a secret, or with another one, learns why it can't connect", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    await start("n1");
    for (const [secret, expected] of [
      [undefined, "SECRET_REQUIRED"],
      [createSecret(), "WRONG_SECRET"],
      [secretFor({ right: "read", expiresAt: 1 }), "SECRET_EXPIRED"],
    ] as const) {
      const client = await connect(secret === undefined ? {} : { secret });
      assert.is(await codeAfterRejection(client), expected);
    }
  }));

test("a client whose token expires connects again with a new one, and no call fails", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client: admin } = await start("n1");
    let tokens = 0;
    const secret = async (): Promise<string> => {
      tokens++;
      return admin.accessToken({ subject: "ann", allow: { keys: ["a"] }, expiresInMs: 200 });
    };
    const client = await connect({ accessToken: secret });
    for (let i = 0; tokens < 4; i++) await client.put("a", `${i}`);
  }));

test("a client that fetches tokens stays connected while the secret of the cluster is replaced, also with long tokens", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const next = createSecret();
    const names = Array.from({ length: 200 }, (_, i) => `a/${i}/of-a-user-with-many-rooms`);
    let issuer = SECRET;
    const secret = async (): Promise<string> =>
      deriveSecret(parseSecret(issuer), { right: "write", allow: { keys: names } });
    let node = await start("n1");
    const client = await connect({ accessToken: secret, timeoutMs: 60_000 });
    await client.put(names[0] ?? "", "1");
    for (const secrets of [[SECRET, next], [next, SECRET], [next]]) {
      await node.close();
      issuer = secrets[0] ?? "";
      node = await start("n1", { secret: secrets });
      await client.put(names[0] ?? "", "2");
    }
    assert.throws(() =>
      deriveSecret(parseSecret(SECRET), { right: "read", allow: { keys: [...names, "x".repeat(9_000)] } }),
    );
  }));

test("a revoked secret is rejected by all nodes, at once and after they were restarted", () =>
  withSecureCluster(2, async ({ start, connect }) => {
    const [first] = await Promise.all(["n1", "n2"].map((id) => start(id)));
    const options = { secret: secretFor({ right: "write", id: "shop" }) };
    const [client, other] = [
      await connect(options),
      await connect({ secret: secretFor({ right: "write", id: "other" }) }),
    ];
    await Promise.all([client.put("a", "1"), other.put("b", "1")]);
    await first?.client.cluster.revokeSecret("shop", { timeoutMs: 60_000 });
    assert.is(await codeAfterRejection(client), "SECRET_EXPIRED");
    await first?.close();
    await start("n1");
    assert.is(await codeAfterRejection(await connect(options)), "SECRET_EXPIRED");
    await other.put("b", "2");
  }));

test("the log names the secrets that were denied something, and those that have asked for administrative actions", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const events: NodeEvent[] = [];
    await start("n1", { onEvent: (event) => void events.push(event) });
    const reader = await connect({ secret: secretFor({ right: "read", subject: "reports" }) });
    const admin = await connect({ secret: secretFor({ right: "admin", subject: "ann" }) });
    await codeOf(reader.put("a", "1"));
    await admin.cluster.revokeSecret("lost");
    const found = events.filter(({ type }) => type === "access-denied" || type === "admin-request");
    const from = { remoteAddress: "127.0.0.1" };
    const reason = 'This requires the right "write", and the secret has "read".';
    assert.equal(found, [
      { type: "access-denied", actor: "node", peer: "client:reports", caller: "reports", ...from, reason, count: 1 },
      { type: "admin-request", request: "revoke-secret", peer: "client:ann", caller: "ann", ...from },
    ]);
  }));

test("a process that other hosts can reach does not start without a secret", () =>
  withSecureCluster(1, async ({ start }) => {
    assert.is(await codeOf(start("n1", { secret: [], host: "0.0.0.0" })), "SECRET_REQUIRED");
    await start("n1", { secret: [], host: "0.0.0.0", insecure: true });
  }));

const codeOfError = (error: { code?: string }): string => error.code ?? `${error}`;

const LONG = { timeoutMs: 60_000 };

/** Restarts all nodes one after the other, once for each list of secrets, while a client writes all the time. */
async function rotate(stages: readonly (readonly string[])[]): Promise<void> {
  await withSecureCluster(3, async ({ start, nodes, connect, peers }) => {
    const [first = [], ...later] = stages;
    await Promise.all(Object.keys(peers).map((id) => start(id, { secret: first })));
    // Clients get both secrets before the first restart, and keep them.
    const client = await connect({ timeoutMs: 60_000, secret: (stages[1] ?? []).join(",") });
    await client.put("a", "1");
    for (const secrets of later) {
      for (const id of Object.keys(peers)) {
        const others = [...nodes].filter(([other]) => other !== id);
        const write = Promise.all(
          [client, ...others.map(([, node]) => node.client)].map((one) => one.put("a", id, LONG)),
        );
        await nodes.get(id)?.close();
        await write;
        await start(id, { secret: secrets });
        await Promise.all([...nodes.values()].map((node) => node.client.put("b", id, LONG)));
      }
    }
  });
}

test("the secret of a cluster is replaced by two rolling restarts, and no call fails", () =>
  rotate(
    [[SECRET], [createSecret(), SECRET]].flatMap((secrets, i) =>
      i === 0 ? [secrets] : [secrets, secrets.slice(0, 1)],
    ),
  ));

test.slow("a cluster gets its first secret by two rolling restarts, and no call fails", () =>
  rotate([["none"], [SECRET, "none"], [SECRET]]),
);

test.run();
