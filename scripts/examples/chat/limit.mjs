/**
 * Limits how often a user can broadcast. The counts are in the memory of the process that runs the actor, because a
 * count in the state would cover only one room. So a user has this limit once in each process.
 */

import { Rejection } from "../../../src/client.ts"; // In your program: "conclave/client".

const MAX_CALLS = 20;
const WINDOW_MS = 10_000;

const counts = new Map();
let startMs = 0;

/** Counts a call of the user, and rejects the call if the user has made too many. */
export function limitRate({ caller, now }) {
  if (Math.abs(now - startMs) >= WINDOW_MS) {
    counts.clear();
    startMs = now;
  }
  const count = counts.get(caller) ?? 0;
  if (count >= MAX_CALLS) throw new Rejection("TOO_FAST", null, "You are too fast. Wait a few seconds.");
  counts.set(caller, count + 1);
}
