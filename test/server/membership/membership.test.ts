/** A node finds out whether it has to join the cluster, may vote, or was removed, and which processes are members. */

import * as assert from "uvu/assert";
import { hasCode } from "../../../src/platform/errors.ts";
import { type Configuration, createConfiguration, getConfiguration, logIndex } from "../../../src/raft/index.ts";
import { Membership } from "../../../src/server/membership/membership.ts";
import { suite } from "../../support/suite.ts";
import { type ContextOptions, createContext, createPeer, follow, type TestPeer } from "../context.ts";

const test = suite("node: membership");

const OLD_URL = "ws://n1:7000";
const NEW_URL = "ws://n1.new:7000";

/** A cluster of n1 and n2 whose log names the incarnations of both. */
const configurationWith = (url: string): Configuration => ({
  members: createConfiguration([
    { id: "n1", url },
    { id: "n2", url: "ws://n2:7000" },
  ]).members.map((member) => ({ ...member, incarnation: member.id })),
});

/** Node n1, a follower without a leader. */
function bench(options: ContextOptions = {}) {
  const called: string[] = [];
  const context = createContext({
    configuration: configurationWith(OLD_URL),
    configured: [
      { id: "n1", url: options.url ?? OLD_URL },
      { id: "n2", url: "ws://n2.new:7000" },
    ],
    actor: {
      ref: (address) => ({
        tell: () => called.push(address) > 0,
        ask: () => Promise.reject(new Error("not expected")),
      }),
    },
    ...options,
  });
  const { raft, clock } = context;
  raft.isAdmitted = getConfiguration(raft).members.every(({ incarnation }) => incarnation !== null);
  const membership = new Membership(context);
  membership.start();
  const maintainAt = (nowMs: number): void => {
    clock.advance(nowMs - clock.nowMs());
    raft.nowMs = nowMs;
    membership.maintain();
  };
  return { ...context, membership, called, maintainAt };
}

/** The node runs at its new URL, and its log has that URL in entry 1, which is not known to be committed. */
const MOVED: ContextOptions = {
  url: NEW_URL,
  configurations: [{ index: logIndex(1), configuration: configurationWith(NEW_URL) }],
};

test("a member with a new URL has to join again until the entry with that URL is committed", () => {
  assert.not(bench().membership.hasToJoin);
  assert.ok(bench({ url: NEW_URL }).membership.hasToJoin);
  const { raft, membership } = bench(MOVED);
  raft.commitIndex = logIndex(1);
  assert.not(membership.hasToJoin);
});

test("a member whose new URL is in the log, but not committed, has to join again only while there is no leader", () => {
  const { raft, membership } = bench(MOVED);
  assert.ok(membership.hasToJoin);
  follow(raft, "n2");
  assert.not(membership.hasToJoin, "the leader has the entry in its log");
});

test("without a leader, members are also contacted at their configured URLs", () => {
  const { called, events, maintainAt } = bench();
  maintainAt(599);
  assert.equal([called, events], [[], []], "a leader may still be elected");
  maintainAt(600);
  assert.equal([called, events], [["ws://n2.new:7000/node"], []]);
  for (const nowMs of [1_200, 1_800, 2_400]) maintainAt(nowMs);
  assert.is(called.length, 4);
});

test("a URL that another node passes on is used only for a missing member, and only without a leader", () => {
  const { raft, membership, called, maintainAt } = bench();
  const nodes = ["n1", "n2", "n3"].map((id) => ({ id, url: `ws://${id}.other:7000` }));
  membership.handlePeers(nodes);
  follow(raft, "n2");
  maintainAt(1);
  membership.handlePeers(nodes);
  assert.equal(called, ["ws://n2.other:7000/node"]);
});

test("a node is removed if it has asked, knows no leader, and a quorum of members answers that it is not a member", async () => {
  const { raft, peers, clock, events, failures, membership, maintainAt } = bench();
  const [n2, impostor, stranger] = [createPeer("n2"), createPeer("n2", { incarnation: "another" }), createPeer("n3")];
  for (const peer of [n2, impostor, stranger]) peers.add(peer);
  membership.handleNotMember(n2, 9);
  assert.equal(events, [], "the node has not asked");
  maintainAt(1_000);
  const isAsked = ({ messages }: TestPeer): boolean => messages.some(({ type }) => type === "am-i-a-member");
  assert.equal([n2, impostor, stranger].map(isAsked), [true, false, false]);
  for (const peer of [impostor, stranger]) membership.handleNotMember(peer, 9);
  follow(raft, "n2");
  membership.handleNotMember(n2, 9);
  assert.equal(events, [], "only members count, and only while there is no leader");
  follow(raft, null);
  membership.handleNotMember(n2, 9);
  assert.equal(events, [{ type: "removed" }]);
  await Promise.resolve();
  clock.advance(300);
  assert.ok(hasCode(failures[0], "REMOVED"));
});

test("a node that has not joined yet asks again if members deny it: the entry that added it may be lost", () => {
  const { peers, events, membership, maintainAt } = bench({
    configuration: { members: configurationWith(OLD_URL).members.filter(({ id }) => id !== "n1") },
    configurations: [{ index: logIndex(1), configuration: configurationWith(OLD_URL) }],
    joinUrls: ["ws://n2:7000"],
  });
  const n2 = createPeer("n2");
  peers.add(n2);
  maintainAt(1_000);
  assert.equal(n2.messages, [{ type: "am-i-a-member" }]);
  membership.handleNotMember(n2, 9);
  assert.equal(events, []);
  assert.ok(membership.hasToJoin);
});

test("a node with old data, whose name has new data in the cluster, asks the leader, which explains it", () => {
  const { raft, membership, maintainAt } = bench();
  membership.handleUnrecognized(createPeer("n2"));
  assert.ok(membership.hasToJoin);
  follow(raft, "n2");
  assert.not(membership.hasToJoin);
  maintainAt(1_000);
  follow(raft, null);
  assert.not(membership.hasToJoin, "the leader has accepted it");
});

test("an initial member without data may vote once the real other initial members have registered it", async () => {
  const founders = ["n1", "n2"].map((id) => ({ id, url: `ws://${id}:7000` }));
  const { events, inputs, membership } = bench({ configuration: createConfiguration(founders) });
  assert.equal(events.splice(0), [{ type: "first-start", waitsFor: ["n2"] }]);
  membership.handleRecognized(createPeer("n2", { incarnation: "another" }));
  await Promise.resolve();
  assert.equal([events, inputs], [[], []]);
  membership.handleRecognized(createPeer("n2"));
  await Promise.resolve();
  assert.equal([events, inputs], [[{ type: "admitted" }], [{ type: "admitted" }]]);
});

test("while a member leads, only members may send Raft requests; otherwise any node may", () => {
  const { raft, peers, membership, maintainAt } = bench();
  const [n2, impostor, unknown] = [createPeer("n2"), createPeer("n2", { incarnation: "another" }), createPeer("n3")];
  peers.add(n2);
  const acceptedAt = (nowMs: number): string[] => {
    maintainAt(nowMs);
    const accepted = [n2, impostor, unknown].filter((peer) => membership.acceptsRequestsOf(peer));
    return accepted.map(({ hello }) => hello.incarnation);
  };
  follow(raft, "n2");
  assert.equal(acceptedAt(1_000), ["n2"]);
  follow(raft, null);
  for (const nowMs of [1_000, 1_599]) assert.equal(acceptedAt(nowMs), ["n2"]);
  assert.equal(acceptedAt(1_600), ["n2", "another", "n3"], "they may have joined while this node was not connected");
  follow(raft, "n3");
  assert.equal(acceptedAt(2_000), ["n2", "another", "n3"], "this node does not know yet that its leader is a member");
});

test("a node that does not know any member accepts the requests of any leader", () => {
  const { membership } = bench({ configuration: { members: [] } });
  assert.ok(membership.acceptsRequestsOf(createPeer("n7")));
});

test("a term that elections cannot have reached is rejected, but not the higher term of a forced new cluster", () => {
  const { membership } = bench();
  membership.checkTerm(1_000_001);
  assert.throws(() => membership.checkTerm(Number.MAX_SAFE_INTEGER), /too far ahead of term 1/);
});

test.run();
