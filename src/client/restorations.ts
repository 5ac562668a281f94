/** Restores a snapshot through the log, as the steps of a session of its own. A bounded number of steps is in flight. */

import { ConclaveError, hasCode } from "../platform/errors.ts";
import { decodeStepResult, encodeStep, type RestorationStep } from "../transport/protocol/restore-steps.ts";
import { Commands, type CommandsOptions } from "./commands.ts";
import { checkBytes, decodeResponse } from "./errors.ts";
import type { RestoreOptions } from "./options.ts";

/** Longer pieces are sent in several parts. */
const PART_BYTES_MAX = 256 * 1024;
const STEPS_IN_FLIGHT_MAX = 16;
const STEP_TIMEOUT_MS = 30_000;
const ABANDON_TIMEOUT_MS = 1_000;

export class Restorations {
  readonly #options: Omit<CommandsOptions, "type">;
  readonly #open = new Set<Commands>();

  constructor(options: Omit<CommandsOptions, "type">) {
    this.#options = options;
  }

  /** The sessions of restorations in progress. They need to know the leader. */
  get open(): ReadonlySet<Commands> {
    return this.#open;
  }

  async restore(
    pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    { force = false, elapsedMs = 0, timeoutMs, signal }: RestoreOptions,
  ): Promise<void> {
    const commands = new Commands({ ...this.#options, type: "restore" });
    const options = { timeoutMs: timeoutMs ?? STEP_TIMEOUT_MS, ...(signal === undefined ? {} : { signal }) };
    const submit = (step: RestorationStep): Promise<void> => commands.submit(encodeStep(step), checkResult, options);
    let isEnding = false;
    this.#open.add(commands);
    try {
      // Uses the timeout of an ordinary call, to fail early if there is no cluster.
      const beginOptions = { ...options, timeoutMs: timeoutMs ?? this.#options.timeoutMs };
      await commands.submit(encodeStep({ type: "begin", force, elapsedMs }), checkResult, beginOptions);
      const count = await submitPieces(pieces, submit);
      isEnding = true;
      await submit({ type: "end", pieces: count });
    } catch (error) {
      if (isEnding) throw error;
      const abandonOptions = { timeoutMs: ABANDON_TIMEOUT_MS };
      await commands.submit(encodeStep({ type: "abandon" }), () => {}, abandonOptions).catch(() => {});
      // Nothing was changed, whether the uncertain step was applied or not: only the last step replaces the state.
      throw hasCode(error, "UNKNOWN_OUTCOME") ? abandoned(error) : error;
    } finally {
      this.#open.delete(commands);
      commands.close();
    }
  }

  close(): void {
    for (const commands of this.#open) commands.close();
  }
}

/** @returns the number of pieces */
async function submitPieces(
  pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  submit: (step: RestorationStep) => Promise<void>,
): Promise<number> {
  const inFlight = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let count = 0;
  for await (const piece of pieces) {
    count++;
    checkBytes("piece", piece);
    for (const step of stepsOf(piece)) {
      while (inFlight.size >= STEPS_IN_FLIGHT_MAX) await Promise.race(inFlight);
      if (errors.length > 0) throw errors[0];
      const submitting = submit(step)
        .catch((error: unknown) => void errors.push(error))
        .finally(() => inFlight.delete(submitting));
      inFlight.add(submitting);
    }
  }
  await Promise.all(inFlight);
  if (errors.length > 0) throw errors[0];
  return count;
}

function* stepsOf(piece: Uint8Array): Generator<RestorationStep> {
  let rest = piece;
  for (; rest.byteLength > PART_BYTES_MAX; rest = rest.subarray(PART_BYTES_MAX)) {
    yield { type: "part", bytes: rest.subarray(0, PART_BYTES_MAX) };
  }
  yield { type: "piece", bytes: rest };
}

/** @throws ConclaveError if the step was rejected */
function checkResult(result: Uint8Array): void {
  const rejection = decodeResponse("UNKNOWN_OUTCOME", () => decodeStepResult(result));
  if (rejection !== null) throw new ConclaveError(rejection.code, rejection.message);
}

const abandoned = (cause: ConclaveError): ConclaveError =>
  new ConclaveError("RESTORE_ABANDONED", `The backup was not restored, and nothing was changed: ${cause.message}`, {
    cause,
  });
