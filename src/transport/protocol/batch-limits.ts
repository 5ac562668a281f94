/**
 * Limits the commands in one batch. A batch is one entry of the log, which each node applies without yielding, so
 * heartbeats and renewals wait for it. Clients fill their batches by this rule.
 */

import { isForRootMachine } from "./target.ts";

const MAX_COMMANDS = 1_024;
/**
 * Lower limits for named machines. Their commands take about ten times as long as the commands of the key-value store,
 * and longer for each byte.
 */
const MAX_NAMED_COMMANDS = 128;
const MAX_NAMED_BYTES = 64 * 1024;

/**
 * Returns true if one more command fits into a batch. The first command always fits.
 *
 * @param count the number of commands that the batch has already
 * @param bytes the size of those commands
 */
export function fitsInBatch(command: Uint8Array, count: number, bytes: number): boolean {
  if (count === 0) return true;
  if (isForRootMachine(command)) return count < MAX_COMMANDS;
  return count < MAX_NAMED_COMMANDS && bytes + command.byteLength <= MAX_NAMED_BYTES;
}
