/**
 * Encodes the values of Temporal: a signature, the type, and a text. Release 0.1.0 can't decode them. The signature lets a
 * client find them in a command, however often the command has wrapped the value, and hold that command back.
 */

import { ConclaveError } from "../errors.ts";
import { asNodeBuffer, type ByteReader, type ByteWriter } from "./bytes.ts";

/** The index of a type is used in encoded values. */
const TYPES = [
  "Instant",
  "ZonedDateTime",
  "PlainDate",
  "PlainTime",
  "PlainDateTime",
  "PlainYearMonth",
  "PlainMonthDay",
  "Duration",
] as const;
const TYPE_NAMES: readonly unknown[] = TYPES.map((type) => `Temporal.${type}`);

/** No text contains these bytes, because they are not UTF-8. */
const SIGNATURE = Uint8Array.of(0xf9, 0xfe, 0x54, 0x65, 0x6d, 0x70, 0xfb, 0xfc);
/** The longest text is that of a duration with ten large fields. */
const MAX_TEXT_BYTES = 255;
const UNITS = ["years", "months", "weeks", "days", "hours", "minutes", "seconds"] as const;
const DURATION_FIELDS = [...UNITS, "milliseconds", "microseconds", "nanoseconds"] as const;

/** Returns -1 for other objects and for subclasses. It goes by the name, so that a polyfill and other realms work too. */
const typeIndexOf = (value: object): number =>
  TYPE_NAMES.indexOf(Object.getOwnPropertyDescriptor(Object.getPrototypeOf(value) ?? {}, Symbol.toStringTag)?.value);

export const isTemporal = (value: object): boolean => typeIndexOf(value) >= 0;

const MAX_SMALL_BYTES = 512;

/** Returns whether encoded bytes contain a value of Temporal. */
export function containsTemporal(bytes: Uint8Array): boolean {
  const first = SIGNATURE[0] as number;
  // The `indexOf` of a `Buffer` is many times as fast, but creating one takes as long as searching a small array.
  const searched = bytes.length > MAX_SMALL_BYTES ? asNodeBuffer(bytes) : bytes;
  for (let at = searched.indexOf(first); at >= 0; at = searched.indexOf(first, at + 1)) {
    if (SIGNATURE.every((byte, i) => bytes[at + i] === byte)) return true;
  }
  return false;
}

export function writeTemporal(writer: ByteWriter, value: object): void {
  const index = typeIndexOf(value);
  writer.raw(SIGNATURE).u8(index).shortText(toText(TYPES[index], value));
}

function toText(type: (typeof TYPES)[number] | undefined, value: object): string {
  // The usual text of a duration turns 1,500 milliseconds into 1.5 seconds.
  if (type === "Duration") return DURATION_FIELDS.map((field) => (value as Temporal.Duration)[field]).join();
  if (type !== "ZonedDateTime") return String(value);
  // Leaves out the offset, so that the instant stays the same for a reader with other rules for the time zone.
  const zoned = value as Temporal.ZonedDateTime;
  return `${zoned.toInstant()}[${zoned.timeZoneId}][u-ca=${zoned.calendarId}]`;
}

/** @throws RangeError if the bytes are invalid; ConclaveError `NOT_SUPPORTED` if this runtime lacks Temporal */
export function readTemporal(reader: ByteReader): object {
  const isSigned = reader.raw(SIGNATURE.length).every((byte, i) => byte === SIGNATURE[i]);
  const type = TYPES[reader.u8()];
  const text = reader.shortText();
  if (!isSigned || type === undefined || text.length > MAX_TEXT_BYTES)
    throw new RangeError("invalid value of Temporal");
  if (typeof Temporal === "undefined") {
    const remedy = "Load a polyfill that sets the global `Temporal`, or send a Date or text instead";
    throw new ConclaveError(
      "NOT_SUPPORTED",
      `The value contains a Temporal.${type}, but this runtime has no Temporal. ${remedy}.`,
    );
  }
  return type === "Duration" ? new Temporal.Duration(...text.split(",").map(Number)) : Temporal[type].from(text);
}
