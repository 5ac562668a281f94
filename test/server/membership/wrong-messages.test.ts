/**
 * Whole nodes get responses and messages about membership that no correct member sends. The golden scripts have the
 * rest.
 */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import {
  createMember,
  EntryKind,
  encodeConfiguration,
  logIndex,
  type Member,
  type Message,
  term,
} from "../../../src/raft/index.ts";
import type { JoinRequest } from "../../../src/server/membership/membership-changes.ts";
import { NODE_ACTOR, nodeProtocol } from "../../../src/transport/protocol/node.ts";
import { encodeMessage } from "../../../src/transport/protocol/raft-codec.ts";
import { Events } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { FakeMember } from "../fake-member.ts";

const test = virtualSuite("node: wrong messages about membership");

const withIdleNodes = (body: (cluster: Nodes) => Promise<void>) => () => withNodes({ nodes: 2 }, body);

/** Starts n1, which joins through a process that responds with these errors, and then never. */
async function joinWithResponses(cluster: Nodes, errors: ConclaveError[]) {
  const requests = new Events<JoinRequest>();
  const url = cluster.urlOf("n2");
  const system = cluster.system({ name: "n2", url, incarnation: "of n2" });
  system.spawn(NODE_ACTOR, nodeProtocol, () => (batch) => {
    for (const delivery of batch) {
      if (delivery.type !== "message" || delivery.message.type !== "join") continue;
      requests.add(delivery.message);
      const error = errors.shift();
      if (error !== undefined) delivery.responder?.fail(error);
    }
  });
  await system.listen({ host: "127.0.0.1", port: Number(new URL(url).port) });
  await cluster.startServer("n1", { joinUrls: [url] });
  return { requests, n1: cluster.ref(system, "n1") };
}

/** n2 leads just long enough to send n1 these configurations. It commits all but the last one. */
async function joinWithLog(cluster: Nodes, getLog: (n1: Member, n2: Member) => Member[][]) {
  const { requests, n1 } = await joinWithResponses(cluster, []);
  const { url, incarnation } = await requests.when("a request", () => true);
  const leader = { ...createMember("n2", cluster.urlOf("n2"), "voter"), incarnation: "of n2" };
  const entries = getLog({ ...createMember("n1", url, "learner"), incarnation }, leader).map((members, i) => ({
    index: logIndex(i + 1),
    term: term(1),
    kind: EntryKind.configuration,
    data: encodeConfiguration({ members }),
  }));
  const head = { term: term(1), prevLogIndex: logIndex(0), prevLogTerm: term(0) };
  const leaderCommit = logIndex(entries.length - 1);
  n1.tell({ type: "raft", packed: encodeMessage({ type: "append-entries", ...head, entries, leaderCommit }) });
  await sleep(100);
  assert.is(cluster.server("n1").status().lastIndex, entries.length);
  return { requests, n1 };
}

const getJoinEvents = (cluster: Nodes) => cluster.eventsOf("n1").all.filter(({ type }) => type.startsWith("join"));

const requestVote = (number: number): Message => ({
  type: "request-vote",
  term: term(number),
  isPreVote: false,
  isTransfer: true,
  lastLogIndex: logIndex(1_000),
  lastLogTerm: term(10),
});

test(
  "a joining node ignores a named leader whose URL is invalid or its own",
  withIdleNodes(async (cluster) => {
    const errors = ["x", cluster.urlOf("n1"), ""].map((url) => {
      const view = { term: 1, leader: { id: "n3", url } };
      return new ConclaveError("NOT_LEADER", "It does not lead.", { details: { view } });
    });
    const { requests } = await joinWithResponses(cluster, errors);
    await requests.until("four requests", () => requests.all.length === 4);
    assert.equal(getJoinEvents(cluster), [{ type: "joining", through: cluster.urlOf("n2") }]);
  }),
);

test(
  "a joining node reports a repeated rejection once, and does not report a request that its stop ends",
  withIdleNodes(async (cluster) => {
    const error = new ConclaveError("FORBIDDEN", "n1 was removed from the cluster.");
    const { requests } = await joinWithResponses(cluster, [error, error, error]);
    await requests.until("four requests", () => requests.all.length === 4);
    await cluster.stop("n1");
    await sleep(10_000);
    assert.equal(
      getJoinEvents(cluster).map(({ type }) => type),
      ["joining", "join-rejected"],
    );
  }),
);

test(
  "a node without a leader asks again while the entry that adds it is not committed",
  withIdleNodes(async (cluster) => {
    const { requests } = await joinWithLog(cluster, (n1, n2) => [[n2], [n1, n2]]);
    await sleep(10_000);
    assert.ok(requests.all.length > 1);
  }),
);

test(
  "a member without a leader asks again while the entry with its new URL is not committed",
  withIdleNodes(async (cluster) => {
    const urls = ["ws://127.0.0.9:1", cluster.urlOf("n1")];
    const { requests } = await joinWithLog(cluster, (n1, n2) => urls.map((url) => [{ ...n1, url }, n2]));
    await sleep(10_000);
    assert.ok(requests.all.some(({ wasMember }) => wasMember));
  }),
);

test(
  "a node that has not joined yet is not removed by members that deny it",
  withIdleNodes(async (cluster) => {
    const { n1 } = await joinWithLog(cluster, (n1, n2) => [[n2], [n1, n2]]);
    await sleep(10_000);
    n1.tell({ type: "not-a-member", index: 1_000 });
    await sleep(5_000);
    assert.equal(cluster.fatal.all, []);
  }),
);

test(
  "a node that has lost its data does not take the log from the time when it was alone for a first start",
  withIdleNodes(async (cluster) => {
    await joinWithLog(cluster, ({ id, url }) => [[createMember(id, url, "voter")]]);
    await cluster.stop("n1");
    await cluster.startServer("n1", { joinUrls: [cluster.urlOf("n2")] });
    const event = await cluster.eventsOf("n1").when("an explanation", ({ type }) => type === "no-leader");
    assert.match(JSON.stringify(event), "It has lost its data");
  }),
);

test(
  "a process with the name of an initial member, but other data, cannot let a node vote",
  withIdleNodes(async (cluster) => {
    await cluster.startServer("n1");
    const sendAs = async (incarnation: string, type: "am-i-a-member" | "recognized"): Promise<void> => {
      const system = cluster.system({ name: "n2", url: cluster.urlOf("n2"), incarnation });
      cluster.ref(system, "n1").tell({ type });
      await sleep(500);
      await system.close();
    };
    const isAdmitted = (): boolean => cluster.eventsOf("n1").all.some(({ type }) => type === "admitted");
    await sendAs("first", "am-i-a-member"); // n1 draws the id of the cluster.
    await sendAs("first", "am-i-a-member"); // It registers n2.
    await sendAs("another", "recognized");
    assert.not(isAdmitted());
    await sendAs("first", "recognized");
    assert.ok(isAdmitted());
  }),
);

test(
  "a member cannot raise the term further than elections can",
  withIdleNodes(async (cluster) => {
    const node = await cluster.startServer("n1");
    const member = new FakeMember(cluster, "n2");
    await cluster.leader();
    for (const number of [Number.MAX_SAFE_INTEGER, 1_000_000]) member.send(requestVote(number));
    await sleep(10);
    assert.is(node.status().term, 1_000_000);
  }),
);

test("an unknown node can request a vote only while no member leads", () =>
  withNodes({ nodes: 2 }, async (cluster) => {
    await cluster.startServers();
    await (await cluster.connect()).put("k", "v");
    const n1 = cluster.ref(cluster.system({ name: "n3", url: "ws://127.0.0.9:1" }), "n1");
    const raisesTerm = async (): Promise<boolean> => {
      n1.tell({ type: "raft", packed: encodeMessage(requestVote(50)) });
      await sleep(10);
      return cluster.server("n1").status().term === 50;
    };
    assert.not(await raisesTerm());
    await cluster.stop("n2");
    await sleep(5_000);
    assert.ok(await raisesTerm(), "it may have joined while n1 was not connected");
  }));

test("a process with the name of a member, but other data, cannot remove a node that has no leader", () =>
  withNodes({ nodes: 2 }, async (cluster) => {
    await cluster.startServers();
    await (await cluster.connect()).put("k", "v");
    await cluster.stop("n2");
    const n1 = cluster.ref(cluster.system({ name: "n2", url: cluster.urlOf("n2"), incarnation: "another" }), "n1");
    for (let i = 0; i < 5; i++) {
      n1.tell({ type: "not-a-member", index: 1_000 });
      await sleep(1_000);
    }
    assert.equal(cluster.fatal.all, []);
  }));

test.run();
