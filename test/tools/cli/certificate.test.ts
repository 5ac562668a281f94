/** `conclave certificate`, with a TLS client that verifies nodes as Prometheus does. */

// @heavy

import { execFile } from "node:child_process";
import { connect } from "node:tls";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import * as assert from "uvu/assert";
import { createSecret } from "../../../src/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { RUNTIME_ARGUMENTS } from "../../support/runtime.ts";
import { SECRET, secretFor } from "../../support/secrets.ts";
import { suite } from "../../support/suite.ts";

const test = suite("conclave certificate");

const MAIN = fileURLToPath(new URL("../../../src/tools/cli/main.ts", import.meta.url));

async function certificateOf(secret: string): Promise<string> {
  const args = [...RUNTIME_ARGUMENTS, MAIN, "certificate"];
  return (await promisify(execFile)(process.execPath, args, { env: { ...process.env, CONCLAVE_SECRET: secret } }))
    .stdout;
}

const isVerified = (url: string, ca: string): Promise<boolean> =>
  new Promise((resolve) => {
    const { hostname: host, port } = new URL(url);
    const options = { host, port: Number(port), ca, servername: "node.conclave.internal", rejectUnauthorized: true };
    const socket = connect(options, () => {
      resolve(true);
      socket.destroy();
    });
    socket.on("error", () => resolve(false));
  });

test("the certificate of a secret verifies nodes that start later, and no others", async () => {
  const next = createSecret();
  const [own = "", derived = "", both = ""] = await Promise.all(
    [SECRET, secretFor({ right: "read" }), `${SECRET},${next},none`].map(certificateOf),
  );
  assert.not.match(own, "PRIVATE");
  for (const [secrets, expected] of [
    [[SECRET], [true, true, true]],
    [
      [next, SECRET],
      [true, true, true],
    ],
    [[next], [false, false, true]],
  ] as const) {
    await withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
      await cluster.start("n1", { secret: secrets });
      const url = cluster.peers["n1"] ?? "";
      assert.equal(await Promise.all([own, derived, both].map((ca) => isVerified(url, ca))), expected);
    });
  }
});

test("without a secret, the command fails and names the variable", async () => {
  assert.match(await certificateOf("none").catch(({ stderr }) => stderr), "Set CONCLAVE_SECRET");
});

test.run();
