/** Clients with a valid secret that use the session of another client. */

import * as assert from "uvu/assert";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { encodeBatch } from "../../src/transport/protocol/entry.ts";
import type { NodeMessage, NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: sessions");

const ASK = { timeoutMs: 60_000 };

interface Batch {
  readonly session: number;
  readonly secret?: string;
  readonly first: number;
  readonly floor?: number;
  readonly value?: string;
}

const batchOf = ({ value = "1", floor = 1, ...batch }: Batch): NodeMessage => ({
  type: "commands",
  batch: encodeBatch({ type: "commands", floor, ...batch, commands: [encodeCommand({ op: "put", key: "a", value })] }),
});

const outcomeOf = (response: NodeResponse): string | undefined =>
  response.type === "outcomes" ? response.outcomes[0]?.type : response.type;

test("a client can't use, skip or read anything of the session of another client", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1");
    await client.put("a", "0");
    const [owner, thief] = [1, 2].map(() =>
      cluster.ref(cluster.system({ secret: secretFor({ right: "write" }) }), "n1"),
    );
    if (owner === undefined || thief === undefined) throw new Error("unreachable");
    const secret = "only the owner knows this";
    const opened = await owner.ask({ type: "open-session", secret }, ASK);
    const session = opened.type === "session" ? opened.session : 0;
    assert.is(outcomeOf(await owner.ask(batchOf({ session, secret, first: 1 }), ASK)), "applied");
    for (const guess of ["", "x", secret.slice(0, -1), `${secret}x`]) {
      const stolen = { session, secret: guess, value: "stolen" };
      const batches = [
        batchOf({ ...stolen, first: 1 }), // Its stored result.
        batchOf({ ...stolen, first: 2 }), // Its next command.
        batchOf({ ...stolen, first: 100, floor: 100 }), // Skips its next commands.
      ];
      for (const batch of batches) assert.is(await codeOf(thief.ask(batch, ASK)), "SESSION_EXPIRED");
      thief.tell({ type: "keep-session", session, secret: guess });
    }
    // The sessions that are opened next have the indexes of the next entries as their ids.
    for (let next = session + 1; next < session + 20; next++) {
      assert.is(await codeOf(thief.ask(batchOf({ session: next, first: 1, value: "stolen" }), ASK)), "SESSION_EXPIRED");
    }
    assert.is(outcomeOf(await owner.ask(batchOf({ session, secret, first: 2, value: "2" }), ASK)), "applied");
    assert.is((await client.get("a"))?.value, "2");
  }));

test.run();
