/** The live page of `conclave ui`, over HTTP: its responses, and the requests that it accepts. */

// @heavy

import { request } from "node:http";
import * as assert from "uvu/assert";
import type { Listing, LiveData } from "../../../src/live-page/protocol.ts";
import { serveLivePage } from "../../../src/tools/cli/page/server.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import type { Recording } from "../../../src/transport/protocol/recording.ts";
import { suite } from "../../support/suite.ts";

const test = suite("live page: server");

const withPage = (
  name: string,
  body: (url: string, cluster: Awaited<ReturnType<typeof testCluster>>) => Promise<void>,
  nodes = 1,
) =>
  test(name, async () => {
    await using cluster = await testCluster({ nodes });
    const page = await serveLivePage({ client: cluster.client, urls: [], supervisor: null });
    try {
      await body(page.url, cluster);
    } finally {
      await page.close();
    }
  });

const readData = async (url: string, query = ""): Promise<LiveData> =>
  (await (await fetch(`${url}/data?${query}`)).json()) as LiveData;

withPage("the data has the keys with a prefix", async (url, { client }) => {
  await client.put("a/text", "hello");
  await client.put("a/bytes", Uint8Array.of(1, 255));
  const lease = await client.lease();
  await client.put("workers/1", "idle", { lease });
  await client.put("workers/2", "gone", { ttlMs: 60_000 });

  const { keys } = await readData(url);
  assert.equal(
    keys.items?.map(({ key, value, ttlMs, isLeased }) => `${key} ${value}${ttlMs ? " ttl" : isLeased ? " lease" : ""}`),
    ["a/bytes 0x01ff", "a/text hello", "workers/1 idle lease", "workers/2 gone ttl"],
  );

  const filtered = await readData(url, "prefix=a");
  assert.is(filtered.keys.items?.length, 2);
});

withPage("a request for a listing runs no command that changes something", async (url, { client }) => {
  const read = (command: unknown) => fetch(`${url}/listing?command=${encodeURIComponent(JSON.stringify(command))}`);
  await client.lock("invoices");
  const { tables } = (await (await read(["locks"])).json()) as Listing;
  assert.equal(tables[0]?.rows[0]?.cells[0], { text: "invoices", link: ["holders", "invoices"] });
  for (const command of [["put", "a", "b"], ["pause-queue", "mails"], [], ["locks", 1], "locks"]) {
    assert.is(await (await read(command)).text(), "This is not a listing.");
  }
});

withPage("keys are read in pages", async (url, { client }) => {
  await Promise.all(Array.from({ length: 201 }, (_, i) => client.put(`k${String(i).padStart(3, "0")}`, "")));
  const { keys } = await readData(url);
  assert.equal([keys.items?.length, keys.more], [200, true]);
  const next = await readData(url, "after=k199");
  assert.equal([next.keys.items?.map(({ key }) => key), next.keys.more], [["k200"], false]);
});

withPage(
  "actions are accepted only from the page itself, and only with a bounded body",
  async (url, { client }) => {
    const { origin } = new URL(url);
    const post = async (from: string | null, body: string): Promise<string> => {
      const headers = from === null ? {} : { origin: from };
      const response = await fetch(`${url}/actions`, { method: "POST", headers, body });
      return `${response.status} ${(await response.text()).trim()}`;
    };
    const demotion = JSON.stringify({ type: "remove", id: "n3" });
    for (const foreign of [null, "null", "https://example.org", origin.replace("127.0.0.1", "localhost")]) {
      assert.is(await post(foreign, demotion), "403 Only this page may send actions.");
    }
    assert.match(await post(origin, "{}"), /^502 This is not an action/);
    assert.match(await post(origin, '{"type":"kill","id":"n1"}'), /^502 Only "conclave start" can kill a node/);
    assert.match(await post(origin, '{"type":"command","command":["backup","a"]}'), /^502 Unknown command/);
    assert.match(await post(origin, " ".repeat(70_000)), /^413 /);
    assert.is((await fetch(`${url}/actions`)).status, 405);
    assert.is((await client.cluster.members()).length, 3);
    assert.is(await post(origin, demotion), "200 ");
    assert.is((await client.cluster.members()).length, 2);
  },
  3,
);

withPage("a web site that gives its own name the address of this computer reads and changes nothing", async (url) => {
  const { port } = new URL(url);
  const statusOf = (name: string, method: string, path: string) =>
    new Promise((resolve, reject) => {
      const headers = { host: `${name}:${port}`, origin: `http://${name}:${port}`, "content-length": 0 };
      const sent = request({ port, host: "127.0.0.1", method, path, headers }, (response) => {
        response.resume();
        resolve(response.statusCode);
      });
      sent.on("error", reject).end();
    });
  for (const path of ["/ui", "/ui/data", "/ui/listing", "/ui/access", "/ui/recording", "/ui/actions"]) {
    const method = path === "/ui/actions" ? "POST" : "GET";
    assert.is(await statusOf("evil.example", method, path), 403, path);
    assert.is.not(await statusOf("localhost", method, path), 403, path);
  }
});

withPage("with a secret from a data directory or a database, the address has a password", async (_, { client }) => {
  const page = await serveLivePage({ client, urls: [], supervisor: null, hasStoredSecret: true });
  try {
    assert.is((await fetch(`${new URL(page.url).origin}/ui/data`)).status, 404);
    assert.is((await fetch(`${page.url}/data`)).status, 200);
  } finally {
    await page.close();
  }
});

withPage("no other web site can load a response as a script", async (url) => {
  for (const path of ["", "/data", "/listing", "/access"]) {
    const { headers } = await fetch(url + path);
    const values = ["cross-origin-resource-policy", "x-content-type-options"].map((name) => headers.get(name));
    assert.equal(values, ["same-origin", "nosniff"], path);
  }
});

withPage("the page may run only its own script, and send requests only to its own server", async (url) => {
  const policy = (await fetch(url)).headers.get("content-security-policy") ?? "";
  assert.match(policy, /script-src 'sha256-[^' ]+';.*connect-src 'self';.*frame-ancestors 'none'$/);
  assert.not.match(policy, "unsafe");
});

withPage(
  "an open page continues after `conclave ui` was restarted",
  async (_, { client }) => {
    const urls = (await client.cluster.members()).map((member) => member.url);
    const restarted = await serveLivePage({ client, urls, supervisor: null });
    try {
      const { id } = (await (await fetch(`${restarted.url}/recording?node=n2&after=0`)).json()) as Recording;
      assert.is(id, "n2");
      assert.is(await (await fetch(`${restarted.url}/recording?node=n9`)).text(), "n9 is not a member.");
    } finally {
      await restarted.close();
    }
  },
  3,
);

test.run();
