/** Retries a read during a short fault of a volume. That is safe, because a read has no side effects. */

import type { Clock } from "../environment.ts";
import { hasSystemCode } from "../errors.ts";
import { sleep } from "./wait.ts";

const RETRY_MS = 250;
const MAX_RETRYING_MS = 10_000;

/** Returns true if the device or the server of a volume has failed, which can pass. */
export const isDeviceError = (error: unknown): boolean => hasSystemCode(error, ["EIO", "ESTALE", "ETIMEDOUT"]);

/** Repeats a read after errors of the device. @throws the error of the read if it is of another kind, or if it lasts */
export async function retryRead<T>(clock: Pick<Clock, "nowMs" | "setTimer">, read: () => Promise<T>): Promise<T> {
  for (let deadlineMs: number | undefined; ; await sleep(clock, RETRY_MS)) {
    try {
      return await read();
    } catch (error) {
      deadlineMs ??= clock.nowMs() + MAX_RETRYING_MS;
      if (!isDeviceError(error) || clock.nowMs() >= deadlineMs) throw error;
    }
  }
}
