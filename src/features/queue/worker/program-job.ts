/**
 * The `Job` that a program gets, in the main thread and in other threads. It has only the documented members. It encodes
 * the arguments of each call, lets the job's steps see the call, and passes it to its host.
 */

import { reportUnlessAwaited, withAsyncStack } from "../../../base/api/async-stacks.ts";
import { checkOptions } from "../../../base/api/options.ts";
import { invalidArgument, messageOf } from "../../../base/errors.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import { ORIGIN, type OriginJob } from "../capacity.ts";
import { encodeData, encodeJobData, limitData, limitProgress, type SizeLimit } from "../data.ts";
import type { QueueDefinition } from "../definition.ts";
import { type JobData, scheduledAtOf } from "../records.ts";
import { parseData } from "../schemas.ts";
import type { SentChunk } from "../streams.ts";
import { type SentChild, toChildResult, toChildValue } from "./child-results.ts";
import type { FunctionRun } from "./function-run.ts";
import { ACK_OPTIONS, type Job } from "./job.ts";
import type { JobSignal } from "./job-signal.ts";
import type { Steps } from "./steps/steps.ts";
import { type StreamHost, StreamWriter } from "./stream-writer.ts";

const DISPOSED = "the job was disposed without a call of `ack`";
const NO_STEPS =
  "Steps work only while the function of `queue.work` runs, because a worker has to run that function again.";

/** The calls that end an attempt. `attempt-end.ts` implements them. */
export interface EndCalls extends Pick<Job<unknown>, "nack" | "moveToDelayed" | "waitForChildren"> {
  ack(options: CallOptions, result: Uint8Array | undefined): Promise<void>;
}

/** The other calls that go to the cluster. `job-requests.ts` implements them. */
export interface RequestCalls extends Pick<Job<unknown>, "extend" | "log"> {
  /** Returns undefined if the function has nothing to wait for. */
  progress(value: Uint8Array): Promise<void> | undefined;
  /** Is called in place of `progress` in a replay, and makes the function wait in the same way. */
  skipProgress(): Promise<void> | undefined;
  updateData(data: JobData, options: CallOptions): Promise<void>;
  fetchChildren(): Promise<readonly SentChild[]>;
  addChunk(chunk: SentChunk): Promise<void>;
}

/** A `TakenJob`, or its stand-in in a thread. */
export interface JobHost extends OriginJob, StreamHost {
  readonly ends: EndCalls;
  readonly requests: RequestCalls;
  readonly jobSignal: JobSignal;
  readonly limit: SizeLimit;
  readonly definition: QueueDefinition;
  readonly hasEnded: boolean;
  /** Set when the program reads `fencingToken`, which it might then keep in a variable. */
  hasExposedToken: boolean;
  /** Null unless the function of a worker was called in this thread. */
  readonly functionRun: FunctionRun | null;
  warn(kind: string, text: string, detail?: string): void;
}

export type JobFields = Pick<
  Job<unknown>,
  "id" | "name" | "group" | "orderKey" | "createdAt" | "attempt" | "maxAttempts" | "fencingToken"
>;

/** The methods are fields, so that a function can destructure them, as in `({ data, step }) => …`. */
export class ProgramJob<T> implements Job<T> {
  readonly id: string;
  readonly name: string;
  readonly group: string | null;
  readonly orderKey: string | null;
  data: T;
  attempt: number;
  readonly maxAttempts: number;
  readonly createdAt: number;
  readonly scheduledAt: number | null;
  declare readonly fencingToken: number;
  declare readonly signal: AbortSignal;
  /** Not a private field, so that the getters also work through a proxy of the job. */
  declare [ORIGIN]: JobHost;
  #streams: StreamWriter | null = null;

  static readonly #FENCING_TOKEN: PropertyDescriptor = {
    enumerable: true,
    get(this: ProgramJob<unknown>) {
      this[ORIGIN].hasExposedToken = true;
      return this[ORIGIN].fencingToken;
    },
  };

  /** A getter, because signals are costly. It is an own property, so that `{ ...job }` has it. */
  static readonly #SIGNAL: PropertyDescriptor = {
    enumerable: true,
    get(this: ProgramJob<unknown>) {
      return this[ORIGIN].signal;
    },
  };

  constructor(host: JobHost, fields: JobFields, data: T) {
    this.id = fields.id;
    this.name = fields.name;
    this.group = fields.group;
    this.orderKey = fields.orderKey;
    this.data = data;
    this.attempt = fields.attempt;
    this.maxAttempts = fields.maxAttempts;
    this.createdAt = fields.createdAt;
    this.scheduledAt = scheduledAtOf(fields.id);
    Object.defineProperty(this, ORIGIN, { value: host, writable: true });
    Object.defineProperty(this, "fencingToken", ProgramJob.#FENCING_TOKEN);
    Object.defineProperty(this, "signal", ProgramJob.#SIGNAL);
  }

  /** Lets the job of a function that continues belong to a new attempt. */
  static moveTo<T>(job: ProgramJob<T>, host: JobHost): void {
    job[ORIGIN] = host;
    job.#streams = null;
  }

  readonly ack: Job<T>["ack"] = (given = {}) =>
    this.#end("ack", async () => {
      checkOptions("job.ack", given, ACK_OPTIONS);
      const { result, ...options } = given;
      await this.#host.ends.ack(options, result === undefined ? undefined : encodeData("result", result));
    });

  readonly nack: Job<T>["nack"] = (options) => this.#end("nack", () => this.#host.ends.nack(options));

  readonly moveToDelayed: Job<T>["moveToDelayed"] = (when) =>
    this.#end("moveToDelayed", () => this.#host.ends.moveToDelayed(when));

  readonly waitForChildren: Job<T>["waitForChildren"] = (children) => {
    const send = () => this.#host.ends.waitForChildren(children);
    return this.#host.jobSignal.guard(this.#useSteps()?.waitForChildren(send) ?? send());
  };

  readonly extend: Job<T>["extend"] = (options) =>
    this.#host.jobSignal.guard(this.#track(this.#host.requests.extend(options)));

  readonly updateData: Job<T>["updateData"] = (data, options = {}) =>
    this.#host.jobSignal.guard(this.#track(this.#updateData(data, options)));

  readonly progress: Job<T>["progress"] = async (value) => {
    const bytes = limitProgress(encodeData("progress", value));
    const { requests } = this.#host;
    const sent = this.#isRepeating ? requests.skipProgress() : requests.progress(bytes);
    if (sent !== undefined) await this.#track(sent);
  };

  readonly log: Job<T>["log"] = async (line) => {
    if (!this.#host.hasEnded) await this.#track(this.#isRepeating ? Promise.resolve() : this.#host.requests.log(line));
  };

  readonly stream: Job<T>["stream"] = (name, source) => {
    const host = this.#host;
    this.#streams ??= new StreamWriter(host);
    const written = this.#streams.write(name, source, host.functionRun?.steps?.signal ?? host.signal);
    return reportUnlessAwaited(written, (error) => {
      if (host.jobSignal.check() !== null) return;
      const text = `Job "${this.id}" has not stored all of its stream "${String(name)}". Put \`await\` before \`job.stream\`.`;
      host.warn("job-stream-unused", text, messageOf(error));
    });
  };

  readonly getChildrenValues = async <R>() =>
    (await withAsyncStack(this.#track(this.#host.requests.fetchChildren()))).map(toChildValue<R>);

  readonly getChildren = async <R>() =>
    (await withAsyncStack(this.#track(this.#host.requests.fetchChildren()))).map(toChildResult<R>);

  readonly step: Job<T>["step"] = (...args) => this.#useSteps()?.step(...args) ?? rejectSteps();

  readonly sleep: Job<T>["sleep"] = (name, duration) => this.#useSteps()?.sleep(name, duration) ?? rejectSteps();

  readonly receive: Job<T>["receive"] = (name, options) => this.#useSteps()?.receive(name, options) ?? rejectSteps();

  readonly child: Job<T>["child"] = (...args) => this.#useSteps()?.child(...args) ?? rejectSteps();

  readonly patched: Job<T>["patched"] = (name) => {
    const steps = this.#useSteps();
    if (steps === null) throw invalidArgument(NO_STEPS);
    return steps.patched(name);
  };

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#host.hasEnded) await this.nack({ reason: DISPOSED });
  }

  get #host(): JobHost {
    return this[ORIGIN];
  }

  get #isRepeating(): boolean {
    return this.#host.functionRun?.steps?.isRepeating === true;
  }

  async #updateData(given: T, options: CallOptions): Promise<void> {
    checkOptions("job.updateData", options, CALL_OPTIONS);
    const encoded = limitData(this.#host.limit, encodeJobData(given));
    const value = parseData(this.#host.definition, given) as T;
    const send = () => this.#host.requests.updateData(encoded, options);
    const steps = this.#useSteps();
    if (steps !== null) return steps.updateData({ encoded, value }, send);
    await send();
    this.data = value;
  }

  #end(method: "ack" | "nack" | "moveToDelayed", send: () => Promise<void>): Promise<void> {
    return this.#host.jobSignal.guard(this.#host.functionRun?.steps?.endAttempt(method, send) ?? send());
  }

  #track<R>(call: Promise<R>): Promise<R> {
    return this.#useSteps()?.track(call) ?? call;
  }

  #useSteps(): Steps | null {
    return this.#host.functionRun?.useSteps() ?? null;
  }
}

const rejectSteps = (): Promise<never> => withAsyncStack(Promise.reject(invalidArgument(NO_STEPS)));
