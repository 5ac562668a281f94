/**
 * The chat example in Chromium, behind nginx with TLS, as the guide to load balancers configures both. The browsers,
 * nginx and the servers have hosts of their own. `CHAT=replicas` runs only the tests whose names match.
 */

// @slow @node-only @alone

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { type Client, connect } from "../../src/index.ts";
import { MAX_START_MS } from "../end-to-end/cluster.ts";
import { signUp } from "../examples/chat-page.ts";
import { build, removeAll, SKIP_REASON } from "../package/packed.ts";
import { NO_BROWSER } from "../support/browser.ts";
import { PostgresServer } from "../support/postgres.ts";
import { Conversation } from "./chat/conversation.ts";
import { whileFrozen, whileHidden } from "./chat/ordinary-browser.ts";
import { type Deployment, DISCOVER_NAME, Servers, SLOTS } from "./chat/servers.ts";
import { type Balancing, type Nginx, NO_NGINX, ORIGIN, PUBLIC_URL, post, Site, startNginx } from "./chat/site.ts";
import {
  checkNoLeave,
  checkNoMistake,
  findFailure,
  startRecording,
  takeLists,
  type User,
  untilListed,
  withOrdinaryUser,
  withUser,
} from "./chat/users.ts";
import { cut, heal, hostSuite, TEST_HOST } from "./hosts.ts";
import { serveName } from "./name-server.ts";

const test = hostSuite("hosts: load balancer", async () => {
  process.once("exit", removeAll);
  return { CONCLAVE_TEST_PACKAGE: path.dirname(await build()) };
});

const DEPLOYMENTS: Readonly<Record<string, Deployment>> = {
  "one host": { row: "[one host]", layout: "ports" },
  "node:cluster": { row: "[one host]", layout: "workers" },
  "fixed hosts": { row: "[fixed hosts]", layout: "hosts" },
  replicas: { layout: "hosts" },
  PostgreSQL: { row: "PostgreSQL with", layout: "hosts" },
  "PostgreSQL with direct links": { row: "[PostgreSQL]", layout: "hosts" },
};
/** The only combination in the slow tier. On one host, the actors of a killed process move without waiting for a lease. */
const SHORT = "one host, round-robin";

const OFFLINE_MS = 60_000;
/** A gateway notices a silent page within 75 s, and its user leaves 10 s later. The rest is for a busy host. */
const MAX_LEAVE_MS = 120_000;

function addTest(title: string, behaviour: string, body: () => Promise<void>): void {
  if (!new RegExp(process.env["CHAT"] ?? "").test(title)) return;
  const skipReason = SKIP_REASON ?? NO_BROWSER ?? NO_NGINX;
  if (skipReason !== null) test.skipSlow(`${title}: ${behaviour}`, skipReason);
  else (title === SHORT ? test.slow : test.full)(`${title}: ${behaviour}`, body, { timeoutMs: 900_000 });
}

for (const [name, deployment] of Object.entries(DEPLOYMENTS)) {
  for (const balancing of ["round-robin", "sticky"] as const) {
    const title = `${name}, ${balancing}`;
    addTest(title, "each message arrives once, during a rolling deployment and after a kill of the leader", () =>
      withChat(deployment, balancing, async (chat) => {
        const { site, folder, servers, nginx } = chat;
        await checkLogins();
        await withUser(site.addVisitor("ann"), folder, (ann) =>
          withUser(site.addVisitor("bob"), folder, async (bob) => {
            // One after the other, or one browser could take all turns of a server in the round-robin.
            for (const user of [ann, bob]) await enter(user, servers, nginx, balancing);
            test.note([title, ...(await talkThroughFailures([ann, bob], chat))]);
          }),
        );
        await servers.checkCommandLine(site.addVisitor("operator"), nginx);
      }),
    );
  }
}

addTest(
  "three users",
  "each line shows once and the list of users ends right, with killed servers, a deployment, a hidden tab, a slow link and a minute offline",
  () =>
    withChat({ layout: "hosts" }, "round-robin", (chat) =>
      withUser(chat.site.addVisitor("ann"), chat.folder, (ann) =>
        withUser(chat.site.addVisitor("bob"), chat.folder, (bob) =>
          withOrdinaryUser(chat.site.addVisitor("cat"), chat.folder, async (cat) =>
            test.note(["three users", ...(await talkWithBadClients(ann, bob, cat, chat))]),
          ),
        ),
      ),
    ),
);

interface Chat {
  readonly site: Site;
  readonly folder: string;
  readonly servers: Servers;
  readonly nginx: Nginx;
}

async function withChat(
  deployment: Deployment,
  balancing: Balancing,
  body: (chat: Chat) => Promise<void>,
): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "chat-"));
  const site = new Site();
  await serveName(DISCOVER_NAME, () => site.servers.map(({ address }) => address));
  await using database = deployment.row?.includes("PostgreSQL") ? await startPostgres() : null;
  const databaseUrl = database?.url.replace("127.0.0.1", TEST_HOST.address) ?? "";
  const servers = new Servers(site, deployment, folder, process.env["CONCLAVE_TEST_PACKAGE"] ?? "", databaseUrl);
  try {
    await servers.startAll();
    await body({ site, folder, servers, nginx: await startNginx(site, folder, servers.addresses, balancing) });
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
  await signUp(user.page, ORIGIN, user.host.name);
  const [cookie] = await user.page.context().cookies();
  assert.equal([cookie?.secure, cookie?.httpOnly], [true, true]);
  assert.is(nginx.listServersOf(user.host).length, balancing === "sticky" ? 1 : addresses.length);
}

const connectThroughNginx = ({ servers: { secret }, nginx }: Chat): Promise<Client> =>
  connect({ nodes: [PUBLIC_URL], secret, tls: { ca: nginx.certificateFile }, timeoutMs: MAX_START_MS });

async function checkPages(users: readonly User[]): Promise<void> {
  for (const user of users) {
    assert.equal([...new Set(user.dials)], [PUBLIC_URL]);
    const loads = user.requests.filter((url) => url === `${ORIGIN}/`);
    assert.is(loads.length, 2, "the page has loaded only before and at the login");
    await checkNoMistake(user);
  }
}

/** @returns the measurements */
async function talkThroughFailures(users: readonly User[], chat: Chat): Promise<string[]> {
  const { servers } = chat;
  await using client = await connectThroughNginx(chat);
  const conversation = new Conversation(client);
  await startRecording(users);
  const calm = await conversation.during(users, (untilHeard) => untilHeard());
  const deployed = await conversation.during(users, (untilHeard) => servers.deploy(untilHeard));
  await checkNoLeave(users);
  const killed = await conversation.during(users, async (untilHeard) =>
    servers.crash(await servers.findLeader(), untilHeard),
  );
  await untilListed(users);
  await checkPages(users);
  return [`  no failure: ${calm}`, `  rolling deployment: ${deployed}`, `  killed leader: ${killed}`];
}

/** Ann has no trouble of her own. Bob has a slow link, which also fails. Cat hides her tab. @returns the measurements */
async function talkWithBadClients(ann: User, bob: User, cat: User, chat: Chat): Promise<string[]> {
  const { servers, site } = chat;
  const users = [ann, bob, cat];
  const notes: string[] = [];
  const noteLists = async (title: string): Promise<void> => {
    await untilListed(users);
    const [lists] = await Promise.all(users.map(takeLists));
    notes.push(`  ${title}; ann has listed: ${lists?.join(", ")}`);
  };
  bob.host.limitUplink(0.4);
  bob.host.limitDownlink(0.4);
  for (const { page, host } of users) await signUp(page, ORIGIN, host.name);
  await using client = await connectThroughNginx(chat);
  // With long lines, the history takes two seconds on the slow link.
  const conversation = new Conversation(client, " and so on".repeat(95));
  await startRecording(users);

  // Each server in turn, to hit the leader, the room, and the gateway of each user.
  const killed = await conversation.during(users, async (untilHeard) => {
    for (const slot of SLOTS) await servers.crash(slot, untilHeard);
  });
  await noteLists(`killed servers: ${killed}`);

  await whileHidden(cat.page, async (readPauseMs) => {
    const deployed = await conversation.during([ann, bob], (untilHeard) => servers.deploy(untilHeard), [cat]);
    notes.push(`  rolling deployment: ${deployed}`);

    cut([bob.host], [site.proxy]);
    const minute = sleep(OFFLINE_MS);
    const early = await conversation.type(bob); // The page still trusts its connection.
    await bob.page.getByText("You are offline").waitFor();
    // The banner takes 12 s, so a leave that the deployment has caused would show by now.
    await checkNoLeave(users);
    const late = await conversation.type(bob);
    await conversation.say(ann, [ann, cat]);
    await minute;
    await conversation.say(ann, [ann, cat]);
    assert.equal(await bob.page.locator("#outbox small").allInnerTexts(), ["Sending…", "Sending…"]);
    const healedMs = performance.now();
    heal();
    await conversation.untilShown([early, late], users);
    const backMs = Math.round(performance.now() - healedMs);
    await bob.page.getByText("You are offline").waitFor({ state: "detached" });
    await untilListed(users);
    const lists = await takeLists(ann);
    assert.ok(
      lists.every((list) => /^ann .*cat$/.test(list)),
      `the hidden tab has stayed: ${lists}`,
    );
    notes.push(`  a minute offline: the lines came ${backMs} ms later; ann has listed: ${lists.join(", ")}`);

    // Chromium runs the timers at each full minute, so the longest pause so far depends on when the tab was hidden.
    while ((await readPauseMs()) <= 25_000) await sleep(1_000);
    notes.push(`  hidden tab: its timers have paused for up to ${await readPauseMs()} ms`);
    await whileFrozen(cat.page, async () => {
      await untilListed([ann, bob], MAX_LEAVE_MS);
      await conversation.say(bob, [ann, bob]);
    });
  });
  await conversation.say(ann, users);
  await conversation.say(cat, users);
  await noteLists("frozen tab");
  await checkPages(users);

  const unpluggedMs = performance.now();
  cat.host.unplug();
  await untilListed([ann, bob], MAX_LEAVE_MS);
  await conversation.say(bob, [ann, bob]);
  await conversation.checkHistory();
  await checkPages([ann, bob]);
  return [...notes, `  closed laptop: cat has left after ${Math.round(performance.now() - unpluggedMs)} ms`];
}

test.run();
