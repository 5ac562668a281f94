/** The times of cron expressions. */

import * as assert from "uvu/assert";
import { hasCode, messageOf } from "../../../src/base/errors.ts";
import { parseCron } from "../../../src/features/schedule/cron.ts";
import { afterTest, suite } from "../../support/suite.ts";

const test = suite("schedule: cron");

const timesOf = async (expression: string, timeZone: string, after: string, count: number): Promise<string[]> => {
  const next = await parseCron(expression, timeZone);
  const times: string[] = [];
  for (let ms = Date.parse(after); times.length < count;) {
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

test("times keep their meaning in zones whose clocks change at midnight, by half an hour, or by a day", async () => {
  const first = async (expression: string, zone: string, after: string) =>
    (await timesOf(expression, zone, after, 1))[0];
  assert.is(await first("30 23 * * *", "America/Nuuk", "2027-03-27T12:00:00Z"), "2027-03-28T01:00");
  assert.is(await first("0 0 * * *", "America/Havana", "2027-03-13T12:00:00Z"), "2027-03-14T05:00");
  assert.is(await first("*/15 2 * * *", "Australia/Lord_Howe", "2027-10-02T00:00:00Z"), "2027-10-02T15:30");
  assert.is(await first("* * 30 12 *", "Pacific/Apia", "2011-12-01T00:00:00Z"), "2012-12-29T10:00");
  assert.is(await first("0 0 4 3 *", "Pacific/Apia", "2011-05-01T00:00:00Z"), "2012-03-03T10:00");
  assert.is(await first("0 12 * * *", "Africa/Monrovia", "1971-01-01T00:00:00Z"), "1971-01-01T12:44:30.000Z");
  assert.is(await first("0 0 * 2 1#5", "Europe/Berlin", "2072-03-01T00:00:00Z"), "2112-02-28T23:00");
});

test("the search for a time does not visit each second of a skipped or repeated hour, nor each of 400 years", async () => {
  // Counts the steps by `Date.UTC`, which `croner` calls for each time that it converts, and each weekday that it tests.
  const { UTC } = Date;
  afterTest(() => Object.assign(Date, { UTC }));
  const search = (expression: string, after: string, maxSteps: number): Promise<string> => {
    let steps = 0;
    Date.UTC = (...args: Parameters<typeof UTC>) => {
      if (++steps > maxSteps) throw new Error("too many steps");
      return UTC(...args);
    };
    return timesOf(expression, "Europe/Berlin", after, 1).then(String, messageOf);
  };
  assert.match(await search("* * 2 * 3 0L", "2027-01-01T00:00:00Z", 50_000), /only times that the clocks skip/);
  assert.is(await search("* * 2 24-31 3 +0", "2027-01-01T00:00:00Z", 5_000), "2030-03-24T01:00");
  assert.is(await search("0-59 0-59 2 * * *", "2026-10-25T01:00:00Z", 100), "2026-10-26T01:00");
  assert.match(await search("0 0 1W,2W,3W * +0,6", "2027-01-01T00:00:00Z", 300_000), /never matches a date/);
});

test("a time zone can have an alias that Temporal rejects, if `Intl` knows it", async () => {
  const times = timesOf("@daily", "JST", "2026-02-01T00:00:00Z", 1);
  if ("Bun" in globalThis) assert.match(await times.then(String, messageOf), /"JST" is invalid/);
  else assert.equal(await times, ["2026-02-01T15:00"]);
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
  await check("* * * * *", /"Mars" is invalid: .*time ?zone/i, "Mars");
  await check(`0 0 * * ${"mon-sun,".repeat(100)}1`, /1 to 512 characters/);
});

test.run();
