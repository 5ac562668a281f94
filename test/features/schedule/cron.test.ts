/** The times of cron expressions. */

import * as assert from "uvu/assert";
import { parseCron } from "../../../src/features/schedule/cron.ts";
import { hasCode, messageOf } from "../../../src/platform/errors.ts";
import { suite } from "../../support/suite.ts";

const test = suite("schedule: cron");

const timesOf = async (expression: string, timeZone: string, after: string, count: number): Promise<string[]> => {
  const next = await parseCron(expression, timeZone);
  const times: string[] = [];
  for (let ms = Date.parse(after); times.length < count; ) {
    ms = next(ms);
    times.push(new Date(ms).toISOString().replace(":00.000Z", ""));
  }
  return times;
};

test("an expression matches lists, ranges, steps and names, in any time zone", async () => {
  assert.equal(await timesOf("0 3 * * *", "Europe/Berlin", "2026-12-23T02:00:00Z", 2), [
    "2026-12-24T02:00",
    "2026-12-25T02:00",
  ]);
  assert.equal(await timesOf("30 9 * * mon-fri", "America/New_York", "2026-12-25T14:30:00Z", 1), ["2026-12-28T14:30"]);
  assert.equal(await timesOf("15,45 */12 1 jan,jul *", "UTC", "2026-07-01T00:20:00Z", 4), [
    "2026-07-01T00:45",
    "2026-07-01T12:15",
    "2026-07-01T12:45",
    "2027-01-01T00:15",
  ]);
  assert.equal(await timesOf("0/30 0 L * *", "UTC", "2026-02-01T00:00:00Z", 1), ["2026-02-28T00:00"]);
  assert.equal(await timesOf("@daily", "Asia/Tokyo", "2026-02-01T00:00:00Z", 1), ["2026-02-01T15:00"]);
  assert.equal(await timesOf("0 0 29 2 *", "UTC", "2096-03-01T00:00:00Z", 1), ["2104-02-29T00:00"]);
  assert.equal(await timesOf("*/20 * * * * *", "UTC", "2026-01-01T00:00:30.5Z", 2), [
    "2026-01-01T00:00:40.000Z",
    "2026-01-01T00:01",
  ]);
  assert.equal(await timesOf("0 12 13 * 5", "UTC", "2026-11-01T00:00:00Z", 3), [
    "2026-11-06T12:00",
    "2026-11-13T12:00",
    "2026-11-20T12:00",
  ]);
});

test("a time of day that a clock change skips is moved, and one that it repeats counts once", async () => {
  const day = (expression: string, after: string, count: number) => timesOf(expression, "Europe/Berlin", after, count);
  assert.equal(await day("30 2 * * *", "2026-03-28T12:00:00Z", 2), ["2026-03-29T01:00", "2026-03-30T00:30"]);
  assert.equal(await day("30 2 * * *", "2026-10-24T12:00:00Z", 2), ["2026-10-25T00:30", "2026-10-26T01:30"]);
  assert.equal(await day("0 2,3 * * *", "2026-03-28T12:00:00Z", 2), ["2026-03-29T01:00", "2026-03-30T00:00"]);
  assert.equal(await day("0 2,3 * * *", "2026-10-24T12:00:00Z", 2), ["2026-10-25T00:00", "2026-10-25T02:00"]);
  assert.equal(await day("30 2 * * *", "2026-10-25T01:05:00Z", 1), ["2026-10-26T01:30"], "it was at 00:30");
  assert.equal(await day("30 * * * *", "2026-10-24T23:45:00Z", 3), [
    "2026-10-25T00:30",
    "2026-10-25T01:30",
    "2026-10-25T02:30",
  ]);
  assert.equal(await day("30 * * * *", "2026-03-29T00:15:00Z", 2), ["2026-03-29T00:30", "2026-03-29T01:30"]);
});

test("an invalid expression or time zone is rejected, with the reason", async () => {
  const check = async (expression: string, why: RegExp, timeZone = "UTC"): Promise<void> => {
    const error = await timesOf(expression, timeZone, "2026-01-01T00:00:00Z", 1).catch((thrown: unknown) => thrown);
    assert.ok(hasCode(error, "INVALID_ARGUMENT"), expression);
    assert.match(messageOf(error), why);
  };
  await check("* * * *", /parts/);
  await check("* * * * * * 2030", /parts/);
  await check("60 * * * *", /minute: 60/);
  await check("0 0 31 2 *", /never matches a date/);
  await check("2030-01-01T00:00:00", /is a date/);
  await check("* * * * *", /Invalid timezone 'Mars'/, "Mars");
});

test.run();
