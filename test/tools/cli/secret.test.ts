/** `conclave secret`. */

import * as assert from "uvu/assert";
import { createSecret } from "../../../src/index.ts";
import { parseSecret } from "../../../src/security/secret.ts";
import { Running, scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("conclave secret");

const DAY_MS = 86_400_000;

test.slow("a derived secret has the right, the subject and the days of the options", async () => {
  const [runtime, script] = scriptCommand("conclave.ts");
  const options = "--client --subject reports --days 30";
  const startedAt = Date.now();
  const running = new Running(runtime, [...script, "secret", ...options.split(" ")], {
    CONCLAVE_SECRET: createSecret(),
  });
  assert.is((await running.exited).code, 0, running.errors);
  const { id, expiresAt, ...grant } = JSON.parse(parseSecret(running.output.trim()).grants.join());
  assert.equal(grant, { right: "write", subject: "reports", allow: "all" });
  assert.ok(expiresAt >= startedAt + 30 * DAY_MS && expiresAt <= Date.now() + 30 * DAY_MS);
  assert.match(running.errors, `revoke-secret ${id}`);
});

test.run();
