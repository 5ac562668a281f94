/** How a client finds the leader, with reports from directories and nodes. */

import * as assert from "uvu/assert";
import type { ClientEnvironment } from "../../src/base/environment.ts";
import type { LinkFailure } from "../../src/client/leader-tracker.ts";
import { type Client, ConclaveError, connect, type LeaderInfo } from "../../src/client.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { NO_LEADER } from "../../src/transport/protocol/leader.ts";
import { codeOf, Events, eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { type Fakes, failing, scriptedError, silent, times, withFakes } from "./fakes.ts";

const watch = (client: Client): Events<LeaderInfo | null> => {
  const seen = new Events<LeaderInfo | null>();
  client.on("leader", (leader) => seen.add(leader));
  return seen;
};

const leads = (id: string) => (leader: LeaderInfo | null) => leader?.id === id;

const MEMBER = { role: "voter", priority: 0, incarnation: null, promotion: null } as const;

const test = virtualSuite("client: leader tracker");

test("a listener gets the leader that is known at once, and then every change", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const follower = await client();
    const early = watch(follower);
    assert.equal(early.all, [], "no leader is known yet");
    assert.equal(await early.first(1), [{ term: 1, id: "n1", url: n1.url }]);
    await follower.put("a", "1"); // It is connected to its leader, and has stopped searching.
    const late = watch(follower);
    assert.equal(late.all, [{ term: 1, id: "n1", url: n1.url }]);
    directory.push(n2.leading(2));
    directory.push({ term: 2, leader: null }); // Has no effect: the term has a leader.
    directory.push({ term: 3, leader: null });
    directory.push(n1.leading(4));
    const terms = (await late.first(4)).map((leader) => leader && [leader.term, leader.id]);
    assert.equal(terms, [[1, "n1"], [2, "n2"], null, [4, "n1"]]);
    assert.equal(follower.leader, { term: 4, id: "n1", url: n1.url });
  }));

test("a removed listener is not called again", () =>
  withFakes(async ({ client, directory, n2 }) => {
    const follower = await client();
    const other = watch(follower);
    await other.first(1);
    let calls = 0;
    const remove = follower.on("leader", () => calls++);
    remove();
    directory.push(n2.leading(2));
    await other.first(2);
    assert.is(calls, 1);
  }));

test("a report of an older term is ignored", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    directory.view = n2.leading(5);
    n2.view = n2.leading(5);
    const follower = await client();
    const seen = watch(follower);
    await seen.first(1);
    directory.push(n1.leading(4));
    directory.push(n1.leading(6));
    assert.equal(
      (await seen.first(2)).map((leader) => leader?.term),
      [5, 6],
    );
  }));

test("a newer term without a leader does not hide the leader of an older term", () =>
  withFakes(async ({ client, n1, n2 }) => {
    n2.view = { term: 9, leader: null }; // n2 is a candidate that will not be elected.
    const writer = await client({ directories: [], nodes: [n2.url] });
    await n2.subscribed.first(1);
    n2.push(n1.leading(1));
    await writer.put("a", "1");
    assert.equal(writer.leader, { term: 1, id: "n1", url: n1.url });
  }));

test("the same leader in a newer term is reported as a change", () =>
  withFakes(async ({ client, directory, n1 }) => {
    const follower = await client();
    const seen = watch(follower);
    await seen.first(1);
    directory.push(n1.leading(2));
    assert.equal(
      (await seen.first(2)).map((leader) => leader?.term),
      [1, 2],
    );
    await follower.put("a", "1");
  }));

test("commands are sent to the leader that the directory reports", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    const seen = watch(writer);
    await writer.put("a", "1");
    directory.push(n2.leading(2));
    await seen.when("n2", leads("n2"));
    await writer.put("b", "1");
    assert.equal(
      n2.batches.all.map(({ operations }) => operations),
      [["put b"]],
    );
    assert.is(n1.batches.all.length, 1);
  }));

test("commands are sent to the leader that a node reports if the directory has stopped", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    await directory.stop();
    n1.commandScript = [failing(scriptedError("NOT_LEADER"))];
    n2.view = n2.leading(2);
    n1.push(n2.leading(2));
    await writer.put("b", "1");
    assert.equal(
      n2.batches.all.map(({ operations }) => operations),
      [["put b"]],
    );
  }));

test("if the former leader does not know the new one, the client asks the other nodes", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client({ nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    n2.view = n2.leading(2);
    n1.commandScript = [times(100_000, (_batch, responder) => responder.fail(scriptedError("NOT_LEADER")))];
    await writer.put("b", "1");
    assert.is(writer.leader?.id, "n2");
  }));

/** All random delays are as short as possible. */
const WITHOUT_DELAYS: ClientEnvironment = { ...realEnvironment, random: { ...realEnvironment.random, next: () => 0 } };

/** An idle client that was connected to n1, and knows that n2 is the leader now. */
async function idleClientWithNewLeader({ client, directory, n1, n2 }: Fakes): Promise<Client> {
  const idle = await client({ directories: [directory.url], environment: WITHOUT_DELAYS });
  await idle.put("a", "1");
  const seen = watch(idle);
  n1.view = n2.leading(2);
  n2.view = n2.leading(2);
  directory.push(n2.leading(2));
  await seen.when("the new leader", leads("n2"));
  return idle;
}

test("an idle client connects to a new leader after a delay", () =>
  withFakes(async (fakes) => {
    await idleClientWithNewLeader(fakes);
    const { client, n2 } = fakes;
    // Another client, which connects for the first time, is faster.
    const busy = await client();
    await busy.put("b", "1");
    assert.is(n2.subscribed.all.length, 1);
    await n2.subscribed.first(2);
  }));

test("an idle client connects to a new leader at once when it has a call", () =>
  withFakes(async (fakes) => {
    const idle = await idleClientWithNewLeader(fakes);
    await Promise.all([
      idle.put("b", "1", { timeoutMs: 1_000 }), // Shorter than the delay of an idle client.
      idle.get("a", { timeoutMs: 1_000 }),
    ]);
    assert.is(fakes.n2.batches.all.length, 1);
  }));

test("after the leader has stopped, commands are sent to the next one", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    await n1.stop();
    n2.view = n2.leading(2);
    directory.push(n2.leading(2));
    await writer.put("b", "1");
    assert.equal(
      n2.batches.all.map(({ operations }) => operations),
      [["put b"]],
    );
  }));

test("`leader` is null after the leader has stopped or has rejected a command, until there is a new one", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    const seen = watch(writer);
    await n1.stop();
    assert.equal((await seen.first(2))[1], null);
    assert.is(writer.leader, null);
    n2.view = n2.leading(2);
    directory.push(n2.leading(2));
    await seen.when("n2", leads("n2"));
    n2.commandScript = [failing(scriptedError("NOT_LEADER"))];
    await writer.put("b", "1");
    const ids = seen.all.map((leader) => leader?.id ?? null);
    assert.equal(ids, ["n1", null, "n2", null, "n2"]);
  }));

test("reports of the nodes replace a wrong report of the directory, which is trusted again once they agree", () =>
  withFakes(async ({ client, unusedUrl, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    const seen = watch(writer);
    directory.push({ term: 2 ** 52, leader: { id: "n9", url: unusedUrl } });
    await seen.when("the wrong leader", leads("n9"));
    await writer.put("b", "1");
    assert.equal(n1.batches.all.at(-1)?.operations, ["put b"]);
    assert.equal(writer.leader, { term: 1, id: "n1", url: n1.url });
    for (const node of [n1, n2]) node.view = n2.leading(2);
    n1.push(n2.leading(2));
    await seen.when("the right leader", leads("n2"));
    await writer.put("c", "1");
    assert.equal(n2.batches.all.at(-1)?.operations, ["put c"]);
  }));

test("a client follows a new cluster at the addresses of an old one, although its terms are lower", () =>
  withFakes(async ({ client, n1, n2 }) => {
    for (const node of [n1, n2]) node.view = n1.leading(40);
    const writer = await client({ nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    for (const node of [n1, n2]) node.view = n2.leading(2);
    n1.commandScript = [failing(scriptedError("NOT_LEADER")), failing(scriptedError("NOT_LEADER"))];
    await writer.put("b", "1");
    assert.equal(n2.batches.all.at(-1)?.operations, ["put b"]);
  }));

test("a client uses its link to the leader if it can't reach the URL that the nodes report", () =>
  withFakes(async ({ client, unusedUrl, n1, n2 }) => {
    const view = { term: 1, leader: { id: "n1", url: unusedUrl } };
    for (const node of [n1, n2]) node.view = view;
    const writer = await client({ nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    assert.equal(n1.batches.all.at(-1)?.operations, ["put a"]);
  }));

test("a late report of the last leader does not replace the next one, which the directory has reported", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    const seen = watch(writer);
    directory.push(n2.leading(2));
    await seen.when("the next leader", leads("n2"));
    n1.push(n1.leading(1));
    await writer.put("b", "1");
    assert.equal(n2.batches.all.at(-1)?.operations, ["put b"]);
    assert.equal(writer.leader, { term: 2, id: "n2", url: n2.url });
  }));

test("a client remembers a limited number of nodes, and always those in its options", () =>
  withFakes(async ({ client, unusedUrl, directory, n1, n2 }) => {
    for (let i = 0; i < 1_000; i++) directory.members.push({ name: `x${i}`, url: `${unusedUrl.slice(0, -1)}${i}` });
    const writer = await client({ directories: [directory.url], nodes: [n1.url, n2.url] });
    await directory.subscribed.when("the client", () => true);
    await writer.put("a", "1");
    const reports = await writer.cluster.status();
    assert.ok(reports.length <= 128, `${reports.length} nodes are known`);
    assert.ok([n1.url, n2.url].every((url) => reports.some((report) => report.url === url)));
  }));

test("a leader that restarts in the same term is found again", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await writer.put("a", "1");
    await n1.stop();
    await n1.start();
    await writer.put("b", "1");
    assert.equal(n1.batches.all.at(-1)?.operations, ["put b"]);
  }));

test("commands that got no response from a hanging leader are sent to the next leader", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await writer.put("a", "1");
    n1.commandScript = [silent];
    const sum = writer.increment("n");
    await n1.batches.first(2);
    directory.push(n2.leading(2));
    assert.is((await sum).value, 1);
    assert.equal([n2.batches.all[0]?.session, n2.batches.all[0]?.first], [n1.opened.all[0], 2]);
  }));

for (const [observer, isOwnNode] of [
  ["another node", false],
  ["the node in the same process", true],
] as const) {
  test(`${observer} reports the next leader to a client whose leader hangs`, () =>
    withFakes(async ({ client, directory, unusedUrl, n1, n2 }) => {
      const nodes = [unusedUrl, n1.url, n2.url];
      const options = isOwnNode ? { directories: [directory.url], ownNode: n2.url } : {};
      const writer = await client({ ...options, nodes });
      await writer.put("a", "1");
      // After its restart the client has to subscribe again.
      const subscriptions = n2.subscribed.all.length;
      await n2.stop();
      await n2.start();
      await n2.subscribed.first(subscriptions + 1);
      n1.commandScript = [silent];
      const write = writer.put("b", "1");
      await n1.batches.first(2);
      n2.push(n2.leading(2));
      await write;
      assert.equal(n2.batches.all.at(-1)?.operations, ["put b"]);
    }));
}

test("a client whose leader hangs asks all nodes for the next one, in case that the directory has been cut off as well", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client({ directories: [directory.url], nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    n2.view = n2.leading(2);
    n1.commandScript = [silent];
    await writer.put("b", "1", { timeoutMs: 5_000 });
    assert.equal(n2.batches.all.at(-1)?.operations, ["put b"]);
  }));

/**
 * Starts the wait of an idle worker, to which the nodes never respond. Returns the ids of the nodes that get the wait.
 */
function startWait(client: Client, ...nodes: Fakes["n1"][]): Events<string> {
  const asked = new Events<string>();
  for (const node of nodes) node.onWait = () => asked.add(node.id);
  const request = { queue: "q", consumer: "c", count: 1 };
  client["queueContext"].waits.wait(request, new AbortController().signal).catch(() => {});
  return asked;
}

test("the open wait of an idle worker is sent once to each leader, and opens no connection to other nodes", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const asked = startWait(await client({ directories: [directory.url], nodes: [n1.url, n2.url] }), n1, n2);
    await sleep(60_000);
    assert.equal([asked.all, n2.subscribed.all], [["n1"], []]);
    directory.push(n2.leading(2));
    await sleep(20);
    assert.equal(asked.all, ["n1", "n2"]);
  }));

test("a wait that is repeated at the same node in its next term is not ended by the earlier attempt", () =>
  withFakes(async ({ client, n1 }) => {
    const asked = startWait(await client(), n1);
    await asked.first(1);
    n1.push({ term: 2, leader: null });
    n1.push(n1.leading(2));
    await asked.first(2);
    await sleep(1_000);
    assert.equal(n1.waitsEnded.all, []);
  }));

test("a client that knows only the leader fetches the members from it", () =>
  withFakes(async ({ client, n1, n2 }) => {
    n1.members = [n1, n2].map(({ id, url }) => ({ ...MEMBER, id, url }));
    const writer = await client({ directories: [], nodes: [n1.url] });
    await writer.put("a", "1");
    await n2.subscribed.first(1);
    n1.commandScript = [silent];
    const write = writer.put("b", "1");
    await n1.batches.first(2);
    n2.push(n2.leading(2));
    await write;
  }));

test("a client without directories follows a cluster whose members are all replaced, one after the other", () =>
  withFakes(async ({ client, n1, n2, unusedUrl }) => {
    const writer = await client({ directories: [], nodes: [n1.url, unusedUrl] });
    n1.members = [n1, n2].map(({ id, url }) => ({ ...MEMBER, id, url }));
    await writer.put("a", "1");
    await n2.subscribed.first(1);
    n2.view = n2.leading(2);
    await n1.stop();
    await writer.put("b", "1");
  }));

test("a client without directories asks each new leader for the members, also if the last one has not responded", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const asked = new Events<string>();
    for (const node of [n1, n2]) {
      node.membersScript = [
        () => {
          asked.add(node.id);
          return true;
        },
      ];
    }
    const writer = await client({ directories: [], nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    await Promise.all([asked.first(1), n2.subscribed.first(1)]);
    n2.push(n2.leading(2));
    assert.equal(await asked.first(2), ["n1", "n2"]);
  }));

test("a client finds the leader if one of two directories does not run", () =>
  withFakes(async ({ client, directory, unusedUrl }) => {
    for (const directories of [
      [unusedUrl, directory.url],
      [directory.url, unusedUrl],
    ]) {
      const writer = await client({ directories });
      await writer.put("a", "1");
    }
  }));

test("a client finds the leader through the nodes in its options if no directory runs", () =>
  withFakes(async ({ client, n1, n2, unusedUrl }) => {
    const writer = await client({ directories: [unusedUrl], nodes: [n2.url] });
    await writer.put("a", "1");
    assert.is(n1.batches.all.length, 1, "n2 has reported the leader");
  }));

test("a client connects to a directory that starts later", () =>
  withFakes(async ({ client, directory }) => {
    await directory.stop();
    const writer = await client();
    const write = writer.put("a", "1");
    await directory.start();
    await write;
  }));

test("a client without directories finds the leader through any node", () =>
  withFakes(async ({ client, n1, n2, unusedUrl }) => {
    const writer = await client({ nodes: [unusedUrl, n2.url] });
    await writer.put("a", "1");
    assert.is(n1.batches.all.length, 1);
    assert.is(writer.leader?.id, "n1");
  }));

test("two spellings of a URL are one node", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client({ nodes: [`${n1.url}/`, n1.url] });
    await writer.put("a", "1");
    assert.equal(
      (await writer.cluster.status()).map(({ url }) => url),
      [n1.url],
    );
  }));

test("a client does not use nodes of another cluster", () =>
  withFakes(async ({ client, n1, n2 }) => {
    await n2.stop();
    await n2.start("another");
    n2.view = n2.leading(9);
    const writer = await client({ nodes: [n2.url, n1.url], cluster: "test" });
    await writer.put("a", "1");
    assert.is(n2.subscribed.all.length, 0);
  }));

test.real("without a leader, the error and the events name every address with the reason of its failure", () =>
  withFakes(async ({ client, unusedUrl, n1, n2 }) => {
    await n2.stop();
    await n2.start("another");
    n1.view = NO_LEADER;
    const searching = await client({ nodes: [unusedUrl, n1.url, n2.url], cluster: "test" });
    const failures = new Events<LinkFailure>();
    searching.on("link-failed", (failure) => failures.add(failure));
    await failures.first(2);
    await n1.subscribed.first(1);
    const error = await searching.get("a", { timeoutMs: 300 }).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof ConclaveError);
    assert.is(error.code, "NO_LEADER");
    const { attempts } = error.details as { readonly attempts: readonly LinkFailure[] };
    const reasonOf = (url: string): string => attempts.find((attempt) => attempt.url === url)?.reason ?? "";
    assert.match(reasonOf(unusedUrl), /ECONNREFUSED|refused/i);
    assert.match(reasonOf(n2.url), /another/);
    assert.is(reasonOf(n1.url), "it knows no leader");
    for (const { url, reason } of attempts) assert.ok(error.message.includes(`${url}: ${reason}`), error.message);
    assert.equal(
      failures.all.map(({ url }) => url).sort(),
      [unusedUrl, n2.url].sort(),
      "each is reported once, although the client tries again",
    );
  }),
);

test("`status` reports every node in order, and an error for those that can't be reached", () =>
  withFakes(async ({ client, directory, n1, n2, unusedUrl }) => {
    directory.members = [
      { name: "n2", url: n2.url },
      { name: "n1", url: n1.url },
      { name: "n3", url: unusedUrl },
    ];
    const observer = await client();
    await eventually("the members", () => observer.leader !== null);
    await observer.put("a", "1");
    n2.statusScript = [silent];
    const reports = await observer.cluster.status();
    const results = reports.map((report) => [
      "error" in report ? report.error.code : report.role,
      report.id,
      report.url,
    ]);
    assert.equal(results, [
      ["follower", "n1", n1.url],
      ["TIMEOUT", "n2", n2.url],
      ["UNREACHABLE", "n3", unusedUrl],
    ]);
  }));

test("`status` reports BAD_MESSAGE for a node with an invalid response", () =>
  withFakes(async ({ client, n1 }) => {
    const observer = await client({ nodes: [n1.url] });
    n1.statusScript = [
      (_request, responder) => {
        responder.ok({ type: "done" });
        return true;
      },
    ];
    const [report] = await observer.cluster.status();
    assert.ok(report !== undefined && "error" in report);
    assert.is(report.error.code, "BAD_MESSAGE");
  }));

for (const [what, options] of [
  ["no URLs", {}],
  ["empty lists", { directories: [], nodes: [] }],
  ["an invalid URL of a directory", { directories: ["localhost"] }],
  ["a URL of a node with another protocol", { nodes: ["http://127.0.0.1:1"] }],
] as const) {
  test(`connect rejects ${what} with INVALID_ARGUMENT`, async () =>
    assert.is(await codeOf(connect(options)), "INVALID_ARGUMENT"));
}

test("a client keeps its links to the directories and the leader, and closes the others", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client({ directories: [directory.url], nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    directory.push(n2.leading(2));
    await eventually("n2", () => writer.leader?.id === "n2");
    await writer.put("b", "1");
    const subscriptions = n1.subscribed.all.length;
    directory.push(n1.leading(3));
    await eventually("n1", () => writer.leader?.id === "n1");
    await writer.put("c", "1");
    assert.ok(n1.subscribed.all.length > subscriptions, "the link to n1 is a new one");
  }));

test.run();
