/**
 * Parses JSON from a process that is not authenticated yet. `JSON.parse` puts the names of properties, and short texts,
 * into one hash table for the whole process. They stay there until the next garbage collection, so texts with equal
 * hashes add up over many handshakes, and each of these handshakes would block the process for longer.
 */

/** A secret with all its grants has 13 texts, and an offer has 3 plus one for each secret of its sender. */
const MAX_TEXTS = 32;

/** @throws RangeError, SyntaxError */
export function parseSmallJson(json: string): unknown {
  // Without the escapes, each text has two quotes. The names of properties count as texts.
  const quotes = json.replace(/\\./gs, "").split('"').length - 1;
  if (quotes > 2 * MAX_TEXTS) throw new RangeError(`The JSON has more than ${MAX_TEXTS} texts.`);
  return JSON.parse(json);
}
