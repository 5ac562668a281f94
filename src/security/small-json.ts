/**
 * Parses JSON from a process that is not authenticated yet, at a cost that the length of the JSON bounds.
 *
 * `JSON.parse` puts the names of properties, and short strings, into one hash table for the whole process. They stay
 * there until the next garbage collection, so strings with equal hashes add up over many handshakes, and each of these
 * handshakes would block the process for longer.
 */

import * as v from "valibot";
import { ownFields } from "../base/own-fields.ts";

/** A secret with all its grants has 13 strings, and an offer has 3 plus one for each secret of its sender. */
const MAX_STRINGS = 32;

/** Returns null if the JSON is invalid, has too many strings, or does not match the schema. Never throws. */
export function parseSmallJson<T extends object>(schema: v.GenericSchema<unknown, T>, json: string): T | null {
  // Without the escapes, each string has two quotes. The names of properties count as strings.
  const quotes = json.replace(/\\./gs, "").split('"', 2 * MAX_STRINGS + 2).length - 1;
  // `ownFields` would turn each element of an array or a string into a property.
  if (quotes > 2 * MAX_STRINGS || !json.startsWith("{")) return null;
  try {
    // Without `abortEarly`, each wrong element of an array would cost an object with a message.
    return ownFields(v.parse(schema, ownFields(JSON.parse(json)), { abortEarly: true }));
  } catch {
    return null;
  }
}
