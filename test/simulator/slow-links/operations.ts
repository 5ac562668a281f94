/** The calls with large values that clients make. All of them have to succeed, most with the default timeouts. */

import { type Client, defineActor } from "../../../src/client.ts";
import type { Count } from "../coverage.ts";
import type { Prng } from "../engine/prng.ts";
import { type LargeValues, toValue } from "./network.ts";

const SIZES = [20_000, 100_000, 250_000, 900_000];
/** For the deadlines that a slow link does not move. */
const LONG_MS = 900_000;
const SHORT_VISIBILITY_MS = 9_000;

export const mirror = defineActor({
  name: "mirror",
  state: () => ({}),
  maxRunMs: LONG_MS,
  methods: {
    reflect: (_, text: string, number: number) => toValue(number, text.length),
    async *list(_, numbers: number[], bytes: number) {
      for (const number of numbers) yield toValue(number, bytes);
    },
  },
});

export interface OperationContext {
  readonly client: Client;
  /** A name for keys, queues and actors that no other operation uses. */
  readonly name: string;
  readonly values: LargeValues;
  readonly prng: Prng;
  readonly count: Count;
  /** False if entries cross slow links, so that the extension of a job waits for them. */
  readonly areNodesClose: boolean;
}

function expect(isTrue: boolean, problem: string): void {
  if (!isTrue) throw new Error(problem);
}

const putBurst = ({ client, name, values }: OperationContext): Promise<unknown> =>
  Promise.all(Array.from({ length: 12 }, (_, i) => client.put(`${name}/${i}`, values.create(80_000))));

export const OPERATIONS: Readonly<Record<string, (context: OperationContext) => Promise<unknown>>> = {
  putBurst,

  async putAndGet({ client, name, values, prng }) {
    const value = values.create(prng.pick(SIZES));
    await client.put(name, value);
    const consistency = prng.pick(["linearizable", "stale"] as const);
    expect((await client.get(name, { consistency }))?.value === value, "get returns another value");
  },

  async missDeadline({ client, name, values }) {
    const error = await client.put(name, values.create(900_000), { timeoutMs: 1_400 }).catch(String);
    expect(/Data was still being sent/.test(String(error)), `the error does not name the transfer: ${error}`);
  },

  async watch({ client, name, values, prng }) {
    const value = values.create(prng.pick(SIZES));
    const changes = client.watchPrefix(name);
    const [change] = await Promise.all([changes.next(), client.put(name, value)]);
    expect(change.value?.value === value, "the watch yields another value");
    await changes.return?.();
  },

  async runJob({ client, name, values, prng, count }) {
    const data = values.create(prng.pick(SIZES));
    const queue = client.queue<string>(name);
    await queue.push(data);
    count("jobsAdded");
    const job = await queue.take({ visibilityTimeoutMs: LONG_MS });
    expect(job.data === data, "the job has other data");
    await job.ack();
    count("jobsCompleted");
  },

  async uploadDuringJob(context) {
    const { client, name, areNodesClose } = context;
    const queue = client.queue(name);
    const visibilityTimeoutMs = areNodesClose ? SHORT_VISIBILITY_MS : LONG_MS;
    await queue.push(null);
    const isLost = await new Promise<boolean>((resolve, reject) => {
      const worker = queue.work(
        async ({ signal }) => {
          await putBurst(context).then(() => resolve(signal.aborted), reject);
          void worker.close();
        },
        { visibilityTimeoutMs },
      );
    });
    expect(!isLost, "the worker has lost its job behind its own writes");
  },

  async callActor({ client, name, values, prng, count }) {
    const actor = client.actor(mirror, name, { timeoutMs: LONG_MS });
    const call = async (bytes: number): Promise<void> => {
      count("actorCalls");
      const result = await actor.reflect(values.create(bytes), values.nextNumber());
      expect(result.length === bytes, "the actor returns another result");
    };
    await Promise.all([call(prng.pick(SIZES)), call(100_000), call(100_000)]);
  },

  async readStream(context) {
    const { client, name, values } = context;
    const read = async (): Promise<void> => {
      const numbers = Array.from({ length: 6 }, () => values.nextNumber());
      let count = 0;
      for await (const _ of client.actor(mirror, name, { timeoutMs: LONG_MS }).list(numbers, 60_000)) {
        // The reader's requests have to pass these writes.
        if (count++ === 0) writes = putBurst(context);
      }
      expect(count === numbers.length, "the stream has lost items");
    };
    let writes: Promise<unknown> = Promise.resolve();
    await read();
    await writes;
  },
};
