import * as assert from "uvu/assert";
import * as v from "valibot";
import { ConclaveError, type ErrorCode } from "../../../src/base/errors.ts";
import { Asks, type OpenAsk } from "../../../src/transport/actor-system/asks.ts";
import { encodeError, packed } from "../../../src/transport/actor-system/protocol.ts";
import { codeOf, ManualClock, turns } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { encode } from "../../support/systems.ts";

const test = virtualSuite("actor system: asks");

const codec = packed(v.number());
const LINK = { name: "a link" };
const OTHER = { name: "another link" };
/** No encoded value begins with this byte. */
const INVALID = Uint8Array.of(63);

/** Sends one request over a link. `ask` sends further requests. */
function setUp(options: { timeoutMs?: number; signal?: AbortSignal; carrier?: object } = {}) {
  const clock = new ManualClock();
  const asks = new Asks(clock);
  const sent: { correlation: number; settle: OpenAsk<number> }[] = [];
  const ask = (): Promise<number> =>
    asks.ask({ timeoutMs: options.timeoutMs ?? 1_000, signal: options.signal }, codec, (correlation, settle) => {
      sent.push({ correlation, settle });
      settle.sentOver(options.carrier ?? LINK, new Uint8Array(0));
    });
  const response = ask();
  const respondWith = (value: number, correlation = sent[0]?.correlation ?? 0, link = LINK): void =>
    asks.handleResponse(correlation, link, encode(codec, value));
  return { clock, asks, sent, ask, response, respondWith, correlation: sent[0]?.correlation ?? 0 };
}

const errorBytes = (code: ErrorCode): Uint8Array => encodeError(new ConclaveError(code, "no"));

test("a response settles its request, and all requests share one timer", async () => {
  const { clock, response, respondWith, ask, sent } = setUp();
  const second = ask();
  assert.is(clock.timers, 1);
  respondWith(7);
  respondWith(8, sent[1]?.correlation);
  assert.equal([await response, await second], [7, 8]);
  clock.advance(1_000);
  assert.is(clock.timers, 0);
});

test("each request has its own deadline", async () => {
  const { clock, asks, response } = setUp();
  const ended: string[] = [];
  const long = asks.ask({ timeoutMs: 3_000 }, codec, () => {});
  const short = asks.ask({ timeoutMs: 10 }, codec, () => {});
  const all = Object.entries({ response, long, short }).map(([name, one]) =>
    codeOf(one).then((code) => ended.push(`${name} ${code}`)),
  );
  for (const ms of [10, 990, 2_000]) {
    clock.advance(ms);
    await turns(1);
    ended.push("|");
  }
  await Promise.all(all);
  assert.equal(ended, ["short TIMEOUT", "|", "response TIMEOUT", "|", "long TIMEOUT", "|"]);
});

test("responses can arrive in any order", async () => {
  const { ask, sent, response, respondWith } = setUp();
  const second = ask();
  respondWith(2, sent[1]?.correlation);
  respondWith(1);
  assert.equal([await response, await second], [1, 2]);
});

test("open requests have different correlations, and none has the correlation 0", () => {
  const { ask, sent, respondWith } = setUp();
  const open = Array.from({ length: 100 }, () => ask().catch(() => {}));
  assert.is(open.length, 100);
  const used = sent.map(({ correlation }) => correlation);
  assert.is(new Set(used).size, 101);
  assert.ok(used.every((correlation) => correlation > 0));
  assert.not.throws(() => respondWith(1, 0));
});

test("a response that comes over another link than the request is ignored", async () => {
  const { asks, response, respondWith, correlation } = setUp();
  respondWith(1, correlation, OTHER);
  asks.failed(correlation, OTHER, errorBytes("BUSY"));
  respondWith(2);
  assert.is(await response, 2);
});

test("a second response is ignored, and so is a response without a request", async () => {
  const { asks, response, respondWith, correlation } = setUp();
  respondWith(1);
  respondWith(2);
  respondWith(3, 4_711);
  asks.failed(correlation, LINK, errorBytes("BUSY"));
  assert.is(await response, 1);
});

test("an error keeps its code, message and details", async () => {
  const { asks, response, correlation } = setUp();
  const error = new ConclaveError("NOT_LEADER", "n2 leads", { details: { leader: "n2" } });
  asks.failed(correlation, LINK, encodeError(error));
  const caught = await response.catch((reason: unknown) => reason);
  assert.instance(caught, ConclaveError);
  if (!(caught instanceof ConclaveError)) return;
  assert.equal([caught.code, caught.message, caught.details], ["NOT_LEADER", "n2 leads", { leader: "n2" }]);
});

test("a response or an error that can't be decoded fails the request with BAD_MESSAGE", async () => {
  const { asks, response, ask, sent, correlation } = setUp();
  const second = ask();
  asks.handleResponse(correlation, LINK, INVALID);
  asks.failed(sent[1]?.correlation ?? 0, LINK, INVALID);
  assert.is(await codeOf(response), "BAD_MESSAGE");
  assert.is(await codeOf(second), "BAD_MESSAGE");
});

test("a request fails with TIMEOUT at its deadline and not before", async () => {
  const { clock, response, respondWith } = setUp({ timeoutMs: 100 });
  let isSettled = false;
  void response
    .catch(() => {})
    .then(() => {
      isSettled = true;
    });
  clock.advance(99);
  await Promise.resolve();
  assert.is(isSettled, false);
  clock.advance(1);
  assert.is(await codeOf(response), "TIMEOUT");
  respondWith(1); // Too late: ignored.
});

test("a request whose signal is already aborted is not sent", async () => {
  const { response, sent, clock } = setUp({ signal: AbortSignal.abort() });
  assert.is(await codeOf(response), "ABORTED");
  assert.is(sent.length, 0);
  assert.is(clock.timers, 0);
});

test("a signal that is aborted later ends the request, and its reason is the cause of the error", async () => {
  const controller = new AbortController();
  const { response, clock } = setUp({ signal: controller.signal });
  controller.abort("no longer needed");
  const caught = await response.catch((reason: unknown) => reason);
  assert.ok(caught instanceof ConclaveError && caught.code === "ABORTED" && caught.cause === "no longer needed");
  clock.advance(1_000);
  assert.is(clock.timers, 0);
});

test("a completed request removes the listener from its signal", async () => {
  const controller = new AbortController();
  const listeners = { added: 0, removed: 0 };
  const { signal } = controller;
  const add = signal.addEventListener.bind(signal);
  const remove = signal.removeEventListener.bind(signal);
  signal.addEventListener = (...given: Parameters<typeof add>) => {
    listeners.added++;
    add(...given);
  };
  signal.removeEventListener = (...given: Parameters<typeof remove>) => {
    listeners.removed++;
    remove(...given);
  };
  const { response, respondWith } = setUp({ signal });
  respondWith(1);
  await response;
  assert.equal(listeners, { added: 1, removed: 1 });
});

test("the loss of a link fails the requests that were sent over it, and no others", async () => {
  const { asks, response, clock } = setUp();
  const other = asks.ask({ timeoutMs: 1_000 }, codec, (_correlation, settle) =>
    settle.sentOver(OTHER, new Uint8Array(0)),
  );
  asks.lost(LINK, "gone");
  assert.is(await codeOf(response), "UNREACHABLE");
  assert.is(clock.timers, 1);
  asks.lost(OTHER, "also gone");
  assert.is(await codeOf(other), "UNREACHABLE");
});

test("requests that waited at an endpoint depend on the link over which they were sent", async () => {
  const ENDPOINT = { name: "an endpoint" };
  const { asks, response, respondWith, ask } = setUp({ carrier: ENDPOINT });
  const second = ask();
  asks.moved(ENDPOINT, LINK);
  asks.lost(ENDPOINT, "no longer relevant");
  respondWith(5);
  assert.is(await response, 5);
  asks.lost(LINK, "gone");
  assert.is(await codeOf(second), "UNREACHABLE");
});

test("a request whose sending throws fails with the thrown error", async () => {
  const clock = new ManualClock();
  const asks = new Asks(clock);
  const response = asks.ask({ timeoutMs: 1_000 }, codec, () => {
    throw new ConclaveError("INVALID_ARGUMENT", "can't be sent");
  });
  assert.is(await codeOf(response), "INVALID_ARGUMENT");
  clock.advance(1_000);
  assert.is(clock.timers, 0);
});

test("closing fails open and later requests with CLOSED, and leaves no timer", async () => {
  const { asks, response, ask, clock } = setUp();
  asks.closeAll();
  assert.is(await codeOf(response), "CLOSED");
  assert.is(await codeOf(ask()), "CLOSED");
  assert.is(clock.timers, 0);
});

test.run();
