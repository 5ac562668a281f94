/**
 * Generates log entries for property tests of nodes: sessions that open and expire, retries, gaps and invalid bytes.
 */

import * as fc from "fast-check";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";

/** Ids of sessions and numbers of commands. There are few, so that entries often refer to the same ones. */
export const number = fc.integer({ min: 1, max: 8 });

const command = fc.oneof(
  fc.record({ op: fc.constant("put" as const), key: fc.constantFrom("a", "b"), value: fc.string({ maxLength: 3 }) }),
  fc.record({ op: fc.constant("increment" as const), key: fc.constantFrom("a", "n"), by: fc.integer() }),
  fc.record({ op: fc.constant("delete" as const), key: fc.constantFrom("a", "b", "n") }),
);

/** The data of an entry, or null for an entry of Raft itself. */
export const entryData: fc.Arbitrary<Uint8Array | null> = fc.oneof(
  fc.constant(null),
  fc.uint8Array({ maxLength: 20 }),
  fc.constant(encodeEntryData({ type: "open-session" })),
  fc
    .record({
      type: fc.constant("commands" as const),
      session: number,
      floor: number,
      first: number,
      commands: fc.array(command.map(encodeCommand), { maxLength: 4 }),
    })
    .map(encodeEntryData),
  fc
    .record({
      type: fc.constant("expire-sessions" as const),
      sessions: fc.array(fc.record({ id: number, next: number }), { maxLength: 3 }),
    })
    .map(encodeEntryData),
);
