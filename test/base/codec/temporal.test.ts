/** The encoding of the values of Temporal. */

import * as assert from "uvu/assert";
import { decodeAll } from "../../../src/base/codec/bytes.ts";
import { copyOfPlain } from "../../../src/base/codec/plain-value.ts";
import { containsTemporal } from "../../../src/base/codec/temporal.ts";
import { decodeFromUser, decodeValue, encodeValue, readCommandValue } from "../../../src/base/codec/value-codec.ts";
import { inspectValue } from "../../../src/tools/cli/output/inspect-value.ts";
import { toJson } from "../../../src/tools/cli/repl/listing.ts";
import { suite } from "../../support/suite.ts";

const test = suite("codec: Temporal");

const instant = Temporal.Instant.from("2027-01-09T10:00:00.123456789Z");

test("each type arrives equal, with its nanoseconds, time zone and calendar", () => {
  for (const value of [
    instant,
    new Temporal.Instant(-(10n ** 8n) * 86_400n * 10n ** 9n),
    // Both times that the clocks show twice, and an offset with seconds.
    Temporal.ZonedDateTime.from("2027-10-31T02:30+02:00[Europe/Berlin]"),
    Temporal.ZonedDateTime.from("2027-10-31T02:30+01:00[Europe/Berlin]"),
    Temporal.ZonedDateTime.from("1970-01-01T00:00[Africa/Monrovia]"),
    instant.toZonedDateTimeISO("+05:45").withCalendar("gregory"),
    Temporal.PlainDate.from("2027-01-09[u-ca=gregory]"),
    Temporal.PlainTime.from("23:59:59.000000001"),
    Temporal.PlainDateTime.from("-000001-01-09T10:00"),
    Temporal.PlainYearMonth.from("2027-01"),
    Temporal.PlainMonthDay.from("02-29"),
  ]) {
    for (const copy of [decodeFromUser(encodeValue([value])), copyOfPlain([value])] as [typeof value][]) {
      assert.equal(
        [copy[0].constructor, String(copy[0]), value.equals(copy[0] as never)],
        [value.constructor, String(value), true],
      );
    }
  }
});

test("a duration keeps its fields", () => {
  const copy = decodeValue(
    encodeValue(Temporal.Duration.from({ hours: -36, milliseconds: -1_500 })),
  ) as Temporal.Duration;
  assert.equal([copy.days, copy.hours, copy.seconds, copy.milliseconds], [0, -36, 0, -1_500]);
});

test("the bytes are fixed, and are found inside other encoded values", () => {
  const bytes = encodeValue(Temporal.PlainDate.from("2027-01-09"));
  assert.is(Buffer.from(bytes).toString("hex"), "13f9fe54656d70fbfc020a323032372d30312d3039");
  assert.ok(containsTemporal(encodeValue({ data: encodeValue([bytes]) })));
  assert.ok(containsTemporal(encodeValue([new Uint8Array(1_000).fill(0xf9), bytes])));
  assert.not(containsTemporal(encodeValue([String(instant), "\xf9\xfeTemp\xfb\xfc", bytes.subarray(0, 8)])));
});

test("a subclass and damaged bytes are rejected, and a machine answers as release 0.1.0 does", () => {
  class Deadline extends Temporal.Instant {}
  assert.throws(() => encodeValue(new Deadline(1n)), /a class instance \(Deadline\)/);
  const bytes = encodeValue(instant);
  for (const at of [1, 9, 12])
    assert.throws(
      () => decodeValue(bytes.with(at, 0x7e)),
      (error: unknown) => error instanceof RangeError,
    );
  assert.throws(() => decodeAll(bytes, readCommandValue), /^unknown value with tag 19$/);
});

test("the command line shows the time", () => {
  const text = inspectValue({ due: new Map([["a", [instant]]]) }, { depth: 8, breakLength: 200 });
  assert.match(text, "[ Temporal.Instant 2027-01-09T10:00:00.123456789Z ]");
  assert.equal(toJson({ instant }), { instant: "2027-01-09T10:00:00.123456789Z" });
});

test.run();
