/** Checks the types of defined queues, and of queues without a definition. Nothing runs here: `npm run check` reports the errors. */

import * as v from "valibot";
import { z } from "zod";
import {
  type ChildJob,
  type Client,
  defineQueue,
  type Job,
  type JobInfo,
  type JobOf,
  type PushOptions,
  type Queue,
  type QueueOf,
  type WorkOptions,
} from "../../../src/client.ts";

declare const client: Client;

type Same<A, B> = (<X>() => X extends A ? 1 : 2) extends <X>() => X extends B ? 1 : 2 ? true : false;
declare function typeOf<Actual>(value: Actual): {
  is<Expected>(...check: Same<Actual, Expected> extends true ? [] : [never]): void;
};

const refunds = defineQueue({
  name: "refunds",
  data: z.object({ euros: z.number(), currency: z.string().default("EUR") }),
  result: z.enum(["paid", "rejected"]),
  messages: { approval: z.object({ by: z.string() }), delay: z.string().transform(Number) },
});
const mails = defineQueue({ name: "mails", data: v.string(), result: v.pipe(v.string(), v.transform(Number)) });

export async function produce(queue: QueueOf<typeof refunds> = client.queue(refunds)): Promise<void> {
  await queue.push({ euros: 20 }, { attempts: 3, deduplication: { id: "a" } });
  // @ts-expect-error: the amount is a number.
  await queue.push({ euros: "20" });
  // @ts-expect-error: the amount is missing.
  await queue.pushBulk([{ data: {} }]);
  // @ts-expect-error: the amount is missing.
  await queue.schedule("nightly", {}, { everyMs: 1_000 });
  // @ts-expect-error: the amount is missing.
  await queue.updateData("a", {});

  await queue.send("a", "approval", { by: "ann" });
  await queue.send("a", `approval ${String(17)}`, { by: "ann" });
  await queue.send("a", "delay", "5");
  // @ts-expect-error: the name is misspelt.
  await queue.send("a", "aproval", { by: "ann" });
  // @ts-expect-error: the first word is misspelt.
  await queue.send("a", "approvals 17", { by: "ann" });
  // @ts-expect-error: the value belongs to another message.
  await queue.send("a", "approval", "5");
  // @ts-expect-error: a sender passes the input of the schema.
  await queue.send("a", "delay", 5);

  typeOf(await queue.result("a")).is<"paid" | "rejected">();
  typeOf(await client.queue(mails).result("a")).is<number>();
  // @ts-expect-error: the variable does not decide the type of the result.
  const wrong: number = await queue.result("a");
  const job = await queue.getJob(wrong);
  typeOf(job?.result).is<"paid" | "rejected" | undefined>();
  typeOf(job?.data).is<{ euros: number; currency?: string | undefined } | undefined>();
}

export async function work(queue = client.queue(refunds)): Promise<void> {
  queue.work(
    async (job) => {
      typeOf(job.data).is<{ euros: number; currency: string }>();
      typeOf(await job.receive("approval")).is<{ by: string } | null>();
      typeOf(await job.receive(`delay ${job.id}`, { timeoutMs: 1 })).is<number | null>();
      // @ts-expect-error: the name is misspelt.
      await job.receive("aproval");
      await job.updateData({ euros: 1 });
      // @ts-expect-error: the amount is missing.
      await job.updateData({});
      if (job.attempt > 1) return job.moveToDelayed({ delayMs: 1 });
      return "paid";
    },
    { onCompleted: (_job, result) => typeOf(result).is<"paid" | "rejected" | undefined>() },
  );
  queue.workBatch(async (jobs) => {
    typeOf(jobs[0]?.data).is<{ euros: number; currency: string } | undefined>();
    await jobs[0]?.ack({ result: "paid" });
    // @ts-expect-error: the result is misspelt.
    await jobs[0]?.ack({ result: "payed" });
  });
  queue.work(() => "paid");
  queue.work((job) => job.step("pay", () => "paid" as const));
  queue.work((job) => (job.attempt > 1 ? job.nack() : "paid"));
  queue.work(async (job: JobOf<typeof refunds>) => job.ack({ result: "paid" }));
  // @ts-expect-error: the result is misspelt.
  queue.work(async () => "payed");
  // @ts-expect-error: the result is missing.
  queue.work(() => {});
  // @ts-expect-error: the result is misspelt.
  await (await queue.take()).ack({ result: "payed" });
}

export async function addChildren(job: JobOf<typeof refunds>, plain: Job<string>): Promise<void> {
  const [queue, mailQueue, other] = [client.queue(refunds), client.queue(mails), client.queue<number>("other")];
  await queue.push(
    { euros: 1 },
    {
      children: [
        { data: { euros: 2 } },
        { queue: mails, data: "ann", optional: true },
        { queue: mailQueue, data: "bob" },
        { queue: other, data: null },
        { queue: "other", data: null },
      ],
    },
  );
  await job.waitForChildren(["ann", "bob"].map((data) => ({ queue: mails, data })));
  // @ts-expect-error: a child has the queue of its parent by default.
  await queue.push({ euros: 1 }, { children: [{ data: "ann" }] });
  // @ts-expect-error: a mail has a string.
  await other.push(1, { children: [{ data: 1 }, { queue: mailQueue, data: 1 }] });
  // @ts-expect-error: a mail has a string.
  await job.waitForChildren([{ data: { euros: 2 } }, { queue: mails, data: { euros: 2 } }]);
  // @ts-expect-error: the option is misspelt.
  await job.waitForChildren([{ queue: mails, data: "ann", optinal: true }]);
  // @ts-expect-error: a number is not a queue.
  await job.waitForChildren([{ queue: 7, data: "ann" }]);

  typeOf(await job.child("again", { data: { euros: 2 } })).is<"paid" | "rejected">();
  typeOf(await job.child("mail", { queue: mails, data: "ann" })).is<number>();
  typeOf(await plain.child("mail", { queue: mailQueue, data: "ann" })).is<number>();
  typeOf(await job.child("other", { queue: other, data: null })).is<unknown>();
  typeOf(await job.child<string>("other", { queue: "other", data: null })).is<string>();
  // @ts-expect-error: the variable does not decide the type of the result.
  const count: number = await job.child("again", { data: { euros: 2 } });
  // @ts-expect-error: the option is misspelt.
  await plain.child("mail", { data: count, atempts: 1 });
  // @ts-expect-error: a mail has a string.
  await plain.child("mail", { queue: mails, data: 1 });
}

export async function leaveOutSchemas(): Promise<void> {
  const queue = client.queue(defineQueue({ name: "counts", data: z.number() }));
  await queue.send("a", "anything", 1);
  typeOf(await queue.result<string>("a")).is<string>();
  queue.work(async (job) => typeOf(await job.receive<string>("anything")).is<string | null>());
  await client.queue(defineQueue({ name: "bare" })).push(Symbol);
  // @ts-expect-error: the option is misspelt.
  defineQueue({ name: "counts", mesages: {} });
  // @ts-expect-error: the fields of an object are not a schema.
  defineQueue({ name: "counts", data: { euros: z.number() } });
}

/** Code for any queue also takes a defined queue. */
export function widen(job: JobOf<typeof refunds>, options: WorkOptions<unknown>): readonly unknown[] {
  client.queue(refunds).work(() => "paid", options);
  client.queue(refunds).work((one: Job<{ euros: number }>) => (one.data.euros > 0 ? "paid" : "rejected"));
  const jobs: [Job<unknown>, Job<{ euros: number }>] = [job, job];
  const queues: Queue<unknown>[] = [client.queue(refunds), client.queue(mails), client.queue<string>("plain")];
  return [jobs, queues];
}

export async function withoutDefinition<T, C extends ChildJob[]>(
  data: T,
  children: C,
  options: PushOptions,
): Promise<T> {
  const queue: Queue<T> = client.queue<T>("plain");
  const list: readonly ChildJob[] = children;
  await queue.push(data, options);
  await queue.push(data, { children });
  await queue.push(data, { children: list });
  await queue.push(data, { children: [...list, { data, children: [{ queue, data: 1 }] }, { data: 2 }] });
  await queue.send("a", String(data), data);
  queue.work(async (job) => {
    await job.updateData(job.data);
    await job.waitForChildren(list);
    const [count, text]: [number | null, string] = [await job.receive("a"), await job.child("b", { queue, data })];
    (await job.receive<T>("c")) satisfies T | null;
    (await job.child<number>("d", { queue, data })) satisfies number;
    return [count, text];
  });
  const info: JobInfo<T> | null = await queue.getJob("a");
  return info?.data ?? queue.result("a");
}
