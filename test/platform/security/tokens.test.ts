/** Every method of a client, called with the token of an end user. `declarations.test.ts` sends the raw messages. */

import * as assert from "uvu/assert";
import { type Allow, type Client, defineActor } from "../../../src/index.ts";
import { NOT_FOR_TOKENS } from "../../../src/platform/security/rights.ts";
import { Events, eventually } from "../../support/network.ts";
import { outcomeOf, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";

const test = suite("security: tokens");

const ALL: Allow = { keys: [""], topics: [""], actors: [""] };
const room = defineActor({ name: "room", state: () => ({}), methods: { greet: ({ caller }) => caller } });

const first = (items: AsyncIterable<unknown>) => items[Symbol.asyncIterator]().next();

/** The calls of each method that no token can make. */
const FORBIDDEN: Readonly<Record<string, (client: Client) => readonly Promise<unknown>[]>> = {
  put: (c) => [c.put("a", "1")],
  delete: (c) => [c.delete("a")],
  deletePrefix: (c) => [c.deletePrefix("a")],
  cas: (c) => [c.cas("a", { value: "1" }, "2")],
  increment: (c) => [c.increment("a")],
  append: (c) => [c.append("a", "1")],
  transaction: (c) => [c.transaction({ then: [{ get: "a" }] })],
  counter: (c) => [c.counter("a").add()],
  settings: (c) => [c.settings("a/").set("b", 1)],
  lock: (c) => [c.lock("a")],
  tryLock: (c) => [c.tryLock("b")],
  semaphore: (c) => [c.semaphore("a", { permits: 2 })],
  elect: (c) => [c.elect("a")],
  watchElection: (c) => [first(c.watchElection("a"))],
  runSingleton: (c) => [c.runSingleton("a", () => {})],
  runOnce: (c) => [c.runOnce("a", () => {})],
  rateLimiter: (c) => [c.rateLimiter("a", { limit: 1, windowMs: 1_000 }).take("b")],
  lease: (c) => [c.lease()],
  register: (c) => [c.register("a", { address: "b" })],
  instances: (c) => [c.instances("a")],
  watchInstances: (c) => [first(c.watchInstances("a"))],
  cluster: (c) => [c.cluster.revokeSecret("ann"), c.cluster.transferLeadership()],
  actors: (c) => [c.actors.status(), first(c.actors.list(room)), c.actors.abort(room, "1")],
  queue: (c) => {
    const queue = c.queue("a");
    const working = new Promise((_, onError) => queue.work(() => {}, { onError }));
    return [queue.push(1), queue.take(), queue.getJob("1"), queue.result("1"), queue.getJobCounts(), working];
  },
  publish: (c) => [c.publish("a", 1)],
  presence: (c) => [c.presence("a"), c.presence("b", { value: 1 })],
  barrier: (c) => [c.barrier("a", { parties: 2 })],
  command: (c) => [c.command(new Uint8Array())],
  query: (c) => [c.query(new Uint8Array())],
};
const ALLOWED = ["get", "list", "watch", "subscribe", "actor"];
const LOCAL_OR_INTERNAL = ["constructor", "accessToken", "leader", "on", "close", "messenger", "machine"];

test.virtual("every call that a token can't make fails with FORBIDDEN and advice, and leaves the client usable", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const node = await start("n1", { actors: [room], machine: () => new Tape() });
    await node.client.put("a", "1");
    const eve = await connect({ accessToken: tokenFor("eve", ALL) });
    const own = Object.getPrototypeOf(eve);
    const methods = [own, Object.getPrototypeOf(own)].flatMap(Object.getOwnPropertyNames);
    assert.equal(
      methods.filter((name) => ![...Object.keys(FORBIDDEN), ...ALLOWED, ...LOCAL_OR_INTERNAL].includes(name)),
      [],
    );

    for (const [name, call] of Object.entries(FORBIDDEN)) {
      for (const [i, result] of (await Promise.allSettled(call(eve))).entries()) {
        const error = result.status === "rejected" ? result.reason : null;
        assert.ok(
          error?.code === "FORBIDDEN" && error.message.includes(NOT_FOR_TOKENS),
          `${name}, call ${i}: ${error}`,
        );
      }
    }

    const messages = new Events<unknown>();
    await eve.subscribe("news", (message) => messages.add(message));
    await node.client.publish("news", 7);
    assert.equal(await messages.first(1), [7]);
    assert.equal([await eve.counter("a").get(), (await eve.list("")).entries.length], [1, 1]);
    assert.is((await eve.watch("", { fromRevision: 1 }).next()).value.key, "a");
    assert.is(await eve.actor(room, "1").greet(), "eve");
  }),
);

test.virtual("a token that names queues or writes in `allow` causes a warning, and allows neither", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1");
    const warnings: unknown[] = [];
    const { emitWarning } = process;
    process.emitWarning = (text) => void warnings.push(text);
    afterTest(() => {
      process.emitWarning = emitWarning;
    });
    const allow = { queues: [""], keys: { write: [""] } } as never;
    const eve = await connect({ accessToken: client.accessToken({ allow, expiresInMs: 60_000 }) });
    assert.equal(
      warnings,
      ["queues", "keys.write"].map((path) => `\`allow.${path}\` allows nothing. ${NOT_FOR_TOKENS}`),
    );
    for (const call of [eve.queue("a").push(1), eve.put("a", "1"), eve.get("a")].map(outcomeOf))
      assert.is(await call, "FORBIDDEN");
  }),
);

test.virtual(
  "revoking a secret ends its tokens, sessions, locks and leased keys at once, and those of no other secret",
  () =>
    withSecureCluster(1, async ({ start, connect }) => {
      const { client: server, status } = await start("n1");
      const connectAs = (id: string) => connect({ secret: secretFor({ right: "write", id }) });
      const [shop, other] = [await connectAs("shop"), await connectAs("other")];
      const user = await connect({ accessToken: shop.accessToken({ allow: ALL, expiresInMs: 600_000 }) });
      const options = { ttlMs: 86_400_000 };
      const held = await Promise.all([shop.lock("a", options), other.lock("b", options)]);
      await shop.put("leased", "1", { lease: await shop.lease(options) });
      assert.ok(await user.get("leased"));
      await server.cluster.revokeSecret("shop");
      const free = await Promise.all(["a", "b"].map(async (name) => (await server.tryLock(name)) !== null));
      assert.equal([free, await server.get("leased"), status().sessions], [[true, false], null, 2]);
      assert.is(await outcomeOf(user.get("leased")), "SECRET_EXPIRED");
      await eventually("the signal", () => held[0].signal.aborted);
      assert.not(held[1].signal.aborted);
    }),
);

test.run();
