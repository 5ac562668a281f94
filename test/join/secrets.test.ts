/** Clusters with secrets: who may connect, and what each secret allows. Real sockets and TLS. */

// @heavy

import * as assert from "uvu/assert";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { createSecret, type NodeEvent } from "../../src/index.ts";
import { toLogEvent } from "../../src/join/warnings.ts";
import { deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { connectTo } from "../support/browsers.ts";
import { codeOf } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { codeAfterRejection, outcomeOf, SECRET, secretFor, tokenFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("embed: secrets");

test("a read secret can read and watch, and not change anything", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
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

test("a token for a prefix can read only the keys and changes below it", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    const { client: admin } = await start("n1");
    await admin.put("b/secret", "1");
    const user = await connectBrowser(tokenFor("ann", { keys: ["a/"] }));
    await admin.put("a/1", "1");
    const { entries } = await user.list("a/");
    assert.equal(
      entries.map(({ key }) => key),
      ["a/1"],
    );
    const watch = user.watchPrefix("a/");
    assert.is((await watch.next()).value?.key, "a/1");
    await admin.put("b/secret", "2");
    await admin.put("a/2", "2");
    assert.is((await watch.next()).value?.key, "a/2");
    await watch.return?.();
    const attempts: Record<string, () => Promise<unknown>> = {
      get: () => user.get("b/secret"),
      list: () => user.list(""),
      "list of a shorter prefix": () => user.list("a"),
      watch: () => user.watchPrefix("").next(),
      subscribe: () => user.subscribe("a/1", () => {}),
    };
    for (const [name, attempt] of Object.entries(attempts)) assert.is(await codeOf(attempt()), "FORBIDDEN", name);
  }));

test("of several reads that are sent together, only those fail that the token does not allow", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    await start("n1");
    const user = await connectBrowser(tokenFor("ann", { keys: ["a/"] }));
    await user.get("a/0");
    const keys = ["a/1", "a/2", "b/3", "a/4", "b/5", "a/6"];
    const codes = await Promise.all(keys.map((key) => outcomeOf(user.get(key))));
    assert.equal(codes, ["done", "done", "FORBIDDEN", "done", "FORBIDDEN", "done"]);
  }));

test("a client without a secret, or with another one, learns why it can't connect", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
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

test.virtual("a page whose tokens expire gets new ones, and no call fails", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    const { client: admin } = await start("n1");
    let tokens = 0;
    const browser = await connectBrowser(() => {
      tokens++;
      return admin.accessToken({ subject: "ann", allow: { keys: ["a"] }, expiresInMs: 4_000 });
    });
    while (tokens < 4) await Promise.all([browser.get("a"), sleep(100)]);
  }),
);

test.virtual(
  "a page that fetches tokens keeps working while the secret of the cluster is replaced, also with long tokens",
  () =>
    withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
      const next = createSecret();
      const names = Array.from({ length: 200 }, (_, i) => `a/${i}/of-a-user-with-many-rooms`);
      let node = await start("n1");
      let gateway = new BrowserGateway(node.client);
      const accessToken = (): string => node.client.accessToken({ allow: { keys: names }, expiresInMs: 600_000 });
      await using browser = await connectTo(
        { acceptSocket: (socket) => gateway.acceptSocket(socket) },
        { accessToken },
      );
      await browser.get(names[0] ?? "");
      for (const secret of [[SECRET, next], [next, SECRET], [next]]) {
        await node.close();
        node = await start("n1", { secret });
        gateway = new BrowserGateway(node.client);
        await browser.get(names[0] ?? "");
      }
      assert.throws(
        () => deriveSecret(parseSecret(SECRET), { right: "read", allow: { keys: [...names, "x".repeat(9_000)] } }),
        /Allow a common prefix/,
      );
    }),
);

test("a revoked secret is rejected by all nodes, at once and after they were restarted", () =>
  withNodes({ nodes: 2, secret: SECRET }, async ({ start, connect }) => {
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
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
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
      toLogEvent({
        type: "access-denied",
        actor: "node",
        peer: "client:reports",
        caller: "reports",
        ...from,
        reason,
        count: 1,
      }),
      toLogEvent({ type: "admin-request", request: "revoke-secret", peer: "client:ann", caller: "ann", ...from }),
    ]);
  }));

test("a process that other hosts can reach does not start without a secret", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    assert.is(await codeOf(start("n1", { secret: [], host: "0.0.0.0" })), "SECRET_REQUIRED");
    await start("n1", { secret: [], host: "0.0.0.0", insecure: true });
  }));

const LONG = { timeoutMs: 60_000 };

/** Restarts all nodes one after the other, once for each list of secrets, while a client writes all the time. */
async function rotate(stages: readonly (readonly string[])[]): Promise<void> {
  await withNodes({ nodes: 3, secret: SECRET }, async ({ start, nodes, connect, peers }) => {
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
