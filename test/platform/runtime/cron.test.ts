/** The times of cron expressions, compared with those of croner. */

import { Cron } from "croner";
import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { CronTimes } from "../../../src/platform/runtime/cron.ts";
import { runs, suite } from "../../support/suite.ts";

const test = suite("runtime: cron");

const timesOf = (expression: string, timeZone: string, after: string, count: number): string[] => {
  const cron = new CronTimes(expression, timeZone);
  const times: string[] = [];
  for (let ms = Date.parse(after); times.length < count; ) {
    ms = cron.next(ms) ?? Number.NaN;
    times.push(new Date(ms).toISOString().replace(":00.000Z", ""));
  }
  return times;
};

test("an expression matches lists, ranges, steps and names, in any time zone", () => {
  assert.equal(timesOf("0 3 * * *", "Europe/Berlin", "2026-12-23T02:00:00Z", 2), [
    "2026-12-24T02:00",
    "2026-12-25T02:00",
  ]);
  assert.equal(timesOf("30 9 * * mon-fri", "America/New_York", "2026-12-25T14:30:00Z", 1), ["2026-12-28T14:30"]);
  assert.equal(timesOf("15,45 */12 1 jan,jul *", "UTC", "2026-07-01T00:20:00Z", 4), [
    "2026-07-01T00:45",
    "2026-07-01T12:15",
    "2026-07-01T12:45",
    "2027-01-01T00:15",
  ]);
  assert.equal(timesOf("0 0 29 2 *", "UTC", "2096-03-01T00:00:00Z", 1), ["2104-02-29T00:00"]);
  assert.equal(timesOf("*/20 * * * * *", "UTC", "2026-01-01T00:00:30.5Z", 2), [
    "2026-01-01T00:00:40.000Z",
    "2026-01-01T00:01",
  ]);
  assert.equal(timesOf("0 12 13 * 5", "UTC", "2026-11-01T00:00:00Z", 3), [
    "2026-11-06T12:00",
    "2026-11-13T12:00",
    "2026-11-20T12:00",
  ]);
});

test("a time of day that a clock change skips is moved, and one that it repeats counts once", () => {
  const day = (expression: string, after: string, count: number) => timesOf(expression, "Europe/Berlin", after, count);
  assert.equal(day("30 2 * * *", "2026-03-28T12:00:00Z", 2), ["2026-03-29T01:30", "2026-03-30T00:30"]);
  assert.equal(day("30 2 * * *", "2026-10-24T12:00:00Z", 2), ["2026-10-25T00:30", "2026-10-26T01:30"]);
  assert.equal(day("0 2,3 * * *", "2026-03-28T12:00:00Z", 2), ["2026-03-29T01:00", "2026-03-30T00:00"]);
  assert.equal(day("15,45 2 * * *", "2026-03-28T12:00:00Z", 3), [
    "2026-03-29T01:15",
    "2026-03-29T01:45",
    "2026-03-30T00:15",
  ]);
  assert.equal(
    day("30 2 * * *", "2026-03-29T01:10:00Z", 1),
    ["2026-03-29T01:30"],
    "also if the search starts after it",
  );
  assert.equal(day("30 2 * * *", "2026-10-25T01:05:00Z", 1), ["2026-10-26T01:30"], "it was at 00:30");
  assert.equal(day("30 * * * *", "2026-10-24T23:45:00Z", 3), [
    "2026-10-25T00:30",
    "2026-10-25T01:30",
    "2026-10-25T02:30",
  ]);
  assert.equal(day("30 * * * *", "2026-03-29T00:15:00Z", 2), ["2026-03-29T00:30", "2026-03-29T01:30"]);
});

test("an invalid expression or time zone is rejected, with the invalid field", () => {
  const check = (expression: string, why: RegExp, timeZone = "UTC"): void =>
    assert.throws(() => new CronTimes(expression, timeZone), why);
  check("* * * *", /five fields/);
  check("60 * * * *", /invalid minute: "60"/);
  check("* 5-3 * * *", /invalid hour: "5-3"/);
  check("* * 0 * *", /invalid day of the month/);
  check("* * * foo *", /invalid month: "foo"/);
  check("* * * * */0", /invalid day of the week/);
  check("* * * * 1-2-3", /invalid day of the week/);
  check("0 0 31 2 *", /never matches a date/);
  check("* * * * *", /Unknown time zone "Mars"/, "Mars");
});

test("the times are those of croner, apart from clock changes", () => {
  const value = (min: number, max: number) => fc.integer({ min, max });
  const field = (min: number, max: number): fc.Arbitrary<string> =>
    fc.oneof(
      fc.constant("*"),
      value(min, max).map(String),
      fc.tuple(value(min, max), value(min, max)).map(([a, b]) => `${Math.min(a, b)}-${Math.max(a, b)}`),
      value(2, max).map((step) => `*/${step}`),
      fc.uniqueArray(value(min, max), { minLength: 1, maxLength: 4 }).map((all) => all.join(",")),
    );
  const expressions = fc.tuple(field(0, 59), field(0, 23), field(1, 28), field(1, 12), field(0, 6));
  const zones = fc.constantFrom("UTC", "Asia/Kolkata", "America/Phoenix", "Asia/Tokyo");
  const starts = value(Date.UTC(2020, 0, 1), Date.UTC(2040, 0, 1));
  void fc.assert(
    fc.property(expressions, zones, starts, (fields, timeZone, startMs) => {
      // croner takes days such as */2 as no restriction, and others do not.
      fc.pre(![fields[2], fields[4]].some((text) => text.startsWith("*/")));
      const expression = fields.join(" ");
      const [ours, theirs] = [new CronTimes(expression, timeZone), new Cron(expression, { timezone: timeZone })];
      for (let i = 0, ms = startMs; i < 3; i++) {
        const expected = theirs.nextRun(new Date(ms))?.getTime() ?? null;
        assert.is(ours.next(ms), expected, `${expression} in ${timeZone} after ${new Date(ms).toISOString()}`);
        ms = expected ?? 0;
      }
    }),
    { numRuns: runs(200) },
  );
});

test.run();
