/**
 * The chat example in Chromium, behind nginx with TLS, as the guide to load balancers configures both. The browsers,
 * nginx and the servers have hosts of their own. `CHAT=replicas` runs only the tests whose names match.
 */

// @slow @node-only @alone

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { connect } from "../../src/index.ts";
import { MAX_START_MS } from "../end-to-end/cluster.ts";
import { build, removeAll, SKIP_REASON } from "../package/packed.ts";
import { NO_BROWSER } from "../support/browser.ts";
import { PostgresServer } from "../support/postgres.ts";
import { type Deployment, DISCOVER_NAME, Servers } from "./chat/servers.ts";
import { type Balancing, type Nginx, NO_NGINX, ORIGIN, PUBLIC_URL, post, Site, startNginx } from "./chat/site.ts";
import { Conversation, findFailure, signUp, type User, withUser } from "./chat/users.ts";
import { hostSuite, TEST_HOST } from "./hosts.ts";
import { serveName } from "./name-server.ts";

const test = hostSuite("hosts: load balancer", async () => {
  process.once("exit", removeAll);
  return { CONCLAVE_TEST_PACKAGE: path.dirname(await build()) };
});

const DEPLOYMENTS: Readonly<Record<string, Deployment>> = {
  "one host": { row: "[one host]", layout: "ports" },
  "node:cluster": { row: "[one host]", layout: "workers" },
  "fixed hosts": { row: "[fixed hosts]", layout: "hosts" },
  "fixed hosts whose nodes share the server": { row: "[fixed hosts]", layout: "hosts", sharesServer: true },
  replicas: { layout: "hosts" },
  PostgreSQL: { row: "[PostgreSQL]", layout: "hosts" },
  "PostgreSQL with direct links": { row: "PostgreSQL with", layout: "hosts" },
};
/** The only combination in the slow tier. On one host, the actors of a killed process move without waiting for a lease. */
const SHORT = "one host, round-robin";

for (const [name, deployment] of Object.entries(DEPLOYMENTS)) {
  for (const balancing of ["round-robin", "sticky"] as const) {
    const title = `${name}, ${balancing}`;
    if (!new RegExp(process.env["CHAT"] ?? "").test(title)) continue;
    const fullName = `${title}: each message arrives once, during a rolling deployment and after a kill of the leader`;
    const skipReason = SKIP_REASON ?? NO_BROWSER ?? NO_NGINX;
    if (skipReason !== null) test.skip(fullName, skipReason);
    else (title === SHORT ? test.slow : test.full)(fullName, () => runChat(title, deployment, balancing));
  }
}

async function runChat(title: string, deployment: Deployment, balancing: Balancing): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "chat-"));
  const site = new Site();
  await serveName(DISCOVER_NAME, () => site.servers.map(({ address }) => address));
  await using database = deployment.row?.includes("PostgreSQL") ? await startPostgres() : null;
  const databaseUrl = database?.url.replace("127.0.0.1", TEST_HOST.address) ?? "";
  const servers = new Servers(site, deployment, folder, process.env["CONCLAVE_TEST_PACKAGE"] ?? "", databaseUrl);
  try {
    await servers.startAll();
    const nginx = await startNginx(site, folder, servers.addresses, balancing);
    await checkLogins();
    await withUser(site.addVisitor("ann"), folder, (ann) =>
      withUser(site.addVisitor("bob"), folder, async (bob) => {
        // One after the other, or one browser could take all turns of a server in the round-robin.
        for (const user of [ann, bob]) await enter(user, servers, nginx, balancing);
        test.note([title, ...(await talkThroughFailures([ann, bob], servers, nginx))]);
      }),
    );
    await servers.checkCommandLine(site.addVisitor("operator"), nginx);
    assert.is(servers.errors, "");
  } catch (error) {
    console.error(`The servers have printed:\n${servers.errors}`);
    throw error;
  } finally {
    await servers.close();
    rmSync(folder, { recursive: true });
  }
}

function startPostgres(): Promise<PostgresServer> {
  const rules = path.join(os.tmpdir(), "pg_hba.conf");
  writeFileSync(rules, "host all all all scram-sha-256\n");
  return PostgresServer.start({ listen_addresses: `127.0.0.1,${TEST_HOST.address}`, hba_file: rules });
}

/** Uses up the attempts of the test's own address. The browsers have other addresses, and must still get in. */
async function checkLogins(): Promise<void> {
  for (const origin of ["https://other.example.com", ORIGIN.replace("https", "http")])
    assert.is(await post("/log-in", { origin }), 403, origin);
  const statuses = [];
  for (let i = 0; i < 11; i++)
    statuses.push(await post("/log-in", { origin: ORIGIN, "x-forwarded-for": `10.1.1.${i}` }));
  assert.equal(statuses, [...Array(10).fill(400), 429]);
}

/** Signs up, and checks that the browser gets to the servers only as nginx chooses them. */
async function enter(user: User, { addresses }: Servers, nginx: Nginx, balancing: Balancing): Promise<void> {
  for (const address of addresses)
    assert.match(await findFailure(user, `http://${address}/`), "ERR_ADDRESS_UNREACHABLE");
  await signUp(user);
  const [cookie] = await user.page.context().cookies();
  assert.equal([cookie?.secure, cookie?.httpOnly], [true, true]);
  assert.is(nginx.listServersOf(user.host).length, balancing === "sticky" ? 1 : addresses.length);
}

/** @returns the measurements */
async function talkThroughFailures(users: readonly [User, User], servers: Servers, nginx: Nginx): Promise<string[]> {
  const tls = { ca: nginx.certificateFile };
  await using client = await connect({ nodes: [PUBLIC_URL], secret: servers.secret, tls, timeoutMs: MAX_START_MS });
  const conversation = new Conversation(users, client);
  const untilBothHeard = (): Promise<void> => conversation.untilBothHeard();
  const calm = await conversation.during(untilBothHeard);
  const deployed = await conversation.during(() => servers.deploy(untilBothHeard));
  const killed = await conversation.during(async () => {
    await untilBothHeard();
    const slot = await servers.killLeader();
    await untilBothHeard();
    await servers.start(slot);
    await untilBothHeard();
  });
  for (const { dials, requests, errors } of users) {
    assert.equal([...new Set(dials)], [PUBLIC_URL]);
    assert.is(
      requests.filter((url) => url === `${ORIGIN}/`).length,
      2,
      "the page has loaded only before and at the login",
    );
    assert.equal(errors, []);
  }
  return [`  no failure: ${calm}`, `  rolling deployment: ${deployed}`, `  killed leader: ${killed}`];
}

test.run();
