/**
 * Recognizes the queues of commit e439c1b96, which is from before release 0.1.0. That data claims to have cluster
 * version 1 too, so only its content shows that the rules of version 1 would lose its jobs.
 *
 * No client of a release can cause any of these signs, not even with invalid arguments. So the old fields of a rate
 * limit are not checked, because `setLimits` sends them as they are.
 */

import { isObject } from "../../../base/codec/plain-value.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";

/** The first byte of a plain row. The first job of a queue begins with 0. */
const PLAIN_ROW = 11;

/**
 * The data had two tables less, so its later tables have other numbers. Its lists of finished jobs have the number of
 * `keptJobs`. Its statistics, which have a row once any queue was used, have the number of `failedLists`.
 */
export function checkPart(table: string, queue: string, firstByte: number): void {
  if ((table === "keptJobs" && firstByte === PLAIN_ROW) || (table === "failedLists" && queue === NO_NAME))
    throw tooOld();
}

/** Producers sent `maxItems`, workers sent `maxAttempts`, and schedules had no `gapMs`. */
export function checkStoredCommand(name: string, args: unknown): void {
  const isSchedule = name === "schedule" || name === "continueSchedule";
  const [row] = has(args, "rows") && Array.isArray(args.rows) ? args.rows : [];
  if (has(row ?? args, "maxItems") || has(args, "maxAttempts") || (isSchedule && !has(args, "gapMs"))) throw tooOld();
}

const has = <Field extends string>(args: unknown, field: Field): args is Record<Field, unknown> =>
  isObject(args) && Object.hasOwn(args, field);

const tooOld = (): ConclaveError =>
  new ConclaveError(
    "DATA_TOO_OLD",
    "The data is from a Conclave before release 0.1.0, and was left unchanged. Stop all processes, and save a backup " +
      'with the Conclave that wrote the data. Then run "conclave convert-backup OLD NEW" with this release, and restore ' +
      "the new backup.",
  );
