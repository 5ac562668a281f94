/** A message costs a node little before its rights are known. */

// @slow

import * as assert from "uvu/assert";
import type { ByteWriter } from "../../src/base/codec/bytes.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { UNRESTRICTED } from "../../src/security/rights.ts";
import { encodeBatch, withPrincipal } from "../../src/transport/protocol/entry.ts";
import { NODE_ACTOR, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { withNodes } from "../support/nodes.ts";
import { outcomeOf, SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: costs");

const ASK = { timeoutMs: 30_000 };
const numbers = (count: number): Set<number> => new Set(Array.from({ length: count }, (_, i) => i));

test.virtual("a message without its right is denied before it is decoded", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, system, peers }) => {
    await start("n1");
    const bytes = {
      ...nodeProtocol,
      message: { write: (writer: ByteWriter) => void writer.u8(0).shortText("change").u8(255), decode: () => null },
    };
    const sendWith = (secret: string) =>
      outcomeOf(
        system({ secret })
          .ref(`${peers["n1"]}/${NODE_ACTOR}`, bytes as never)
          .ask({}, ASK),
      );
    assert.equal(
      [await sendWith(secretFor({ right: "read" })), await sendWith(secretFor({ right: "admin" }))],
      ["FORBIDDEN", "BAD_MESSAGE"],
    );
  }),
);

test.virtual("a client can't add a large set of numbers, whose hashes could collide, to a message", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, system, ref }) => {
    await start("n1");
    const node = ref(system({ secret: secretFor({ right: "read" }) }), "n1");
    const send = (count: number) => outcomeOf(node.ask({ type: "members", set: numbers(count) } as never, ASK));
    assert.equal([await send(1_000), await send(1_025)], ["done", "BAD_MESSAGE"]);
  }),
);

test.virtual("a client can't state the sender of its commands", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, system, ref }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system({ secret: secretFor({ right: "write" }) }), "n1");
    const opened = await node.ask({ type: "open-session", secret: "" }, ASK);
    const commands = [encodeCommand({ op: "put", key: "eve/a", value: "1" })];
    const session = opened.type === "session" ? opened.session : 0;
    const batch = encodeBatch({ type: "commands", session, floor: 1, first: 1, commands });
    const forged = withPrincipal(batch, { ...UNRESTRICTED, caller: "ann" });
    assert.is(await outcomeOf(node.ask({ type: "commands", batch: forged }, ASK)), "BAD_MESSAGE");
    assert.is(await outcomeOf(node.ask({ type: "commands", batch }, ASK)), "done");
  }),
);

test.run();
