/** Clocks, random numbers, loggers and tracers in the functions of a machine. */

// @deno-in-full
// @own-process: it waits for a warning.

import nodeCrypto from "node:crypto";
import { once } from "node:events";
import { BasicTracerProvider, BatchSpanProcessor, InMemorySpanExporter } from "@opentelemetry/sdk-trace-base";
import { pino } from "pino";
import * as assert from "uvu/assert";
import { machineOf } from "../../../src/features/machines.ts";
import { type CommandContext, defineMachine } from "../../../src/index.ts";
import { Outcomes } from "../../../src/machine/outcomes.ts";
import { decodeCallResult, encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import { suite } from "../../support/suite.ts";
import { CONTEXT } from "../apply-context.ts";

const test = suite("typed machine: determinism");

const ENTRY = { ...CONTEXT, index: 7, loggedAt: 1_700_000_000_000, elapsedMs: 61_250 };

type Command = (state: unknown[], args: string[], context: CommandContext) => unknown;

/** Applies a command on a new replica, and returns its result. */
function apply(run: Command, entry = ENTRY): unknown {
  const machine = defineMachine({ name: "m", version: 1, state: (): unknown[] => [], commands: { run } });
  const replica = machineOf({ machines: [machine] });
  replica.activate?.(machine, CONTEXT);
  const call = encodeCall(machine, { type: "command", name: "run", args: ["first"] });
  const result = decodeCallResult(replica.apply(call, { ...entry, outcomes: new Outcomes() }));
  return result.type === "done" ? result.value : result;
}

test("all clocks give the time of the entry while a command runs", () => {
  const { loggedAt } = ENTRY;
  const dates = apply(() => [Date.now(), new Date(), Date(), new Date(5)]);
  assert.equal(dates, [loggedAt, new Date(loggedAt), new Date(loggedAt).toString(), new Date(5)]);
  assert.equal(
    apply(() => [performance.now(), process.uptime(), process.hrtime.bigint()]),
    [61_250, 61.25, 61_250_000_000n],
  );
  assert.equal(
    apply(() => [...process.hrtime(), ...process.hrtime([1, 5e8])]),
    [61, 25e7, 59, 75e7],
  );
});

test("the initial state and an upgrade get the time of their entries", () => {
  const base = { name: "m", state: () => [Date.now()], commands: {}, queries: { all: (state: number[]) => state } };
  const from = defineMachine({ ...base, version: 1 });
  const next = defineMachine({
    ...base,
    version: 2,
    upgrade: { from, state: (old: number[]) => [...old, Date.now()] },
  });
  const replica = machineOf({ machines: [next] });
  for (const version of [1, 2]) replica.activate?.({ name: "m", version }, { ...ENTRY, loggedAt: 10 * version });
  const answer = replica.query(encodeCall(next, { type: "query", name: "all", args: undefined }));
  assert.equal(decodeCallResult(answer), { type: "done", value: [10, 20] });
});

test("Math.random gives the same numbers on each replica, and others in each command", () => {
  const draw: Command = (_state, _args, context) => [Math.random(), Math.random(), context.random()];
  assert.equal(apply(draw), apply(draw));
  const entries = [ENTRY, { ...ENTRY, index: 8 }, { ...ENTRY, position: 1 }];
  assert.is(new Set(entries.flatMap((entry) => apply(draw, entry))).size, 9);
});

test("a command has the same outcome on a replica that logs and traces", async () => {
  const lines: string[] = [];
  const log = pino({}, { write: (line) => void lines.push(line) });
  const exporter = new InMemorySpanExporter();
  const provider = new BasicTracerProvider({ spanProcessors: [new BatchSpanProcessor(exporter)] });
  const quiet: Command = (state, _args, context) => [state.push(1), Date.now(), context.random()];
  const observed: Command = (...args) => {
    log.info("add");
    provider.getTracer("test").startSpan("add").end();
    return quiet(...args);
  };
  assert.equal(apply(observed), apply(quiet));
  await provider.forceFlush();
  assert.equal([lines.map((line) => JSON.parse(line).time), exporter.getFinishedSpans().length], [[ENTRY.loggedAt], 1]);
  await provider.shutdown();
});

test("cryptographic random bytes are real: a command may log them, and fails if it stores or returns them", () => {
  for (const draw of [
    () => crypto.randomUUID(),
    () => crypto.getRandomValues(new Uint8Array(16)).join(),
    () => nodeCrypto.randomUUID(),
    () => nodeCrypto.randomBytes(16).join(),
  ]) {
    const logged = new Set<string>();
    assert.equal(
      apply((state, args) => logged.add(draw()) && [state.push(1), args.pop()]),
      [1, "first"],
    );
    assert.is(logged.size, 2);
    assert.throws(() => apply(draw), /would give each replica another state/);
    assert.throws(() => apply((state) => state.push(draw())), /would give each replica another state/);
  }
});

test("a function that a command has copied gives the real time and random numbers afterwards", () => {
  let copies = { Date, now: Date.now, random: Math.random };
  const copy = (): void => {
    copies = { Date, now: Date.now, random: Math.random };
  };
  const [first, second] = [1, 2].map(() => apply(copy) ?? copies.random());
  assert.is.not(first, second);
  assert.ok(Math.min(copies.now(), new copies.Date().getTime()) > ENTRY.loggedAt);
});

test("a timer's callback that uses the state causes a warning, and does not end the process", async () => {
  const warned = once(process, "warning");
  apply((state) => void setTimeout(() => state.push(1), 0));
  assert.match((await warned)[0].message, /^A callback that a command has scheduled has failed/);
});

test.run();
