/** Commands: each takes effect once and in order, and the caller learns whether it did. */

import * as assert from "uvu/assert";
import { type CallOptions, type Client, ConclaveError, hasCode } from "../../src/client.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { codeOf, eventually, turns } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { type Fakes, failing, once, scriptedError, silent, times, withFakes } from "./fakes.ts";

const numbers = (fakes: Pick<Fakes, "n1">): number[][] =>
  fakes.n1.batches.all.map(({ first, operations }) => operations.map((_, i) => first + i));

/** Connects a client that has opened its session and has sent a first command. */
async function connectWithSession(
  { client, n1 }: Fakes,
  options: object = {},
  directories: readonly string[] = [],
): Promise<Client> {
  const connected = await client({ nodes: [n1.url], directories, ...options });
  await connected.put("warm", "1");
  return connected;
}

const test = virtualSuite("client: commands");

test("commands of one turn share a message, and are numbered in the order of their calls", () =>
  withFakes(async (fakes) => {
    const client = await fakes.client();
    const results = await Promise.all(["a", "b", "c"].map((key) => client.put(key, "1")));
    assert.equal(
      results.map(({ revision }) => revision),
      [1, 2, 3],
    );
    const [batch] = fakes.n1.batches.all;
    assert.is(fakes.n1.batches.all.length, 1);
    assert.equal([batch?.first, batch?.floor, batch?.operations], [1, 1, ["put a", "put b", "put c"]]);
    await client.put("d", "1");
    assert.equal([fakes.n1.batches.all[1]?.first, fakes.n1.batches.all[1]?.floor], [4, 4]);
  }));

test("many commands are sent in order, in messages of limited size", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    await Promise.all(Array.from({ length: 40 }, (_, i) => client.put(`k${i}`, "x".repeat(100_000))));
    const sizes = fakes.n1.batches.all.map(({ commands }) =>
      commands.reduce((sum, bytes) => sum + bytes.byteLength, 0),
    );
    assert.ok(sizes.length > 5 && Math.max(...sizes) <= 512 * 1024, `${sizes}`);
    assert.equal(
      numbers(fakes).flat(),
      Array.from({ length: 41 }, (_, i) => i + 1),
    );
  }));

test("a client has at most as many unanswered commands as nodes accept for one session", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const held: (() => void)[] = [];
    fakes.n1.commandScript = [
      (batch, responder) => {
        held.push(() => fakes.n1.apply(batch, responder));
        return true;
      },
    ];
    const all = Promise.all(Array.from({ length: 5_000 }, () => client.put("k", "1")));
    let received = 0;
    while (received < 5_000) {
      await eventually("a batch", () => held.length > 0);
      for (const { first, floor, commands } of fakes.n1.batches.all)
        assert.ok(first + commands.length - floor <= 2_048);
      const waiting = held.splice(0);
      for (const apply of waiting) apply();
      received = [...fakes.n1.batches.all].reduce((sum, { commands }) => sum + commands.length, 0) - 1;
      if (held.length === 0 && received < 5_000) await eventually("more", () => held.length > 0);
    }
    for (const apply of held) apply();
    await all;
  }));

/** Writes in a burst of which the leader responds to one message a second for ten seconds. Counts the failures. */
async function failuresInBurst(fakes: Fakes, connectOptions: CallOptions, options: CallOptions): Promise<number> {
  const client = await connectWithSession(fakes, connectOptions);
  const held: (() => void)[] = [];
  fakes.n1.commandScript = [(batch, responder) => held.push(() => fakes.n1.apply(batch, responder)) > 0];
  const value = "x".repeat(400_000); // One for each message.
  const results = Promise.allSettled(Array.from({ length: 12 }, () => client.put("k", value, options)));
  for (let left = 10; left > 0; left--) await sleep(1_000).then(() => held.shift()?.());
  return (await results).filter(({ status }) => status === "rejected").length;
}

test("without a timeout, writes wait for earlier ones as long as the cluster responds to those", () =>
  withFakes(async (fakes) => assert.is(await failuresInBurst(fakes, {}, {}), 2)));

test("a timeout of the client includes the wait for earlier writes", () =>
  withFakes(async (fakes) => assert.is(await failuresInBurst(fakes, { timeoutMs: 4_500 }, {}), 8)));

test("a timeout of a call includes the wait for earlier writes", () =>
  withFakes(async (fakes) => assert.is(await failuresInBurst(fakes, {}, { timeoutMs: 4_500 }), 8)));

for (const code of ["NOT_LEADER", "BUSY", "UNKNOWN_OUTCOME", "ACTOR_FAILED"] as const) {
  test(`after ${code} the same commands are sent again, with the same session and numbers`, () =>
    withFakes(async (fakes) => {
      const client = await connectWithSession(fakes);
      fakes.n1.commandScript = [failing(scriptedError(code))];
      await Promise.all([client.put("a", "1"), client.put("b", "1")]);
      const [, before, after] = fakes.n1.batches.all;
      assert.equal(
        [after?.session, after?.first, after?.operations],
        [before?.session, before?.first, before?.operations],
      );
      assert.is(fakes.n1.opened.all.length, 1);
    }));
}

test("a command whose link is lost is sent again, and takes effect once", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    // It is applied, but the response is lost.
    fakes.n1.commandScript = [once((batch) => fakes.n1.apply(batch, null))];
    const sum = client.increment("n");
    await fakes.n1.batches.first(2);
    await fakes.n1.stop();
    await fakes.n1.start();
    assert.is((await sum).value, 1);
    const [, ...sent] = numbers(fakes);
    assert.ok(sent.length >= 2 && sent.every(([number]) => number === 2), JSON.stringify(sent));
  }));

test("commands take effect in the order of their calls, although some of them are rejected at first", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [failing(scriptedError("BUSY"))];
    const first = client.append("log", "a");
    await fakes.n1.batches.first(2);
    // Arrives before the first one is sent again, and is rejected because of the gap.
    const second = client.append("log", "b");
    const third = client.append("log", "c");
    await Promise.all([first, second, third]);
    assert.is((await client.get("log"))?.value, "abc");
  }));

test("commands that were rejected because of a gap are sent again, and none is applied twice", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const random = [0.1, 0.9, 0.4, 0.7, 0.2, 0.6];
    let i = 0;
    fakes.n1.commandScript = [
      (batch, responder) => {
        const share = random[i++ % random.length] ?? 0;
        if (i > 200) return false;
        if (share < 0.3) responder.fail(scriptedError("BUSY"));
        else if (share < 0.5) responder.fail(scriptedError("NOT_LEADER"));
        else if (share < 0.65)
          fakes.n1.apply(batch, { ok: () => responder.fail(scriptedError("UNKNOWN_OUTCOME")), fail: () => {} });
        else fakes.n1.apply(batch, responder);
        return true;
      },
    ];
    const sums: Promise<{ readonly value: number }>[] = [];
    for (let n = 0; n < 30; n++) {
      sums.push(client.increment("n"));
      if (n % 3 === 0) await new Promise<void>((resolve) => setImmediate(resolve));
    }
    assert.equal(
      (await Promise.all(sums)).map(({ value }) => value),
      Array.from({ length: 30 }, (_, n) => n + 1),
    );
  }));

test("an aborted command is not sent again, and later commands do not wait for it", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [failing(scriptedError("BUSY")), failing(scriptedError("BUSY"))];
    const abort = new AbortController();
    const given = codeOf(client.put("aborted", "1", { signal: abort.signal }));
    await fakes.n1.batches.first(2);
    abort.abort();
    await given;
    await client.put("next", "1");
    const last = fakes.n1.batches.all.at(-1);
    assert.equal([last?.first, last?.floor, last?.operations], [3, 3, ["put next"]]);
    assert.is(await client.get("aborted"), null);
  }));

test("a command that is aborted between two others does not stop them", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [failing(scriptedError("BUSY"))];
    const abort = new AbortController();
    const calls = [client.put("a", "1"), codeOf(client.put("b", "1", { signal: abort.signal })), client.put("c", "1")];
    await fakes.n1.batches.first(2);
    abort.abort();
    await Promise.all(calls);
    assert.equal(
      [(await client.get("a"))?.value, await client.get("b"), (await client.get("c"))?.value],
      ["1", null, "1"],
    );
  }));

test("when the session expires, commands that may have been applied end with UNKNOWN_OUTCOME, and the others use a new session", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const [session = 0] = fakes.n1.opened.all;
    // The response to the first command is lost. The second is rejected, and then the session expires.
    fakes.n1.commandScript = [
      once((batch) => fakes.n1.apply(batch, null)),
      once((_batch, responder) => {
        fakes.state.expire(session);
        responder.fail(scriptedError("BUSY"));
      }),
    ];
    const maybe = codeOf(client.increment("maybe"));
    await fakes.n1.batches.first(2);
    const rest = client.increment("rest");
    assert.is(await maybe, "UNKNOWN_OUTCOME");
    assert.is((await rest).value, 1);
    assert.is((await client.get("maybe"))?.value, 1);
    const last = fakes.n1.batches.all.at(-1);
    assert.is(fakes.n1.opened.all.length, 2);
    assert.equal([last?.session, last?.first], [fakes.n1.opened.all[1], 1]);
  }));

test("a session that expires while the client is idle causes no errors", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.state.expire(fakes.n1.opened.all[0] ?? 0);
    const sums = [client.increment("n"), client.increment("n")];
    await turns(1);
    sums.push(client.increment("n")); // It is sent before the others are rejected.
    assert.equal(
      (await Promise.all(sums)).map(({ value }) => value),
      [1, 2, 3],
    );
  }));

test("commands keep their order if others are submitted in the turn in which the session opens", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await writer.get("log");
    const read = writer.get("log"); // Its response shares a message with that of the request for the session.
    const appends = [writer.append("log", "a")];
    await read;
    for (const letter of "bcdefgh") {
      appends.push(writer.append("log", letter));
      await null;
    }
    await Promise.all(appends);
    assert.equal([(await writer.get("log"))?.value, n1.opened.all.length], ["abcdefgh", 1]);
  }));

test("if a leader does not respond to the request for a session, the next leader opens one", () =>
  withFakes(async (fakes) => {
    const client = await fakes.client();
    fakes.n1.openScript = [silent];
    const write = client.put("a", "1");
    await eventually("the first leader to be found", () => client.leader?.id === "n1");
    await fakes.n1.subscribed.first(1);
    fakes.n2.view = fakes.n2.leading(2);
    fakes.directory.push(fakes.n2.view);
    await write;
    assert.is(fakes.n2.opened.all.length, 1);
  }));

test("a client without directories opens its session at the next leader as well, although the link to the last one is kept", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const connected = await client({ nodes: [n1.url, n2.url] });
    n1.openScript = [silent];
    const write = connected.put("a", "1");
    await Promise.all([n1, n2].map((node) => node.subscribed.first(1)));
    await eventually("the first leader to be found", () => connected.leader?.id === "n1");
    n2.push(n2.leading(2));
    await write;
    assert.is(n2.opened.all.length, 1);
  }));

test("a leader that was replaced does not delay commands to the next one by responding with BUSY", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client({ nodes: [n1.url, n2.url] });
    await writer.put("a", "1");
    const asked = Promise.withResolvers<() => void>();
    const busy = scriptedError("BUSY", { retryAfterMs: 60_000 });
    n1.commandScript = [once((_batch, responder) => asked.resolve(() => responder.fail(busy)))];
    const write = writer.put("a", "2");
    const respond = await asked.promise;
    n2.push(n2.leading(2));
    await write;
    respond();
    await writer.get("a", { consistency: "stale", node: "n1" }); // Its response comes after the one before.
    await writer.put("a", "3");
  }));

test("a client reports its session to a new leader before it sends commands", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes, {}, [fakes.directory.url]);
    await fakes.directory.subscribed.first(1);
    fakes.directory.push(fakes.n2.leading(2));
    await eventually("the new leader", () => client.leader?.id === "n2");
    await client.put("a", "1");
    assert.equal(fakes.n2.kept.all, [fakes.n1.opened.all[0]]);
    assert.is(fakes.n2.opened.all.length, 0);
  }));

test("a command ends with NO_LEADER if no leader was found, and was not sent", () =>
  withFakes(async (fakes) => {
    fakes.directory.view = { term: 0, leader: null };
    for (const node of [fakes.n1, fakes.n2]) node.view = fakes.directory.view;
    const client = await fakes.client();
    assert.is(await codeOf(client.put("a", "1", { timeoutMs: 60 })), "NO_LEADER");
    assert.equal(fakes.n1.batches.all, []);
  }));

test("a command that was not sent to a known leader ends with TIMEOUT", () =>
  withFakes(async (fakes) => {
    fakes.n1.openScript = [silent];
    const client = await fakes.client();
    await eventually("a leader", () => client.leader !== null);
    const code = await codeOf(client.put("a", "1", { timeoutMs: 60 }));
    assert.ok(code === "TIMEOUT" || code === "NO_LEADER", code);
    assert.equal(fakes.n1.batches.all, []);
  }));

test("a command that was sent and got no response ends with UNKNOWN_OUTCOME", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [silent];
    assert.is(await codeOf(client.put("a", "1", { timeoutMs: 60 })), "UNKNOWN_OUTCOME");
  }));

test("a command that was sent only to a former leader ends with UNKNOWN_OUTCOME", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes, {}, [fakes.directory.url]);
    fakes.n1.commandScript = [silent];
    const abort = new AbortController();
    const call = codeOf(client.put("a", "1", { signal: abort.signal }));
    await fakes.n1.batches.first(2);
    fakes.directory.push({ term: 2, leader: null });
    await eventually("no leader", () => client.leader === null);
    abort.abort();
    assert.is(await call, "UNKNOWN_OUTCOME");
  }));

/** Retry delays never end, so that no request is unanswered at the deadline. */
const WITHOUT_RETRIES = {
  ...realEnvironment,
  clock: {
    nowMs: () => realEnvironment.clock.nowMs(),
    timeMs: () => realEnvironment.clock.timeMs(),
    defer: (run: () => void) => realEnvironment.clock.defer(run),
    setTimer: (delayMs: number, fire: () => void) =>
      // Timers below 10 ms are for deadlines: those whose timer has fired too early are set again.
      delayMs >= 10 && delayMs < 40 ? { cancel: () => {} } : realEnvironment.clock.setTimer(delayMs, fire),
  },
};

test("a command that was always rejected with BUSY ends with BUSY, and was not applied", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes, { environment: WITHOUT_RETRIES });
    fakes.n1.commandScript = [times(1_000, (_batch, responder) => responder.fail(scriptedError("BUSY")))];
    assert.is(await codeOf(client.put("a", "1", { timeoutMs: 200 })), "BUSY");
    fakes.n1.commandScript = [];
    await client.put("b", "1");
    assert.is(await client.get("a"), null);
  }));

test("a command ends with BUSY if the request for a session is always rejected with it", () =>
  withFakes(async (fakes) => {
    fakes.n1.openScript = [times(1_000, (_request, responder) => responder.fail(scriptedError("BUSY")))];
    const client = await fakes.client();
    assert.is(await codeOf(client.put("a", "1", { timeoutMs: 300 })), "BUSY");
  }));

test("a command with an aborted signal ends with ABORTED, and is not sent", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const error = await client
      .put("a", "1", { signal: AbortSignal.abort("why not") })
      .catch((thrown: unknown) => thrown);
    assert.ok(error instanceof ConclaveError && error.code === "ABORTED");
    assert.is(error.cause, "why not");
    await client.put("b", "1");
    assert.equal(fakes.n1.batches.all.at(-1)?.operations, ["put b"]);
  }));

test("a command that is aborted before it is sent ends with ABORTED", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const abort = new AbortController();
    const call = codeOf(client.put("a", "1", { signal: abort.signal }));
    abort.abort();
    assert.is(await call, "ABORTED");
    await client.put("b", "1");
    assert.equal(fakes.n1.batches.all.at(-1)?.operations, ["put b"]);
  }));

test("an aborted command fails with an AbortError, whose code is UNKNOWN_OUTCOME once it was sent", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [silent];
    const abort = new AbortController();
    const put = (options: object) => client.put("a", "1", options).catch(({ name, code }) => [name, code]);
    const call = put({ signal: abort.signal });
    await fakes.n1.batches.first(2);
    abort.abort();
    assert.equal(await call, ["AbortError", "UNKNOWN_OUTCOME"]);
    assert.equal(await put({ signal: abort.signal }), ["AbortError", "ABORTED"]);
    assert.equal(await put({ timeoutMs: -1 }), ["ConclaveError", "INVALID_ARGUMENT"]);
  }));

test("a call removes its listener from the signal", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const { signal } = new AbortController();
    let listeners = 0;
    const { addEventListener, removeEventListener } = signal;
    signal.addEventListener = (...args: Parameters<typeof addEventListener>) => {
      listeners++;
      addEventListener.apply(signal, args);
    };
    signal.removeEventListener = (...args: Parameters<typeof removeEventListener>) => {
      listeners--;
      removeEventListener.apply(signal, args);
    };
    await Promise.all([client.put("a", "1", { signal }), client.get("a", { signal })]);
    assert.is(listeners, 0);
  }));

for (const [what, options, call] of [
  ["a key", { maxKeyBytes: 4 }, (client: Client) => client.put("12345", "")],
  ["a key in UTF-8", { maxKeyBytes: 4 }, (client: Client) => client.delete("éé€")],
  ["a key to read", { maxKeyBytes: 4 }, (client: Client) => client.get("12345")],
  ["a prefix", { maxKeyBytes: 4 }, (client: Client) => client.list("12345")],
  ["text", { maxValueBytes: 4 }, (client: Client) => client.put("k", "12345")],
  ["text in UTF-8", { maxValueBytes: 4 }, (client: Client) => client.put("k", "€€")],
  ["bytes", { maxValueBytes: 4 }, (client: Client) => client.put("k", new Uint8Array(5))],
  ["a value to append", { maxValueBytes: 4 }, (client: Client) => client.append("k", "12345")],
  ["a value to swap in", { maxValueBytes: 4 }, (client: Client) => client.cas("k", { value: "" }, "12345")],
  ["an expected value", { maxValueBytes: 4 }, (client: Client) => client.cas("k", { value: "12345" }, "")],
] as const) {
  test(`${what} that is too large is rejected with TOO_LARGE, and is not sent`, () =>
    withFakes(async (fakes) => {
      const client = await connectWithSession(fakes, { maxKeyBytes: 4, maxValueBytes: 4, ...options });
      assert.is(await codeOf(call(client)), "TOO_LARGE");
      await client.put("k", "1");
      assert.is(fakes.n1.batches.all.length, 2);
      assert.equal(fakes.n1.reads.all, []);
    }));
}

test("keys and values may have exactly the largest size, measured in UTF-8", () =>
  withFakes(async (fakes) => {
    const client = await fakes.client({ nodes: [fakes.n1.url], maxKeyBytes: 6, maxValueBytes: 6 });
    await client.put("€€", "éé€".slice(1));
    await client.put("123456", new Uint8Array(6));
    await client.put("", "");
    assert.is((await client.get("€€"))?.value, "é€");
  }));

test("requests to a node that always rejects them are sent again with a delay", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [times(100_000, (_batch, responder) => responder.fail(scriptedError("NOT_LEADER")))];
    await codeOf(client.put("a", "1", { timeoutMs: 300 }));
    assert.ok(fakes.n1.batches.all.length <= 60, `it was sent ${fakes.n1.batches.all.length} times`);
  }));

for (const [what, call] of [
  ["a key that is not a string", (client: Client) => client.put(7 as unknown as string, "")],
  ["a value that is not plain", (client: Client) => client.put("k", Promise.resolve(7))],
  ["an append of a number", (client: Client) => client.append("k", 7 as unknown as string)],
  ["no value", (client: Client) => client.put("k", undefined)],
  ["an increment by a fraction", (client: Client) => client.increment("k", 0.5)],
  ["an increment by too much", (client: Client) => client.increment("k", 2 ** 53)],
  ["a negative revision", (client: Client) => client.cas("k", { revision: -1 }, "v")],
  [
    "an expectation that is not an object",
    (client: Client) => client.cas("k", "old" as unknown as { value: string }, "v"),
  ],
  ["no expectation", (client: Client) => client.cas("k", undefined as unknown as { value: string }, "v")],
  ["a limit of 0", (client: Client) => client.list("", { limit: 0 })],
  ["a limit of a half", (client: Client) => client.list("", { limit: 0.5 })],
  ["a limit above the maximum", (client: Client) => client.list("", { limit: 10_001 })],
  ["a timeout that is not a number", (client: Client) => client.put("k", "v", { timeoutMs: Number.NaN })],
  ["a negative timeout", (client: Client) => client.put("k", "v", { timeoutMs: -1 })],
] as const) {
  test(
    `${what} is rejected with INVALID_ARGUMENT`,
    () =>
      withFakes(async ({ client, unusedUrl }) => {
        assert.is(await codeOf(call(await client({ nodes: [unusedUrl], timeoutMs: 100 }))), "INVALID_ARGUMENT");
      }),
    { timeoutMs: 5_000 },
  );
}

test("a call above `maxCalls` is rejected with BUSY, until another one has ended", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes, { maxCalls: 2 });
    const open = [client.put("a", "1"), client.put("b", "1")];
    assert.is(await codeOf(client.put("c", "1")), "BUSY");
    await Promise.all(open);
    await client.put("c", "1");
  }));

test("a command that the state machine rejects ends with the code of the rejection", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes, { maxValueBytes: 5 });
    await client.put("text", "abc");
    assert.is(await codeOf(client.increment("text")), "NOT_A_NUMBER");
    assert.is(await codeOf(client.append("text", new Uint8Array(1))), "WRONG_TYPE");
    assert.is(await codeOf(client.append("text", "defg")), "TOO_LARGE");
  }));

test("when a client is closed, sent commands end with UNKNOWN_OUTCOME, and all other calls with CLOSED", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [silent];
    const sent = codeOf(client.put("a", "1"));
    await fakes.n1.batches.first(2);
    const unsent = codeOf(client.put("b", "1"));
    const read = codeOf(client.get("a", { consistency: "stale", node: "unknown" }));
    await client.close();
    assert.is(await sent, "UNKNOWN_OUTCOME");
    assert.is(await unsent, "CLOSED");
    assert.is(await read, "CLOSED");
    assert.is(await codeOf(client.put("c", "1")), "CLOSED");
    assert.is(await codeOf(client.get("c")), "CLOSED");
    assert.is(await codeOf(client.get("c", { consistency: "stale" })), "CLOSED");
    assert.is(await codeOf(client.cluster.status()), "CLOSED");
    await client.close();
  }));

test("`await using` closes a client at the end of the block", () =>
  withFakes(async (fakes) => {
    let left: Client;
    {
      await using client = await connectWithSession(fakes);
      left = client;
    }
    assert.is(await codeOf(left.get("a")), "CLOSED");
  }));

/** Invalid responses to a command. */
const INVALID_RESPONSES: readonly (readonly [string, (fakes: Fakes) => void])[] = [
  [
    "malformed outcomes",
    ({ n1 }) => {
      // An unknown type is encoded as "applied", but without the result that has to follow.
      const outcomes = [{ type: "unknown" } as never];
      n1.commandScript = [once((_batch, responder) => responder.ok({ type: "outcomes", index: 1, outcomes }))];
    },
  ],
  [
    "a response of another type",
    ({ n1 }) => {
      n1.commandScript = [once((_batch, responder) => responder.ok({ type: "done" }))];
    },
  ],
  [
    "too few outcomes",
    ({ n1 }) => {
      n1.commandScript = [once((_batch, responder) => responder.ok({ type: "outcomes", index: 1, outcomes: [] }))];
    },
  ],
  [
    "a malformed result",
    ({ n1 }) => {
      const outcomes = [{ type: "applied", result: Uint8Array.of(0) }] as const;
      n1.commandScript = [once((_batch, responder) => responder.ok({ type: "outcomes", index: 1, outcomes }))];
    },
  ],
];

for (const [what, script] of INVALID_RESPONSES) {
  test(`after ${what} a command ends with UNKNOWN_OUTCOME, and the next one works`, () =>
    withFakes(async (fakes) => {
      const client = await connectWithSession(fakes);
      script(fakes);
      const code = await codeOf(client.put("a", "1", { timeoutMs: 2_000 }));
      assert.is(code, "UNKNOWN_OUTCOME", "the command may have been applied");
      const error = await client.put("b", "1").catch((thrown: unknown) => thrown);
      assert.not(error instanceof Error, String(error));
    }));
}

for (const code of ["BAD_MESSAGE", "RESPONSE_TOO_LARGE", "MACHINE_FAILED"] as const) {
  test(`a command that gets the error ${code} ends with UNKNOWN_OUTCOME`, () =>
    withFakes(async (fakes) => {
      const client = await connectWithSession(fakes);
      fakes.n1.commandScript = [failing(new ConclaveError(code, "scripted"))];
      assert.is(await codeOf(client.put("a", "1")), "UNKNOWN_OUTCOME");
    }));
}

test("a command that is too large for the node ends with TOO_LARGE", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [failing(new ConclaveError("TOO_LARGE", "no"))];
    assert.is(await codeOf(client.put("a", "1")), "TOO_LARGE");
  }));

test("a command is sent again if the node has not started yet", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [failing(new ConclaveError("UNKNOWN_ACTOR", "not yet"))];
    await client.put("a", "1");
  }));

test("the message of UNKNOWN_OUTCOME does not say that the command was not sent", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [silent];
    const stop = new AbortController();
    const calls = [client.put("a", "1", { timeoutMs: 50 }), client.put("b", "1", { signal: stop.signal })];
    const errors = calls.map((call) => call.catch((error: unknown) => error));
    await fakes.n1.batches.when("both", ({ operations }) => operations.includes("put b"));
    stop.abort();
    for (const error of await Promise.all(errors)) {
      assert.ok(hasCode(error, "UNKNOWN_OUTCOME"), String(error));
      assert.not.match(String(error), /(not|nothing was) sent/);
    }
  }));

test("after an invalid response to the request for a session, the client asks again with a delay", () =>
  withFakes(async (fakes) => {
    let asked = 0;
    fakes.n1.openScript = [
      times(Number.POSITIVE_INFINITY, (_request, responder) => {
        asked++;
        responder.ok({ type: "done" });
      }),
    ];
    const client = await fakes.client();
    await codeOf(client.put("a", "1", { timeoutMs: 500 }));
    assert.ok(asked <= 60, `it asked ${asked} times within half a second`);
  }));

test.virtual.slow("150,000 commands that wait when the session expires succeed in a new session", () =>
  withFakes(async (fakes) => {
    const count = 150_000;
    const client = await connectWithSession(fakes, { maxCalls: count, timeoutMs: 60_000 });
    fakes.n1.commandScript = [once((_batch, responder) => responder.fail(scriptedError("SESSION_EXPIRED")))];
    const results = await Promise.all(Array.from({ length: count }, (_, i) => client.put(`k${i % 100}`, "1")));
    assert.is(results.length, count);
    assert.is(results.at(-1)?.revision, count + 1);
  }),
);

test("commands and queries that are not bytes are rejected with INVALID_ARGUMENT", () =>
  withFakes(async ({ client }) => {
    const [one, other] = [await client(), await client()];
    for (const invalid of ["x", [1, 2], undefined]) {
      assert.is(await codeOf(one.command(invalid as never)), "INVALID_ARGUMENT");
      assert.is(await codeOf(one.query(invalid as never)), "INVALID_ARGUMENT");
    }
    assert.is((await other.put("a", "1")).revision, 1);
  }));

test.run();
