/** Clients with a valid secret that try to fill the memory of a node. */

// @slow
// @own-process: it measures the heap.

import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { joinBytes } from "../../src/base/codec/bytes.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { LinkKind, TrafficClass } from "../../src/transport/link/frame.ts";
import { encodeBatch } from "../../src/transport/protocol/entry.ts";
import { NODE_ACTOR } from "../../src/transport/protocol/node.ts";
import { eventually, runtime } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { frameOf } from "../support/peers.ts";
import { ask, type OpenedLink, openLink, SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";
import { Kind } from "../support/systems.ts";

const test = suite("security: memory");

const MIB = 1024 * 1024;

function usedMemory(): number {
  setFlagsFromString("--expose-gc");
  const collectGarbage: () => void = runInNewContext("gc");
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/** Sends messages with a secret, and checks that the node keeps almost nothing of them. */
const checkMemory = (
  right: "read" | "write",
  count: number,
  createMessages: (cluster: Nodes) => Promise<(i: number) => Uint8Array>,
): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1");
    await client.put("a", "1");
    const messageAt = await createMessages(cluster);
    const { socket, end }: OpenedLink = await openLink(cluster.urlOf("n1"), secretFor({ right }));
    const before = usedMemory();
    for (let i = 1; i <= count; i++) {
      socket.send(messageAt(i));
      await eventually("the sent message", () => socket.bufferedBytes === 0);
    }
    socket.send(ask("unknown", new Uint8Array(0), count + 1));
    await end.events.when(
      "the response to the last message",
      (event) => event.type === "frame" && event.kind === Kind.error,
    );
    // The last commands may still wait for the disk.
    await eventually("the end of the messages", () => usedMemory() - before < 20 * MIB);
  });

/** A ping that makes a message large. */
const padding = frameOf({ kind: LinkKind.ping, body: new Uint8Array(4 * MIB), traffic: TrafficClass.control });
const part = (bytes: number) =>
  frameOf({
    kind: Kind.tell,
    traffic: TrafficClass.bulk,
    hasMore: true,
    correlation: MIB,
    body: new Uint8Array(bytes),
  });

const tests: Readonly<Record<string, () => Promise<void>>> = {
  "a frame in millions of empty parts takes no memory": async () => {
    const message = joinBytes(new Array(4_096).fill(part(0)));
    await checkMemory("read", 250, async () => () => message);
  },

  "a small part of a frame does not keep the large message in memory with which it came": async () => {
    const message = joinBytes([part(1), padding]);
    await checkMemory("read", 25, async () => () => message);
  },

  "a small command does not keep the large message in memory with which it came": () =>
    checkMemory("write", 25, async (cluster) => {
      const system = cluster.system({ secret: secretFor({ right: "write" }) });
      const secret = "secret";
      const response = await cluster.ref(system, "n1").ask({ type: "open-session", secret }, { timeoutMs: 60_000 });
      const session = response.type === "session" ? response.session : 0;
      const commands = [encodeCommand({ op: "put", key: "a", value: "1" })];
      return (i) => {
        const batch = encodeBatch({ type: "commands", session, secret, floor: i, first: i, commands });
        return joinBytes([ask(NODE_ACTOR, batch, i), padding]);
      };
    }),
};

for (const [name, run] of Object.entries(tests)) {
  if (runtime === "node") test.slow(name, run);
  else test.skip(name, "this runtime can't be asked to collect garbage");
}
test.run();
