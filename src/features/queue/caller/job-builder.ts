/** Checks and encodes the jobs and flows that a program adds, and fills in their ids and default options. */

import type { Delay } from "../../../base/api/delay.ts";
import { checkOptions } from "../../../base/api/options.ts";
import { delayOf } from "../../../base/api/when.ts";
import { sleep } from "../../../base/async/wait.ts";
import { encodeValue } from "../../../base/codec/value-codec.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../../base/errors.ts";
import { checkValueSize } from "../../../base/limits.ts";
import { validateArgs } from "../../../machine/typed/validate-args.ts";
import { LARGEST_QUEUE, MAX_FLOW_DEPTH, MAX_FLOW_SIZE, TOO_DEEP } from "../bounds.ts";
import type { QueueClientOptions } from "../context.ts";
import { encodeJobData, limitData } from "../data.ts";
import { definitionOfChild, isDefinition, type QueueDefinition } from "../definition.ts";
import { JOB_WITH_TARGET } from "../machine/arguments.ts";
import type { Descendant } from "../machine/new-jobs.ts";
import type { NewJob, PushTarget } from "../machine/producers.ts";
import {
  BULK_JOB,
  type BulkJob,
  CHILD_JOB,
  type ChildJob,
  type JobOptions,
  type NewJobOptions,
  toDuration,
  toId,
  toSentOptions,
} from "../options.ts";
import { depthOf, type JobData, type SentOptions, withoutUndefined } from "../records.ts";
import { parseData } from "../schemas.ts";
import { toBatches } from "./batches.ts";

/**
 * The maximum total size of all descendants of a job, unless `maxValueBytes` is higher. Together with the job's own data,
 * they must fit into one command.
 */
export const MAX_FLOW_BYTES = 1_000_000;
/**
 * The number of characters of a random job id, which has 96 bits. Ids are short because each waiting job stores its id.
 */
const ID_LENGTH = 16;

/** The options that children inherit from their parent. */
type Inherited = Pick<SentOptions, "group" | "priority">;

/** Maps each result of `client.queue` to its builder, so that the option `queue` of a child can be such an object. */
const builders = new WeakMap<object, JobBuilder>();

export class JobBuilder {
  readonly #client: QueueClientOptions;
  readonly #target: PushTarget;
  readonly #defaults: JobOptions;
  readonly #definition: QueueDefinition;

  constructor(client: QueueClientOptions, target: PushTarget, defaults: JobOptions, definition: QueueDefinition) {
    this.#client = client;
    this.#target = target;
    this.#defaults = defaults;
    this.#definition = definition;
  }

  /** Registers this builder for a queue object, see `builders`. */
  standFor(queue: object): this {
    builders.set(queue, this);
    return this;
  }

  /** Checks and encodes the data of a job. @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` */
  encode(data: unknown): JobData {
    const encoded = limitData(this.#client, encodeJobData(data));
    parseData(this.#definition, data);
    return encoded;
  }

  /**
   * Checks and encodes a job with its descendants.
   *
   * @param owner the name of the calling function, for error messages
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`
   */
  build(owner: string, data: unknown, options: NewJobOptions, nowMs = this.#readTimeMs()): NewJob {
    const { deduplication, children = [] } = options;
    if (options.id !== undefined && deduplication?.replace === true) {
      throw invalidArgument("A job with an `id` can't use `replace` of `deduplication`. Leave `id` out.");
    }
    if (children.length > 0 && deduplication?.replace === true) {
      throw invalidArgument("A job with `children` can't replace another. Leave `replace` of `deduplication` out.");
    }
    if (deduplication?.extend === true && deduplication.ttlMs === undefined) {
      throw invalidArgument("`extend` of `deduplication` restarts its `ttlMs`. Add `ttlMs`, or leave `extend` out.");
    }
    const job = this.#toJob(owner, data, options, this.#defaults, nowMs);
    return children.length === 0 ? job : { ...job, descendants: this.toDescendants(children, job, nowMs) };
  }

  /** Checks and encodes all jobs, and splits them into batches. Yields to the event loop between batches. */
  async buildBatches(jobs: readonly BulkJob<unknown>[]): Promise<NewJob[][]> {
    const batches: NewJob[][] = [];
    let count = 0;
    for (const batch of toBatches(this.#toBulkJobs(jobs))) {
      batches.push(batch);
      count += batch.length;
      if (count < jobs.length) await sleep(this.#client.environment.clock, 0);
    }
    return batches;
  }

  /**
   * Checks and encodes the children of a job in this queue, with their own descendants.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`
   */
  toDescendants(children: readonly ChildJob[], parent: Inherited, nowMs = this.#readTimeMs()): Descendant[] {
    const descendants: Descendant[] = [];
    this.#addChildren(descendants, children, -1, parent, "children", nowMs);
    if (depthOf(descendants) > MAX_FLOW_DEPTH) throw new ConclaveError("TOO_LARGE", TOO_DEEP);
    const maxBytes = Math.max(this.#client.maxValueBytes, MAX_FLOW_BYTES);
    checkValueSize("list of children", encodeValue(descendants).byteLength, maxBytes);
    return descendants;
  }

  *#toBulkJobs(jobs: readonly BulkJob<unknown>[]): Generator<NewJob> {
    const nowMs = this.#readTimeMs();
    for (const [index, given] of jobs.entries()) {
      yield describeInvalid(`jobs[${index}] of queue.pushBulk`, () => {
        checkOptions("a job", given, BULK_JOB);
        const job = this.build("a job", given.data, given, nowMs);
        validateJob(this.#target, job);
        return job;
      });
    }
  }

  /**
   * Flattens a tree: appends each child to `all`, followed by its own descendants.
   *
   * @param path the position of `children` in the tree, for error messages
   */
  #addChildren(
    all: Descendant[],
    children: readonly ChildJob[],
    parent: number,
    { group, priority }: Inherited,
    path: string,
    nowMs: number,
  ): void {
    for (const [i, child] of children.entries()) {
      if (all.length === MAX_FLOW_SIZE - 1) {
        const remedy =
          "Let a running job add more with `waitForChildren`. Also check that no job is its own descendant.";
        throw new ConclaveError("TOO_LARGE", `One call can add a flow of at most ${MAX_FLOW_SIZE} jobs. ${remedy}`);
      }
      const builder = describeInvalid(`${path}[${i}] of the flow`, () => {
        checkOptions("a child", child, CHILD_JOB);
        const of = this.#builderOf(child.queue);
        // With another priority, a parent could wait for the children of all later flows in its queue.
        const inherited = { group, priority: of.#target.queue === this.#target.queue ? (priority ?? 0) : undefined };
        const defaults = { ...of.#defaults, ...withoutUndefined(inherited) } as JobOptions;
        const job = of.#toJob("a child", child.data, child, defaults, nowMs);
        validateJob(of.#target, job);
        all.push({ ...job, ...of.#target, parent, isOptional: child.optional === true });
        return of;
      });
      builder.#addChildren(
        all,
        child.children ?? [],
        all.length - 1,
        all.at(-1) ?? {},
        `${path}[${i}].children`,
        nowMs,
      );
    }
  }

  #builderOf(queue: ChildJob["queue"]): JobBuilder {
    const builder = typeof queue === "object" ? builders.get(queue) : undefined;
    if (builder !== undefined) return builder;
    if (typeof queue === "object" && !isDefinition(queue))
      throw invalidArgument(
        "Its `queue` must be a name, or a queue that `client.queue` or `defineQueue` has returned.",
      );
    const definition = definitionOfChild(queue, this.#definition);
    if (definition === this.#definition) return this;
    if (definition.name === this.#target.queue)
      return new JobBuilder(this.#client, this.#target, this.#defaults, definition);
    return new JobBuilder(this.#client, { queue: definition.name, ...LARGEST_QUEUE }, {}, definition);
  }

  /** Each call reads the time once, so that its jobs with the same `at` get the same delay, and keep their order. */
  #readTimeMs(): number {
    return this.#client.environment.clock.timeMs();
  }

  /** Builds a job without its descendants. */
  #toJob(owner: string, data: unknown, options: NewJobOptions, defaults: JobOptions, nowMs: number): NewJob {
    if (options.at !== undefined && (options.children ?? []).length > 0) {
      throw invalidArgument("A job with `children` can't have `at`. Its `delayMs` starts when they have completed.");
    }
    if (options.priority && (options.ordered ?? defaults.ordered)) {
      throw invalidArgument(
        "An `ordered` job can't overtake other jobs, so it has no `priority`. Leave out one of them.",
      );
    }
    const { random } = this.#client.environment;
    const id = options.id === undefined ? random.id().slice(-ID_LENGTH) : toId(options.id);
    const delay = delayOf(owner, options, nowMs) ?? { delayMs: 0 };
    return toNewJob(owner, { id, data: this.encode(data), ...delay }, options, defaults);
  }
}

/** Runs a function that checks one of several jobs, and adds to its error which job is invalid. */
function describeInvalid<T>(job: string, check: () => T): T {
  try {
    return check();
  } catch (cause) {
    const code = cause instanceof ConclaveError ? cause.code : "INVALID_ARGUMENT";
    throw new ConclaveError(code, `${job} is invalid. ${messageOf(cause)}`, { cause });
  }
}

/**
 * Builds a job as it is sent to the cluster.
 *
 * @param owner the name of the calling function, for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function toNewJob(
  owner: string,
  job: Pick<NewJob, "id" | "data" | keyof Delay>,
  options: NewJobOptions,
  defaults: JobOptions,
): NewJob {
  const { deduplication, orderKey = null } = options;
  const sent = toSentOptions(owner, options, defaults);
  if (orderKey !== null) checkOrderKey(options, sent);
  return {
    ...job,
    ...sent,
    ...(orderKey !== null && { orderKey: toId(orderKey) }),
    ...(deduplication && {
      deduplication: withoutUndefined({
        ...deduplication,
        id: toId(deduplication.id),
        ttlMs: toDuration(deduplication.ttlMs ?? 0),
      }),
    }),
  };
}

/** @throws ConclaveError `INVALID_ARGUMENT` for the options that contradict an `orderKey` */
function checkOrderKey({ priority }: NewJobOptions, { ordered }: SentOptions): void {
  if (ordered) {
    throw invalidArgument(
      "`ordered` orders all jobs of a group, and `orderKey` only those with the same key, so a job can't have both. " +
        "Leave out one of them. If `ordered` is in `defaultJobOptions`, pass `ordered: false`.",
    );
  }
  if (priority) {
    throw invalidArgument(
      "A job with an `orderKey` can't overtake other jobs, so it has no `priority`. Leave out one of them.",
    );
  }
}

export const toFlow = (target: PushTarget, job: NewJob) => [{ ...target, ...job }, ...(job.descendants ?? [])];

export const validateJob = (target: PushTarget, job: NewJob): unknown =>
  validateArgs({ name: "queues", args: { push: JOB_WITH_TARGET } }, "push", { ...target, ...job });
