/** A quota that falls stops the growth of failed jobs, but deletes none. */

// @heavy

import * as assert from "uvu/assert";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { ReplicatedState } from "../../../src/machine/index.ts";
import { createMachine } from "../../history/replay.ts";
import { openQueue } from "../../history/scripts/queues.ts";
import { ScriptedLog } from "../../history/scripts/scripted-log.ts";
import { fromDisk } from "../../support/pieces.ts";
import { suite } from "../../support/suite.ts";

const test = suite("queues: a lower quota");

const HIGH_BYTES = 2_000_000;
const LOW_BYTES = 200_000;
const COUNT = 400;
const DAY_MS = 24 * 3_600_000;

/** With the disk quota, each job has a payload. */
function createFixture(log: ScriptedLog, quota: "memory" | "disk") {
  const { queue, call, push, take, ack } = openQueue(log, "mails");
  const data = quota === "disk" ? new Uint8Array(1_000) : "x".repeat(200);
  let created = 0;
  return {
    setQuota(bytes: number): void {
      if (quota === "memory") log.setQuota(bytes);
      else log.append({ type: "set-disk-quota", bytes, maxBytes: HIGH_BYTES });
    },
    fail(count: number): void {
      for (const end = created + count; created < end; created++) {
        assert.ok(push({ id: `${created}`, data }));
        call("cancel", { queue, id: `${created}` });
      }
    },
    complete(): void {
      push({ data });
      ack(take()[0] as never);
    },
    fill(): void {
      while (push({ data }) !== undefined);
    },
    ids: (): string[] => Array.from({ length: created }, (_, i) => `${i}`),
    countFailed: (): number => log.callerOf(queues)("counts", { queue })?.failed ?? 0,
    queue,
    call,
  };
}

for (const quota of ["memory", "disk"] as const) {
  const add = (name: string, body: (mails: ReturnType<typeof createFixture>, log: ScriptedLog) => unknown): void =>
    test(`after the ${quota} quota has fallen, ${name}`, async () => {
      await ScriptedLog.record(name, async (log) => {
        log.setQuota(10 * HIGH_BYTES);
        const mails = createFixture(log, quota);
        mails.setQuota(HIGH_BYTES);
        mails.fail(COUNT);
        await body(mails, log);
      });
    });

  add("other work and further changes of the quota delete no failed job", (mails) => {
    for (const bytes of [LOW_BYTES, 1, 3 * LOW_BYTES, 2 * LOW_BYTES]) mails.setQuota(bytes);
    for (let i = 0; i < COUNT; i++) mails.complete();
    mails.fill();
    assert.is(mails.countFailed(), COUNT);
  });

  add("a backlog deletes no failed job, even if they all fitted into the lower quota", (mails) => {
    mails.setQuota(HIGH_BYTES / 2);
    mails.fill();
    assert.is(mails.countFailed(), COUNT);
  });

  add("a backlog evicts failed jobs as it would under the earlier quota", (mails, { state }) => {
    mails.fail(COUNT);
    mails.setQuota(HIGH_BYTES - 1);
    mails.fill();
    assert.ok(mails.countFailed() < 2 * COUNT);
    assert.ok((quota === "disk" ? state.payloadBytes : state.totalBytes) <= HIGH_BYTES);
  });

  add("a job that fails replaces the oldest failed job, until the quota is back", (mails) => {
    mails.setQuota(LOW_BYTES);
    mails.fail(100);
    const count = mails.countFailed();
    assert.ok(count >= COUNT - 2 && count <= COUNT, `${count} jobs`);
    mails.setQuota(HIGH_BYTES);
    mails.fail(COUNT);
    assert.is(mails.countFailed(), count + COUNT);
    mails.fill();
    assert.ok(mails.countFailed() < count + COUNT, "a backlog needs their space");
  });

  add("failed jobs that are retried can all fail again", (mails) => {
    const { queue, call } = mails;
    mails.setQuota(LOW_BYTES);
    for (const id of mails.ids()) call("retry", { queue, id, state: "failed" });
    assert.is(mails.countFailed(), 0);
    for (const id of mails.ids()) call("cancel", { queue, id });
    assert.ok(mails.countFailed() > 0.95 * COUNT, `${mails.countFailed()} jobs`);
  });

  add("the lower quota limits failed jobs once a day has passed, and the earlier ones are removed", (mails, log) => {
    const { queue, call } = mails;
    mails.setQuota(LOW_BYTES);
    log.tick(DAY_MS);
    assert.is(mails.countFailed(), COUNT);
    for (const id of mails.ids()) call("remove", { queue, id, scope: "job" });
    mails.fail(COUNT);
    assert.ok((quota === "disk" ? log.state.payloadBytes : log.state.totalBytes) <= LOW_BYTES);
  });

  add("a snapshot has the space that failed jobs keep", async (mails, { state }) => {
    mails.setQuota(LOW_BYTES);
    const restored = new ReplicatedState(createMachine());
    await restored.restore(state.appliedIndex, fromDisk(state.snapshot().pieces));
    assert.equal(restored.quota.capacity, state.quota.capacity);
  });
}

test.run();
