/** The outcomes of errors, and the back-off between attempts. */

import * as assert from "uvu/assert";
import { outcomeOf, RetryBackoff, retryUntilAvailable } from "../../src/base/async/retry.ts";
import { busy, ConclaveError, type ErrorCode } from "../../src/base/errors.ts";
import { codeOf, ManualClock, turns } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("base: retry");

const errorWith = (code: ErrorCode, details = {}): ConclaveError => new ConclaveError(code, code, { details });

const createEnvironment = (share: number) => ({
  clock: new ManualClock(),
  random: { next: () => share, id: () => "" },
});

test("the outcome of a request without a response depends on whether it was sent", () => {
  for (const code of ["TIMEOUT", "UNREACHABLE"] as const) {
    assert.is(outcomeOf(errorWith(code, { isSent: true })), "unknown");
    assert.is(outcomeOf(errorWith(code, { isSent: false })), "not-done");
  }
  assert.is(outcomeOf(errorWith("ABORTED", { isSent: true })), "final");
});

test("a rejected secret is final, unless it may be accepted later; so is an error without a code", () => {
  assert.is(outcomeOf(errorWith("WRONG_SECRET", { isFinal: true })), "final");
  assert.is(outcomeOf(errorWith("WRONG_SECRET", { isFinal: false })), "not-done");
  assert.is(outcomeOf(new TypeError("a bug")), "final");
});

test("delays double up to a second, and start again after an attempt that took long", () => {
  const environment = createEnvironment(1);
  const backoff = new RetryBackoff(environment);
  const nextDelay = (): number => {
    backoff.fail(null);
    backoff.fail(null); // Counts as the same failure.
    const { remainingMs } = backoff;
    environment.clock.advance(remainingMs);
    return remainingMs;
  };
  assert.equal(Array.from({ length: 8 }, nextDelay), [20, 40, 80, 160, 320, 640, 1_000, 1_000]);
  environment.clock.advance(5_000);
  assert.is(nextDelay(), 20);
});

test("a back-off with its own limits doubles between them, and starts again after a reset", () => {
  const environment = createEnvironment(1);
  const backoff = new RetryBackoff(environment, 4_000, 15_000);
  const nextDelay = (): number => {
    backoff.fail();
    const { remainingMs } = backoff;
    environment.clock.advance(remainingMs + 2_000); // The attempt is slower than the default maximum.
    return remainingMs;
  };
  assert.equal(Array.from({ length: 4 }, nextDelay), [4_000, 8_000, 15_000, 15_000]);
  backoff.reset();
  assert.is(nextDelay(), 4_000);
});

test("a delay that a server asks for has jitter, is limited, and outlasts a reset", () => {
  const delayOf = (requestedMs: number, share: number): number => {
    const backoff = new RetryBackoff(createEnvironment(share));
    backoff.fail(null);
    backoff.fail(busy("full", requestedMs));
    backoff.reset();
    return backoff.remainingMs;
  };
  assert.equal([delayOf(100, 0), delayOf(100, 0.5), delayOf(1e9, 0)], [100, 125, 5_000]);
});

test("retries do not wait for their delay after an abort, or after the client was closed", async () => {
  const [caller, closing] = [new AbortController(), new AbortController()];
  const environment = { ...createEnvironment(0), closed: closing.signal };
  const call = (): Promise<never> => Promise.reject(errorWith(closing.signal.aborted ? "CLOSED" : "NO_LEADER"));
  const aborted = codeOf(retryUntilAvailable(environment, call, caller.signal));
  const closed = codeOf(retryUntilAvailable(environment, call));
  await turns();
  caller.abort();
  assert.is(await aborted, "ABORTED");
  closing.abort();
  assert.is(await closed, "CLOSED");
});

test.run();
