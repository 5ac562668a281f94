/** The rights of HTTP handlers, which processes without the protocol of Conclave request, such as Prometheus. */

import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { get } from "node:https";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { findRightDenial } from "../../src/os/network/http-guard.ts";
import { admit, IN_PROCESS } from "../../src/security/admission.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import type { Right } from "../../src/security/rights.ts";
import { withNodes } from "../support/nodes.ts";
import { SECRET, secretFor, tokenFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: rights of HTTP handlers");

function statusWith(secrets: readonly string[], required: Right, authorization?: string): number {
  const admission = admit(createSecurity({ secret: secrets }, standardClock), IN_PROCESS);
  if (admission.type !== "admitted") throw new Error(admission.reason);
  return findRightDenial(admission.verifier, required, authorization)?.status ?? 200;
}

const statusFor = (required: Right, authorization?: string): number => statusWith([SECRET], required, authorization);

test("a page requires a secret of the cluster, as bearer token, with the right of the page", () => {
  const reader = secretFor({ right: "read" });
  assert.is(statusFor("read", `Bearer ${reader}`), 200);
  assert.is(statusFor("read", `Bearer ${tokenFor("ann", { keys: ["a"] })}`), 401);
  assert.is(statusFor("admin", `Bearer ${secretFor({ right: "admin" })}`), 200);
  assert.is(statusFor("write", `Bearer ${reader}`), 403);
  assert.is(statusFor("read"), 401);
  assert.is(statusFor("read", `Bearer ${SECRET}`), 401);
  assert.is(statusFor("read", `Basic ${reader}`), 401);
  assert.is(statusFor("read", `Bearer ${reader.slice(0, -9)}`), 401);
  assert.is(statusFor("read", `Bearer ${secretFor({ right: "read", expiresAt: 1 })}`), 401);
});

test("a page without a right needs no secret", () => {
  assert.is(statusFor("none"), 200);
  assert.is(statusFor("none", "Bearer invalid"), 200);
});

test("everyone may read all pages of a cluster without secrets", () => {
  assert.is(statusWith([], "read"), 200);
});

/** Without a check of the certificate. */
async function statusOf(url: string, headers: Record<string, string> = {}): Promise<number | undefined> {
  const request = get(url, { headers, rejectUnauthorized: false });
  const [response]: IncomingMessage[] = await once(request, "response");
  response?.resume();
  return response?.statusCode;
}

test("/metrics of a node with a secret requires a secret that can read, over TLS", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    await (await cluster.start("n1")).client.put("k", "1");
    const address = new URL(cluster.peers["n1"] ?? "").host;
    const authorization = `Bearer ${secretFor({ right: "read" })}`;
    assert.is(await statusOf(`https://${address}/metrics`, { authorization }), 200);
    assert.is(await statusOf(`https://${address}/metrics`), 401);
    assert.is(await statusOf(`https://${address}/metrics`, { authorization: "Bearer other" }), 401);
    assert.is(await statusOf(`https://${address}/readyz`), 200);
    assert.is((await fetch(`http://${address}/metrics`, { headers: { authorization } })).status, 426);
  }));

test.run();
