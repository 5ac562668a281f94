/** The histogram of the durations of jobs. */

// @heavy

import * as assert from "uvu/assert";
import { withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queue: durations");

/** Returns the values of the histogram's samples whose names continue with `rest`. */
const valuesOf = (metrics: string, rest: string): number[] =>
  metrics
    .split("\n")
    .filter((line) => line.startsWith(`conclave_queue_job_duration_seconds_${rest}`))
    .map((line) => Number(line.split(" ").at(-1)));

test("only the leader counts a job, with the duration of its last run, also if the job is not kept", () =>
  withNodes({}, async (cluster) => {
    const hosts = ["a", "b", "c"];
    await cluster.found(hosts);
    const client = await cluster.connectTo(...hosts);
    const mails = client.queue("mails");
    const runFor = async (ms: number) => {
      const job = await mails.take();
      await sleep(ms);
      return job;
    };
    const sum = async (rest: string) =>
      (await Promise.all(hosts.map((host) => cluster.fetchText(host, "/metrics"))))
        .flatMap((text) => valuesOf(text, rest))
        .reduce((a, b) => a + b);
    await mails.push(null, { removeOnComplete: true });
    await (await runFor(9_000)).nack({ delayMs: 0 });
    await (await runFor(3_000)).ack();
    await client.cluster.transferLeadership((await cluster.byRole())[1]);
    await mails.push(null, { attempts: 1 });
    await (await runFor(700)).nack();
    await mails.cancel(await mails.push(null));
    const buckets = ["0.5", "1", "2", "4", "+Inf"].map((le) => sum(`bucket{queue="mails",le="${le}"}`));
    assert.equal(await Promise.all(buckets), [0, 1, 1, 2, 2]);
  }));

test("a leader that replays its log after a restart counts no job again, and labels are bounded", () =>
  withNodes({}, async (cluster) => {
    await cluster.found(["a"]);
    const client = await cluster.connectTo("a");
    const complete = async (name: string) => {
      await client.queue(name).push(null);
      await (await client.queue(name).take()).ack();
    };
    const counts = async () => valuesOf(await client.cluster.metrics(), "count");
    for (let i = 0; i < 103; i++) await complete(`tenant ${i}`);
    assert.equal((await counts()).sort(), [...new Array(100).fill(1), 3]);
    await cluster.replaceDisk("a", cluster.imageOf("a"));
    await complete("tenant 0");
    assert.equal((await counts()).sort(), [...new Array(100).fill(0), 1]);
  }));

test.run();
