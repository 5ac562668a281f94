/** A `publish` without `await` neither ends the process, nor fails silently. An unhandled rejection fails a test. */

import * as assert from "uvu/assert";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { withClients } from "../clients.ts";

const test = virtualSuite("topics: dropped messages");

test("if only the publisher has a long outage, the subscribers get a gap, and a caller that awaits gets the error", () =>
  withClients({ nodes: 1 }, async ([publisher], cluster) => {
    const warnings = collectWarningsStartingWith("A published");
    const gaps: string[] = [];
    for (const topic of ["ignored", "awaited"]) {
      await cluster.node("n1").client.subscribe(topic, () => {}, { onGap: () => gaps.push(topic) });
    }
    cluster.partition(["n1"], ["client"]);
    await sleep(10_000); // The client notices the loss of its connection, and so never sends the messages.
    void publisher.publish("ignored", 1);
    assert.is(await codeOf(publisher.publish("awaited", 1)), "NO_LEADER");
    await sleep(10_000);
    cluster.heal();
    await eventually("the gap", () => gaps.length > 0);
    await publisher.close();
    assert.equal([gaps, warnings], [["ignored"], []]);
  }));

test("a client that closes before its subscribers have got the gap warns", () =>
  withClients({ nodes: 1 }, async ([publisher], cluster) => {
    const warnings = collectWarningsStartingWith("");
    cluster.kill("n1");
    void publisher.publish("news", 1);
    await sleep(40_000);
    await publisher.close();
    assert.match(warnings.join(), "A published message might not reach its subscribers.");
  }));

test("any other failure causes a warning, unless the program gets the error or has aborted the call", () =>
  withClients({ nodes: 1 }, async ([client, closed]) => {
    const warnings = collectWarningsStartingWith("A published");
    await closed.close();
    const calls = {
      CLOSED: () => closed.publish("news", 1),
      TOO_LARGE: () => client.publish("news", new Uint8Array(2 ** 21)),
      INVALID_ARGUMENT: () => client.publish(Symbol() as never, 1, null as never),
    };
    for (const [code, call] of Object.entries(calls)) {
      assert.is(await codeOf(call()), code);
      assert.is(await codeOf((async () => call())()), code);
      assert.is(await call().catch((error) => error.code), code);
      assert.is((await Promise.allSettled([call()]))[0].status, "rejected");
    }
    void client.publish("news", 1, { signal: AbortSignal.abort() });
    await sleep(1_000);
    assert.equal(warnings, []);
    for (const call of Object.values(calls)) void call();
    await sleep(1_000);
    assert.is(warnings.length, 3);
  }));

test.run();
