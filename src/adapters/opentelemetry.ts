/**
 * An adapter for OpenTelemetry: records spans for the operations of clients, and for the commands that nodes apply.
 *
 * @example
 * ```ts
 * import { context, trace } from "@opentelemetry/api";
 * import { recordSpans } from "conclave/adapters/opentelemetry";
 *
 * recordSpans({ context, trace });
 * ```
 */

import { ConclaveError, messageOf } from "../base/errors.ts";
import { type TraceContexts, type TracingChannel, tracing } from "../base/tracing.ts";
import { actors } from "../features/actors/machine/machine.ts";
import { CACHES, RATE_LIMITS } from "../features/key-value/spaces.ts";
import { Rejection } from "../machine/typed/definition.ts";

interface Context {
  getValue(key: symbol): unknown;
  setValue(key: symbol, value: unknown): Context;
  deleteValue(key: symbol): Context;
}

interface SpanContext {
  readonly traceId: string;
  readonly spanId: string;
  readonly traceFlags: number;
  readonly isRemote?: boolean;
}

type Attributes = Record<string, string | number | string[]>;

interface Span {
  spanContext(): SpanContext;
  setAttributes(attributes: Attributes): unknown;
  setStatus(status: { readonly code: number; readonly message: string }): unknown;
  end(endTime?: number): void;
}

interface SpanOptions {
  readonly kind: number;
  readonly attributes: Attributes;
  readonly startTime?: number;
}

/** The parts of the package `@opentelemetry/api` that `recordSpans` uses. */
export interface OpenTelemetryApi {
  readonly context: {
    active(): Context;
    with<T>(context: Context, run: () => T): T;
  };
  readonly trace: {
    getTracer(name: string): { startSpan(name: string, options: SpanOptions, context: Context): Span };
    setSpan(context: Context, span: Span): Context;
    setSpanContext(context: Context, spanContext: SpanContext): Context;
  };
}

/** Some values of `SpanKind`, `SpanStatusCode` and `TraceFlags`. */
const Kind = { internal: 0, server: 1, client: 2, consumer: 4 } as const;
const STATUS_ERROR = 2;
const SAMPLED = 1;

/**
 * Records a span for each command, query, lock, job and step of this process, and for each call of a virtual actor.
 * The active span of the caller is the parent. Also records, in the trace of the caller, a span for each method of an actor
 * that runs here, and for each command that a node of this process applies.
 *
 * The names of locks, steps and keys are attributes, and not a part of a span's name, because they often contain ids.
 *
 * @example
 * ```ts
 * import { context, trace } from "@opentelemetry/api";
 * import { recordSpans } from "conclave/adapters/opentelemetry";
 *
 * const stop = recordSpans({ context, trace });
 * await client.put("greeting", "hello");
 * stop();
 * ```
 *
 * @returns a function that stops the recording
 */
export function recordSpans({ context, trace }: OpenTelemetryApi): () => void {
  const tracer = trace.getTracer("conclave");
  const startSpan = (name: string, kind: number, attributes: Attributes, parent = context.active()): Span =>
    tracer.startSpan(name, { kind, attributes }, parent);
  /** Returns a context whose active span is that of a caller in another process. */
  const contextOf = (traceparent: string): Context => {
    const [, traceId = "", spanId = "", flags] = traceparent.split("-");
    return trace.setSpanContext(context.active(), {
      traceId,
      spanId,
      traceFlags: Number(flags) & SAMPLED,
      isRemote: true,
    });
  };
  /** Starts the span of a method, job or step in the trace of its caller, and makes it the active span of its function. */
  const startRun = (
    operation: Partial<Pick<TraceContexts["conclave.actor"], "traceparent" | "around">>,
    name: string,
    kind: number,
    attributes: Attributes,
  ): Span => {
    const parent = operation.traceparent == null ? context.active() : contextOf(operation.traceparent);
    const span = startSpan(name, kind, attributes, parent);
    operation.around = (run) => context.with(trace.setSpan(context.active(), span), run);
    return span;
  };
  const stops = [
    recordChannel(tracing.command, "asyncEnd", (command) => {
      if (isInternal(command)) return null;
      const span = startSpan(nameOf(command), Kind.client, attributesOf(command));
      // Only a sampled trace is passed on to the nodes, because the `traceparent` takes up space in the log.
      if ((span.spanContext().traceFlags & SAMPLED) !== 0) command.traceparent = traceparentOf(span);
      return span;
    }),
    recordChannel(tracing.query, "asyncEnd", (query) => {
      if (isInternal(query)) return null;
      const attributes = { ...attributesOf(query), "conclave.consistency": query.consistency };
      return startSpan(nameOf(query), Kind.client, attributes);
    }),
    recordChannel(tracing.actor, "asyncEnd", (call) => {
      const { phase, name, method } = call;
      const [type = ""] = name.split("/", 1);
      const attributes = { "conclave.actor": name };
      if (phase === "call") {
        const span = startSpan(`${type}.${method}`, Kind.client, attributes);
        call.traceparent = traceparentOf(span);
        return span;
      }
      return startRun(call, `run ${type}.${method}`, Kind.server, attributes);
    }),
    recordChannel(tracing.lock, "asyncEnd", ({ phase, name }) =>
      startSpan(`${phase} ${name.slice(name.lastIndexOf(":") + 1)}`, Kind.internal, { "conclave.lock": name }),
    ),
    recordChannel(tracing.job, "asyncEnd", (job) =>
      startRun(job, `process ${job.queue}`, Kind.consumer, {
        "messaging.system": "conclave",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.id,
        "conclave.attempt": job.attempt,
      }),
    ),
    recordChannel(tracing.step, "asyncEnd", (step) =>
      startRun(step, `step ${step.queue}`, Kind.internal, {
        "messaging.destination.name": step.queue,
        "messaging.message.id": step.id,
        "conclave.step": step.name,
        "conclave.attempt": step.attempt,
      }),
    ),
    recordChannel(tracing.apply, "end", (command) => {
      const attributes = { ...attributesOf(command), "conclave.node": command.node };
      const options = { kind: Kind.server, attributes, ...(command.ran && { startTime: command.ran.startedAt }) };
      return tracer.startSpan(`apply ${nameOf(command)}`, options, contextOf(command.traceparent));
    }),
  ];
  return () => {
    for (const stop of stops) stop();
  };
}

/**
 * Records a span for each operation of a channel.
 *
 * @param lastEvent the event after which the operation has ended
 * @param start returns null for operations without a span
 */
function recordChannel<Operation extends object>(
  channel: TracingChannel<Operation>,
  lastEvent: "end" | "asyncEnd",
  start: (operation: Operation) => Span | null,
): () => void {
  const spans = new WeakMap<object, Span>();
  const stopStarting = channel.subscribe("start", (operation) => {
    const span = start(operation);
    if (span !== null) spans.set(operation, span);
  });
  const stopEnding = channel.subscribe(lastEvent, (operation) => {
    const span = spans.get(operation);
    if (span !== undefined) endSpan(span, operation);
  });
  return () => {
    stopStarting();
    stopEnding();
  };
}

interface SpanResult extends Pick<TraceContexts["conclave.apply"], "ran"> {
  readonly attempts?: number;
  readonly index?: number;
  readonly outcome?: string;
  readonly failedReason?: string;
  readonly error?: unknown;
}

function endSpan(span: Span, { attempts, index, outcome, failedReason, error, ran }: SpanResult): void {
  if (attempts !== undefined) span.setAttributes({ "conclave.attempts": attempts });
  if (index !== undefined) span.setAttributes({ "conclave.index": index });
  if (outcome !== undefined) span.setAttributes({ "conclave.outcome": outcome });
  if (error !== undefined) {
    const hasErrorCode = error instanceof ConclaveError || error instanceof Rejection;
    span.setAttributes({ "error.type": hasErrorCode ? error.code : "_OTHER" });
    span.setStatus({ code: STATUS_ERROR, message: failedReason ?? messageOf(error) });
  }
  span.end(ran?.endedAt);
}

type Call = Pick<TraceContexts["conclave.query"], "machine" | "name" | "keys">;

/** The W3C `traceparent` of a span. */
function traceparentOf(span: Span): string {
  const { traceId, spanId, traceFlags } = span.spanContext();
  return `00-${traceId}-${spanId}-0${traceFlags & SAMPLED}`;
}

/** The commands of the actors' machine get no span, because one such command serves many callers at once. */
const isInternal = ({ machine }: Call): boolean => machine === actors.name;

/** The keys of caches and rate limiters come from requests, and are often session ids or the hashes of addresses. */
const hasPrivateKeys = (machine: string): boolean => machine === CACHES || machine === RATE_LIMITS;

const nameOf = ({ machine, name }: Call): string => (machine === "" ? name : `${name} ${machine}`);

const attributesOf = ({ machine, name, keys }: Call): Attributes => ({
  "db.system.name": "conclave",
  "db.operation.name": name,
  ...(machine === "" ? {} : { "db.collection.name": machine }),
  ...(hasPrivateKeys(machine) ? {} : { "conclave.keys": [...keys] }),
});
