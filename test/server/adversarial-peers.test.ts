/**
 * Peers that send invalid messages over real sockets can only close their own link. The messages are recorded from a real
 * cluster, changed and reordered. They are sent to nodes, to a directory, and by a server to its clients.
 *
 *     SEED=17 node test/server/adversarial-peers.test.ts    repeat one run
 *     RUNS=500 node test/server/adversarial-peers.test.ts   more runs
 */

// @slow

import * as process from "node:process";
import * as assert from "uvu/assert";
import { joinBytes } from "../../src/base/codec/bytes.ts";
import type { Listener } from "../../src/base/environment.ts";
import { type ConnectOptions, connect as connectClient } from "../../src/client.ts";
import { network } from "../../src/os/network/network.ts";
import { logIndex, term } from "../../src/raft/index.ts";
import { FIRST_FREE_KIND, LinkKind, parseFrames } from "../../src/transport/link/frame.ts";
import { CloseCode } from "../../src/transport/link/index.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../../src/transport/protocol/directory.ts";
import { NODE_ACTOR, type NodeResponse, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { closed, connect, type End, Events, LISTEN, uncaught } from "../support/network.ts";
import { CLUSTER, type Nodes, withNodes } from "../support/nodes.ts";
import { frame, helloMessage, helloOf, shakeHands } from "../support/peers.ts";
import { virtualSuite } from "../support/suite.ts";
import { variantOf } from "./message-variants.ts";
import { type Conversation, recordTraffic } from "./recorded-traffic.ts";

const test = virtualSuite("node: adversarial peers");

const { SEED, RUNS = "4" } = process.env;
/** With this seed, a message once raised the term to its maximum, so that no leader could be elected any more. */
const FIRST_SEED = 48;
const seeds = SEED === undefined ? Array.from({ length: Number(RUNS) }, (_, i) => FIRST_SEED + i) : [Number(SEED)];
const LINKS_PER_RUN = 50;
const MAX_MESSAGES = 30;
const MAX_MESSAGE_BYTES = 8 * 1024 * 1024;

/** Returns recorded messages in random order, most of them changed. */
const createMessages = (recorded: readonly Uint8Array[], prng: Prng): Uint8Array[] =>
  Array.from({ length: prng.below(MAX_MESSAGES) }, () => variantOf(prng.pick(recorded), prng));

const ping = frame(LinkKind.ping);
const isOver = (end: End): boolean => end.events.all.some(({ type }) => type === "close");
const hasPong = (end: End): boolean =>
  end.events.all.some(
    (event) => event.type === "message" && parseFrames(event.bytes).some(({ kind }) => kind === LinkKind.pong),
  );

/** Repeats a recorded handshake, sends random messages, and waits until the peer has read them. */
async function attack(url: string, conversations: readonly Conversation[], prng: Prng): Promise<void> {
  const end = connect(network, url, MAX_MESSAGE_BYTES);
  await end.events.when("the opening");
  const handshake = prng.pick(conversations).dialer.slice(0, 2);
  for (const [i, message] of handshake.entries()) {
    end.socket.send(prng.chance(0.1) ? variantOf(message, prng) : message);
    await end.events.until("a response or the close", () => end.events.all.length >= i + 2 || isOver(end));
  }
  const recorded = conversations.flatMap(({ dialer, acceptor }) => [...dialer.slice(2), ...acceptor.slice(2)]);
  for (const message of createMessages(recorded, prng)) end.socket.send(message);
  end.socket.send(ping);
  await end.events.until("the pong or the close", () => isOver(end) || hasPong(end));
  end.socket.terminate();
}

/** Starts a server that repeats a recorded handshake, and then sends random messages. */
const listenAdversarial = (conversations: readonly Conversation[], prng: Prng): Promise<Listener> =>
  network.listen({ ...LISTEN, maxMessageBytes: MAX_MESSAGE_BYTES }, (socket) => {
    const [hello = ping, accepted = ping] = prng.pick(conversations).acceptor;
    const recorded = conversations.flatMap(({ acceptor }) => acceptor.slice(2));
    const responses = [
      [prng.chance(0.1) ? variantOf(hello, prng) : hello],
      [accepted, ...createMessages(recorded, prng)],
    ];
    socket.handle({
      onMessage: () => {
        for (const message of responses.shift() ?? []) socket.send(message);
      },
      onText: () => {},
      onClose: () => {},
    });
  });

/** Enough for an election on a busy host. */
const MAX_SERVES_MS = 20_000;

async function checkServes(cluster: Nodes): Promise<void> {
  const options = { directories: [cluster.directoryUrl], cluster: CLUSTER, timeoutMs: MAX_SERVES_MS };
  await using client = await connectClient(options);
  await client.put("k", "v");
  assert.is((await client.get("k"))?.value, "v");
}

/** Runs a test with a cluster and a directory, and checks that no node has stopped and no error was uncaught. */
async function withStableCluster(
  body: (cluster: Nodes) => Promise<void>,
  directories: readonly string[] = [],
): Promise<void> {
  const errors = await uncaught(() =>
    withNodes({ nodes: 2 }, async (cluster) => {
      await cluster.startDirectory();
      const all = [cluster.directoryUrl, ...directories];
      await Promise.all(cluster.ids.map((id) => cluster.startServer(id, { directories: all })));
      await cluster.leader(); // A node without a cluster joins any that has the same initial members.
      await body(cluster);
      await checkServes(cluster);
      assert.equal(cluster.fatal.all, []);
    }),
  );
  assert.equal(errors, []);
}

const timeoutMs = 30_000 + 1_000 * seeds.length;
const conversations = (await recordTraffic(CLUSTER)).filter(({ dialer }) => dialer.length > 2);

test(
  "nodes and a directory continue after random messages of unknown peers",
  () =>
    withStableCluster(async (cluster) => {
      const urls = [cluster.directoryUrl, ...cluster.members.map(({ url }) => url)];
      for (const seed of seeds) {
        const prng = new Prng(seed);
        for (let left = LINKS_PER_RUN; left > 0; left--) await attack(prng.pick(urls), conversations, prng);
        await checkServes(cluster).catch((error) => assert.unreachable(`SEED=${seed}: ${error}`));
      }
    }),
  { timeoutMs },
);

test(
  "clients and nodes continue after random messages of a server to which they have connected",
  async () => {
    const listeners = await Promise.all(seeds.map((seed) => listenAdversarial(conversations, new Prng(seed))));
    const urls = listeners.map(({ port }) => `ws://127.0.0.1:${port}`);
    const ask = async (options: ConnectOptions): Promise<void> => {
      const client = await connectClient({ ...options, cluster: CLUSTER, timeoutMs: 100 });
      const others = Promise.allSettled([client.cluster.status(), client.cluster.members()]);
      await Promise.allSettled([client.get("a"), client.put("a", "1"), client.list("")]);
      await client.close();
      await others;
    };
    try {
      await withStableCluster(
        async () => {
          for (const url of urls) {
            const servers = [{ nodes: [url] }, { directories: [url] }, { nodes: [url], directories: [url] }];
            await Promise.all([...servers, ...servers, ...servers].map(ask));
          }
        },
        urls.slice(0, 4),
      );
    } finally {
      await Promise.all(listeners.map((listener) => listener.close()));
    }
  },
  { timeoutMs },
);

test("a message of 200,000 empty frames closes its link, before, during and after the handshake", () =>
  withStableCluster(async ({ directoryUrl, members }) => {
    const hello = helloOf("outsider", { cluster: CLUSTER });
    const empty = [LinkKind.ping, FIRST_FREE_KIND].map((kind) => joinBytes(new Array(200_000).fill(frame(kind))));
    for (const url of [directoryUrl, ...members.map((member) => member.url)]) {
      for (const message of empty) {
        const ends = [1, 2, 3].map(() => connect(network, url, MAX_MESSAGE_BYTES));
        for (const { events } of ends) await events.when("the opening");
        const [first, second, third] = ends;
        first?.socket.send(message);
        second?.socket.send(Buffer.concat([helloMessage(hello), message]));
        if (third !== undefined) await shakeHands(third, hello);
        third?.socket.send(message);
        // An unauthenticated client can see a reset in place of a close code, because the rest of its input is not
        // read.
        const closings = await Promise.all(ends.map((end) => closed(end)));
        const codes: readonly number[] = [CloseCode.tooBig, CloseCode.protocolError, CloseCode.abnormal];
        for (const { code } of closings) assert.ok(codes.includes(code), `${code}`);
        assert.is(closings.at(-1)?.code, CloseCode.protocolError);
      }
    }
  }));

test("a process that only claims to be a node cannot raise the term, remove a node or report a full disk", () =>
  withStableCluster(async (cluster) => {
    const last = { term: term(Number.MAX_SAFE_INTEGER), lastLogIndex: logIndex(1_000), lastLogTerm: term(1_000) };
    const vote = encodeMessage({ type: "request-vote", isPreVote: false, isTransfer: true, ...last });
    await checkServes(cluster);
    for (const name of ["n3", ...cluster.ids]) {
      const system = cluster.system({ name, url: "ws://127.0.0.9:1" });
      for (const id of cluster.ids.filter((one) => one !== name)) {
        const node = cluster.ref(system, id);
        await node.ask({ type: "status" }, { timeoutMs: 5_000 });
        node.tell({ type: "raft", packed: vote });
        node.tell({ type: "not-a-member", index: 1_000 });
        node.tell({ type: "disk-full", isFull: true });
        const response = await node.ask({ type: "status" }, { timeoutMs: 5_000 });
        assert.ok(response.type === "status" && response.status.term < 100);
      }
    }
    await checkServes(cluster);
  }));

test("a directory cannot take part in elections, even if it claims to be a node", () =>
  withNodes({ nodes: 2 }, async (cluster) => {
    const vote = { isPreVote: false, isTransfer: true, lastLogIndex: logIndex(1), lastLogTerm: term(1) };
    const packed = encodeMessage({ type: "request-vote", term: term(50), ...vote });
    const system = cluster.system({ name: "n2", url: cluster.urlOf("n2") });
    const statuses = new Events<NodeResponse>();
    system.spawn(DIRECTORY_ACTOR, directoryProtocol, () => async ([delivery]) => {
      if (delivery?.type !== "message" || delivery.message.type !== "register") return;
      const node = delivery.sender.peer?.ref(NODE_ACTOR, nodeProtocol);
      node?.tell({ type: "raft", packed });
      node?.ask({ type: "status" }, { timeoutMs: 5_000 }).then((response) => statuses.add(response));
    });
    await system.listen({ host: "127.0.0.1", port: Number(new URL(cluster.directoryUrl).port) });
    await cluster.startServer("n1");
    const response = await statuses.when("the status");
    assert.is(response.type === "status" && response.status.term, 0);
  }));

test.run();
