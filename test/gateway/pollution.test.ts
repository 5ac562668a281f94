/** Gateways and pages in a process whose `Object.prototype` is polluted. */

// @heavy
// @own-process: it changes `Object.prototype`.

import * as assert from "uvu/assert";
import { connect } from "../../src/browser.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { codeOf, ManualClock, ManualNetwork, turns } from "../support/network.ts";
import { secretFor, tokenFor } from "../support/secrets.ts";
import { afterTest, virtualSuite } from "../support/suite.ts";
import { ALL, RawBrowser, withGateway } from "./raw-browser.ts";

const test = virtualSuite("gateway: inherited fields");

function pollute(fields: object): void {
  for (const [name, value] of Object.entries(fields)) {
    Object.defineProperty(Object.prototype, name, { value, writable: true, configurable: true });
    afterTest(() => void Reflect.deleteProperty(Object.prototype, name));
  }
}

const NAMES = { readKey: ["a"], subscribeToTopic: ["a"], subscribeToActor: ["a/"], callActor: ["a/"] };

test(
  "inherited fields make no token valid, and add nothing to a token",
  withGateway(
    async ({ open, greet }) => {
      const tokens = [tokenFor("eve", {}), "session"];
      const secret = secretFor({ right: "read" });
      pollute({ names: NAMES, ...NAMES, allow: ALL, ...ALL, grants: [], "-1": { names: NAMES } });
      for (const token of ["invented", "conclave-access-e30", secret])
        assert.is(await greet(token), "WRONG_SECRET", token);
      for (const token of tokens) assert.is(await (await open(token)).ask({ type: "get", key: "a" }), "FORBIDDEN");
    },
    { authenticate: async (token) => (token === "session" ? { id: "eve" } : null) },
  ),
);

test(
  "a gateway inherits no options",
  withGateway(async ({ server }) => {
    pollute({ authenticate: async () => ({ allow: ALL }), security: {}, maxConnections: 0 });
    const gateway = new BrowserGateway(server, {});
    assert.is(await new RawBrowser(gateway).greet("invented"), "WRONG_SECRET");
    assert.is(await new RawBrowser(gateway).greet(tokenFor("ann", {})), "accepted");
  }),
);

test("a page inherits no token, and sends its token to no inherited URL", async () => {
  const network = new ManualNetwork();
  const environment = { clock: new ManualClock(), random: { next: () => 0, id: () => "id" }, network };
  pollute({ accessToken: "eve", nodes: ["wss://evil.example"] });
  assert.is(await codeOf(connect({ nodes: ["wss://example.org"], environment } as never)), "INVALID_ARGUMENT");
  await connect({ accessToken: "ann", environment }).catch(() => {});
  await turns();
  assert.equal(network.dialed, []);
});

test.run();
