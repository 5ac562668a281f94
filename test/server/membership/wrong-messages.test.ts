/** Whole nodes get answers and messages about membership that no correct member sends. The golden scripts have the rest. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/platform/errors.ts";
import { logIndex, type Message, term } from "../../../src/raft/index.ts";
import { NODE_ACTOR, nodeProtocol } from "../../../src/transport/protocol/node.ts";
import { encodeMessage } from "../../../src/transport/protocol/raft-codec.ts";
import { Events } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { FakeMember } from "../fake-member.ts";
import { type InProcessCluster, withNodes } from "../in-process.ts";

const test = virtualSuite("node: wrong messages about membership");

const withIdleNodes = (body: (cluster: InProcessCluster) => Promise<void>) => () => withNodes(2, body, { idle: true });

/** Starts n1, which joins through a process that answers with these errors, and then never. Returns its requests. */
async function joinWithAnswers(cluster: InProcessCluster, errors: ConclaveError[]): Promise<Events<unknown>> {
  const requests = new Events<unknown>();
  const url = cluster.urlOf("n2");
  const system = cluster.system("n2", { url });
  system.spawn(NODE_ACTOR, nodeProtocol, () => (batch) => {
    for (const delivery of batch) {
      if (delivery.type !== "message" || delivery.message.type !== "join") continue;
      requests.add(delivery.message);
      const error = errors.shift();
      if (error !== undefined) delivery.answer?.fail(error);
    }
  });
  await system.listen({ host: "127.0.0.1", port: Number(new URL(url).port) });
  await cluster.start("n1", { joinUrls: [url] });
  return requests;
}

const getJoinEvents = (cluster: InProcessCluster) =>
  cluster.eventsOf("n1").all.filter(({ type }) => type.startsWith("join"));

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
    const requests = await joinWithAnswers(cluster, errors);
    await requests.until("four requests", () => requests.all.length === 4);
    assert.equal(getJoinEvents(cluster), [{ type: "joining", through: cluster.urlOf("n2") }]);
  }),
);

test(
  "a joining node reports a repeated rejection once, and does not report a request that its stop ends",
  withIdleNodes(async (cluster) => {
    const error = new ConclaveError("FORBIDDEN", "n1 was removed from the cluster.");
    const requests = await joinWithAnswers(cluster, [error, error, error]);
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
  "a member cannot raise the term further than elections can",
  withIdleNodes(async (cluster) => {
    const node = await cluster.start("n1");
    const member = new FakeMember(cluster, "n2");
    await cluster.leader();
    for (const number of [Number.MAX_SAFE_INTEGER, 1_000_000]) member.send(requestVote(number));
    await sleep(10);
    assert.is(node.status().term, 1_000_000);
  }),
);

test("an unknown node can request a vote only while no member leads", () =>
  withNodes(2, async (cluster) => {
    await (await cluster.client()).put("k", "v");
    const n1 = cluster.ref(cluster.system("n3", { url: "ws://127.0.0.9:1" }), "n1");
    const raisesTerm = async (): Promise<boolean> => {
      n1.tell({ type: "raft", packed: encodeMessage(requestVote(50)) });
      await sleep(10);
      return cluster.node("n1").status().term === 50;
    };
    assert.not(await raisesTerm());
    await cluster.stop("n2");
    await sleep(5_000);
    assert.ok(await raisesTerm(), "it may have joined while n1 was not connected");
  }));

test("a process with the name of a member, but other data, cannot remove a node that has no leader", () =>
  withNodes(2, async (cluster) => {
    await (await cluster.client()).put("k", "v");
    await cluster.stop("n2");
    const n1 = cluster.ref(cluster.system("n2", { url: cluster.urlOf("n2"), incarnation: "another" }), "n1");
    for (let i = 0; i < 5; i++) {
      n1.tell({ type: "not-a-member", index: 1_000 });
      await sleep(1_000);
    }
    assert.equal(cluster.fatal.all, []);
  }));

test.run();
