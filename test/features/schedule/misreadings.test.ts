/** Cron expressions and time zones that people commonly mean differently. */

import * as assert from "uvu/assert";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("schedules: misreadings");

const MONDAY = Date.UTC(2027, 0, 11);

/** An expression, the form to write instead, and the first time of that form. */
const REWRITTEN = [
  ["0 9 * * ? *", "0 9 * * *", "11 Jan 2027 09:00:00"],
  ["0/5 * * * ? *", "0/5 * * * *", "11 Jan 2027 00:05:00"],
  ["cron(0 9 1 * ? *)", "0 9 1 * *", "01 Feb 2027 09:00:00"],
  ["0 9 ? * MON-FRI *", "0 9 * * MON-FRI", "11 Jan 2027 09:00:00"],
  ["0 9 ? * 2-6 *", "0 9 * * MON-FRI", "11 Jan 2027 09:00:00"],
  ["0 9 ? * 6L 2027", "0 9 * * 5L", "29 Jan 2027 09:00:00"],
  ["0 9 ? * L *", "0 9 * * SAT", "16 Jan 2027 09:00:00"],
  ["0 0 9 ? * 3#2", "0 0 9 * * TUE#2", "12 Jan 2027 09:00:00"],
  ["0 0 9 ? * 1,7 *", "0 0 9 * * SUN,SAT", "16 Jan 2027 09:00:00"],
  ["0 0 9 * * ? *", "0 0 9 * * *", "11 Jan 2027 09:00:00"],
  ["0 9 1-7 * 1", "0 9 1-7 * +1", "01 Feb 2027 09:00:00"],
  ["0 9 */2 * TUE", "0 9 */2 * +TUE", "19 Jan 2027 09:00:00"],
] as const;

test("an expression of another system is refused, with a form that has the intended times", async () => {
  await using cluster = await testCluster({ nodes: 1, startAt: MONDAY });
  for (const [cron, form, first] of REWRITTEN) {
    const queue = cluster.client.queue(cron);
    const error = await queue.schedule("a", 0, { cron }).catch((thrown) => thrown);
    assert.equal([error?.code, /Write "(.*?)"/.exec(error?.message)?.[1]], ["INVALID_ARGUMENT", form], cron);
    await queue.schedule("a", 0, { cron: form });
    assert.match(new Date((await queue.getSchedules())[0]?.nextAt ?? 0).toUTCString(), first);
  }
});

test("steps and time zones that mislead are refused with a remedy, and the usual forms are accepted", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const declare = (cron: string, timeZone = "UTC") =>
    cluster.client
      .queue("a")
      .schedule("a", 0, { cron, timeZone })
      .then(() => "accepted", String);
  for (const [cron, remedy] of Object.entries({
    "*/45 * * * *": "everyMs: 2700000",
    "0/45 * * * *": "everyMs: 2700000",
    "*/90 * * * * *": "everyMs: 90000",
    "0 */18 * * *": "everyMs: 64800000",
    "0 0 */30 * *": "everyMs: 2592000000",
    "? 9 * * *": 'a value or "*"',
  })) {
    assert.match(await declare(cron), remedy);
  }
  for (const [zone, remedy] of Object.entries({
    EST: "America/New_York",
    bst: "Europe/London",
    IST: "Asia/Kolkata",
    "Etc/GMT+2": '"+02:00" for east',
    "UTC-5": '"-05:00" for west',
  })) {
    assert.match(await declare("0 9 * * *", zone), remedy);
  }
  const usual = [
    "*/30 * * * *",
    "*/7 * * * *",
    "*/60 * * * *",
    "0 */12 * * *",
    "0 0 */14 * *",
    "0 9 1,15 * 1",
    "@daily",
  ];
  for (const cron of [...usual, "0 0 9 ? * MON-FRI", "0 0 9 * * ?", "0 0 9 * * 2", "0 9 1-7 * *"]) {
    assert.is(await declare(cron), "accepted", cron);
  }
  for (const zone of ["GMT", "CET", "+02:00", "Etc/GMT+0", "EST5EDT"])
    assert.is(await declare("@daily", zone), "accepted");
});

test("a stored schedule keeps its times", async () => {
  await using cluster = await testCluster({ nodes: 1, startAt: MONDAY });
  const times = { cron: "0 9 * * ? *", timeZone: "EST", timeMs: MONDAY + 9 * 60_000, gapMs: 3_600_000 };
  await cluster.client.machine(queues).schedule({ queue: "a", id: "a", data: "0", missed: "last", ...times });
  let count = 0;
  cluster.client.queue("a").work(() => void count++);
  await cluster.advanceTime(3 * 3_600_000);
  assert.is(count, 3);
});

test.run();
