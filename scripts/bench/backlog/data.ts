/** The data of the jobs of a backlog. It is random, so that compression can't make a backlog small. */

import { randomBytes } from "node:crypto";

export interface JobData {
  readonly number: number;
  readonly text: string;
}

/** Each text is a slice of one pool, which costs no time. The pool is larger than the window of a compressor. */
const POOL_LENGTH = 32 * 1_024 * 1_024;
let pool: string | undefined;

/** Returns the data of a job. Within one process, the same number always gives the same data. */
export function dataOf(number: number, bytes: number): JobData {
  pool ??= randomBytes((POOL_LENGTH * 3) / 4).toString("base64");
  const start = (number * bytes) % (POOL_LENGTH - bytes);
  return { number, text: pool.slice(start, start + bytes) };
}

export const isIntact = (data: JobData | undefined, bytes: number): boolean =>
  data !== undefined && data.text === dataOf(data.number, bytes).text;
