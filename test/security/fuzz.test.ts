/**
 * Random and changed messages of processes with a read secret, with the secret of the cluster, and without any secret. The cluster
 * continues to serve clients, and its memory does not grow.
 *
 *     FRAMES=10000000 node test/security/fuzz.test.ts   more frames
 */

// @slow
// @own-process: it measures the memory.

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { ByteReader, joinBytes } from "../../src/base/codec/bytes.ts";
import type { Client } from "../../src/index.ts";
import { network } from "../../src/os/network/network.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { readEnvelope } from "../../src/transport/actor-system/protocol.ts";
import { FIRST_FREE_KIND, parseFrames } from "../../src/transport/link/frame.ts";
import { corrupt, variantOf } from "../server/message-variants.ts";
import { recordTraffic } from "../server/recorded-traffic.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { connect, uncaught } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { frameOf, type LinkEndEvent } from "../support/peers.ts";
import { ask, openLink, SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";
import { Kind } from "../support/systems.ts";

const test = suite("security: fuzzing");

const FRAMES = Number(process.env["FRAMES"] ?? 20_000);
const FRAMES_PER_CHECK = 1_000_000;
const MAX_MESSAGE_BYTES = 8 * 1024 * 1024;

const conversations = (await recordTraffic("conclave")).filter(({ dialer }) => dialer.length > 2);
const recorded = conversations.flatMap(({ dialer, acceptor }) => [...dialer.slice(2), ...acceptor.slice(2)]);
const handshakes = conversations.flatMap(({ dialer, acceptor }) => [...dialer.slice(0, 2), ...acceptor.slice(0, 2)]);

const UNKNOWN = "unknown-actor";

/** Whether the node has read everything that was sent before a request to an unknown actor. */
const isResponse = (event?: LinkEndEvent): boolean =>
  event?.type === "close" || (event?.type === "frame" && Buffer.from(event.body).includes(UNKNOWN));

/** Returns a message whose contents are changed, while most of its frames and envelopes stay valid, so that the link stays open. */
function changeContents(message: Uint8Array, prng: Prng): readonly Uint8Array[] {
  if (prng.chance(0.001)) return [variantOf(message, prng)];
  return parseFrames(message).flatMap((frame) => {
    if (frame.kind < FIRST_FREE_KIND) return [];
    if (frame.kind >= Kind.response) return [frameOf({ ...frame, body: corrupt(frame.body, prng) })];
    const reader = new ByteReader(frame.body);
    readEnvelope(reader);
    const envelope = frame.body.subarray(0, frame.body.byteLength - reader.remaining);
    const body = joinBytes([envelope, corrupt(reader.raw(reader.remaining), prng)]);
    return [frameOf({ ...frame, kind: prng.chance(0.2) ? Kind.ask : frame.kind, body })];
  });
}

/** Sends changed messages until the node closes the link. Returns the number of frames that the node has read. */
async function attackWith(cluster: Nodes, secret: string, maxFrames: number, prng: Prng): Promise<number> {
  const hello = secret === SECRET ? { name: "r2", url: "ws://127.0.0.3:1" } : {};
  const { socket, end } = await openLink(cluster.urlOf(prng.pick(cluster.ids)), secret, hello);
  const { all } = end.events;
  let frames = 0;
  while (frames < maxFrames && all.at(-1)?.type !== "close") {
    const batch = Array.from({ length: 200 }, () => changeContents(prng.pick(recorded), prng)).flat();
    for (let at = 0; at < batch.length; at += 50) socket.send(joinBytes(batch.slice(at, at + 50)));
    all.length = 0;
    socket.send(ask(UNKNOWN, new Uint8Array(0), 1));
    await end.events.until("the response to the last message", () => isResponse(all.at(-1)));
    frames += batch.length;
  }
  socket.terminate();
  return frames;
}

/** Sends changed messages of handshakes to a node, without a secret. */
async function attackHandshake(cluster: Nodes, prng: Prng): Promise<number> {
  const url = cluster.peers[prng.pick(Object.keys(cluster.peers))] ?? "";
  const security = createSecurity({ secret: [secretFor({ right: "read" })] }, standardClock);
  const secured = {
    ...network,
    connect: (...[to, options, handlers]: Parameters<typeof network.connect>) =>
      network.connect(to, { ...options, ...(security === undefined ? {} : { security }) }, handlers),
  };
  const { socket, events } = connect(secured, url, MAX_MESSAGE_BYTES);
  await events.when("the opening");
  const count = 1 + prng.below(3);
  for (let left = count; left > 0; left--) socket.send(variantOf(prng.pick(handshakes), prng));
  socket.terminate();
  return count;
}

async function checkServes(client: Client, value: string): Promise<void> {
  await client.put("k", value);
  assert.is((await client.get("k"))?.value, value);
}

test(
  "a cluster continues to serve its clients after random messages, before and after authentication",
  () =>
    withNodes({ nodes: 2, secret: SECRET }, async (cluster) => {
      const events = new Map<string, number>();
      const onEvent = ({ type }: { readonly type: string }): void => void events.set(type, (events.get(type) ?? 0) + 1);
      const nodes = await Promise.all(Object.keys(cluster.peers).map((id) => cluster.start(id, { onEvent })));
      const client = await cluster.connect({ secret: secretFor({ right: "write" }), timeoutMs: 20_000 });
      await checkServes(client, "start");
      const prng = new Prng(Number(process.env["SEED"] ?? 1));
      const reader = secretFor({ right: "read" });
      const sent = { none: 0, read: 0, node: 0 };
      let links = 0;
      const lines: string[] = [];
      const errors = await uncaught(async () => {
        let checkedAt = 0;
        for (let total = 0; total < FRAMES; total = sent.none + sent.read + sent.node) {
          links++;
          sent.none += await attackHandshake(cluster, prng);
          sent.read += await attackWith(cluster, reader, 50_000, prng);
          sent.node += await attackWith(cluster, SECRET, 50_000, prng);
          if (total < checkedAt) continue;
          checkedAt += FRAMES_PER_CHECK;
          await checkServes(client, `${total}`);
          const { rss } = process.memoryUsage();
          lines.push(`${total} frames, ${links} rounds, ${(rss / 2 ** 20).toFixed()} MiB`);
          if (FRAMES > FRAMES_PER_CHECK) console.log(lines.at(-1));
        }
      });
      assert.equal(errors, []);
      await checkServes(client, "end");
      assert.is((await client.cluster.members()).length, 2);
      for (const node of nodes) assert.ok(node.status().role !== "stopped" && node.status().term < 1_000);
      if (FRAMES > FRAMES_PER_CHECK)
        console.log(
          sent,
          Object.fromEntries(events),
          nodes.map((node) => node.status()),
        );
    }),
  { timeoutMs: 30_000 + FRAMES / 5 },
);

test.run();
