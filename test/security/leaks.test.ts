/** The secret of a cluster, and the secrets that are derived from it, appear in nothing that a node reports or stores. */

// @heavy

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { createSecret } from "../../src/index.ts";
import { parseSecret } from "../../src/security/secret.ts";
import { withNodes } from "../support/nodes.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: secrets");

/** The forms in which a secret could be printed or stored. */
const formsOf = (secret: string): readonly string[] => [
  secret.replace(/^conclave-[a-z]+-/, ""),
  ...[parseSecret(secret).bytes, parseSecret(secret).parent].flatMap((secret) => [
    ...(["hex", "base64", "base64url", "latin1"] as const).map((encoding) => Buffer.from(secret).toString(encoding)),
    // As `inspect` prints arrays and Buffers.
    secret.join(", "),
    [...secret].map((byte) => byte.toString(16).padStart(2, "0")).join(" "),
  ]),
];

test("events, errors, reports, snapshots and files contain no secret and no secret of one", () =>
  withNodes({ nodes: 2, secret: SECRET }, async ({ start, connect, system, ref, folder }) => {
    const seen: string[] = [];
    const see = (value: unknown): void => void seen.push(inspect(value, { depth: 10, showHidden: true }));
    const nodes = await Promise.all(["n1", "n2"].map((id) => start(id, { onEvent: see })));
    const secrets = (["read", "write", "admin"] as const).map((right) => secretFor({ right, subject: right }));
    const [reader = "", , admin = ""] = secrets;
    const invalid = [
      createSecret(),
      SECRET.slice(0, -1),
      reader.slice(0, -5),
      secretFor({ right: "read", expiresAt: 1 }),
    ];
    const options = { timeoutMs: 60_000 };
    await nodes[0]?.client.put("a", "1", options);
    /** A rejected secret is reported at the deadline of a call, if all nodes have responded by then. */
    const trySecret = async (secret: string, timeoutMs: number): Promise<void> => {
      try {
        const client = await connect({ secret, timeoutMs });
        see(client);
        see(await client.cluster.status());
        await client.put("a", "1");
      } catch (error) {
        see(error);
        if (hasCode(error, "NO_LEADER", "TIMEOUT", "UNKNOWN_OUTCOME")) await trySecret(secret, 2 * timeoutMs);
      }
    };
    await Promise.all([...secrets, ...invalid].map((secret) => trySecret(secret, 1_000)));
    const node = ref(system({ secret: admin }), "n1");
    const snapshot = await node.ask({ type: "take-snapshot" }, options);
    const index = snapshot.type === "snapshot" ? snapshot.index : 0;
    const chunks = await node.ask({ type: "read-snapshot", index, offset: 0 }, options);
    assert.is(chunks.type, "chunks");
    if (chunks.type === "chunks") seen.push(Buffer.from(chunks.bytes).toString("latin1"));
    await Promise.all(nodes.map((one) => one.close())); // Running nodes replace files.
    for (const entry of readdirSync(folder, { recursive: true, withFileTypes: true })) {
      if (entry.isFile()) seen.push(readFileSync(path.join(entry.parentPath, entry.name), "latin1"));
    }
    const all = seen.join("\n").replaceAll(/\s+/g, " ");
    for (const code of ["FORBIDDEN", "WRONG_SECRET", "SECRET_EXPIRED", "SECRET_INVALID"])
      assert.ok(all.includes(code), code);
    for (const secret of [SECRET, ...secrets])
      for (const form of formsOf(secret)) assert.not(all.includes(form.replaceAll(/\s+/g, " ")));
  }));

test.run();
