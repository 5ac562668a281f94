/**
 * Computes the hash of a command's outcome for `outcomes.ts`. Error messages are not part of it, so that a program can
 * reword them.
 */

import { decodeState } from "../../platform/codec/value-codec.ts";
import { failureCodeOf } from "../../transport/protocol/machine-calls.ts";
import type { CommandRun, Outcomes } from "../outcomes.ts";
import { OverQuota } from "../quota.ts";
import { hashValue } from "./change-hash.ts";
import type { CommandEffects } from "./command-effects.ts";

const FAILED = hashValue(false);

export class CommandOutcome {
  /** If true, this run is a trial: the command runs only for its hash, and changes nothing. */
  readonly #isTrial: boolean;
  /**
   * The hash of the outcome. It starts as the hash of a failure, and is replaced if the command ends in another way.
   */
  hash = FAILED;
  /** The hash of all that the command has done so far. */
  #partial = 0;
  /**
   * The hash of the command's first run, if that has used cryptographic random bytes. This second run has to match it.
   */
  readonly #expectedHash: number | null;

  constructor(isTrial: boolean, expectedHash: number | null = null) {
    this.#isTrial = isTrial;
    this.#expectedHash = expectedHash;
  }

  /** @param value may contain drafts */
  add(value: unknown): void {
    this.#partial = hashValue(value, this.#partial);
  }

  /**
   * Adds the hash of the state's change, and the command's other effects. The order of emitted changes counts, while
   * the order of timers and attachments does not.
   */
  addChanges(stateHash: number, { emitted, timers, attachments }: CommandEffects): void {
    this.add(stateHash);
    for (const { key, bytes } of emitted) this.add([key, decodeState(bytes)]);
    if (timers.size + attachments.size > 0) this.add([decodeCalls(timers), decodeCalls(attachments)]);
    if (this.#expectedHash !== null) {
      if (this.#partial === this.#expectedHash) return;
      throw new Error("Random bytes of crypto would give each replica another state: use context.id() or an argument.");
    }
    // A command is allowed to log a random id, but not store or return it. If it has used random bytes, this run ends
    // as a trial, and a second run shows whether the outcome depends on them.
    if (!this.#isTrial) return;
    this.hash = this.#partial;
    throw END_OF_TRIAL;
  }

  /** Sets the final hash from the encoded result, and returns that result. */
  end(result: Uint8Array): Uint8Array {
    const code = failureCodeOf(result);
    this.hash = code === null ? this.#partial : hashValue(code);
    return result;
  }
}

const decodeCalls = (calls: CommandEffects["attachments"]): unknown =>
  new Map(Array.from(calls, ([id, call]) => [id, call && { ...call, data: decodeState(call.data) }]));

/**
 * Runs the command. It might be called more than once, and has to decode the arguments again each time, because a
 * command can change them.
 */
type Run = (outcome: CommandOutcome) => Uint8Array;

/** Ends a trial before it changes the state. */
const END_OF_TRIAL = new Error("the trial has ended");

/** Runs a command, adds its outcome to `outcomes`, and returns its encoded result. */
export function runWithOutcome(outcomes: Outcomes, command: CommandRun, run: Run): Uint8Array {
  let outcome = new CommandOutcome(false);
  let trial: CommandOutcome | null = null;
  try {
    if (!outcomes.begin(command)) {
      throw new Error(`"${command.command}" is skipped, because an operator has named it in skipCommands`);
    }
    if (outcomes.isTrialDue(command)) trial = runTrial(run);
    try {
      return outcome.end(run(outcome));
    } catch (error) {
      if (error !== END_OF_TRIAL) throw error;
      trial = null;
      outcome = new CommandOutcome(false, outcome.hash);
      return outcome.end(run(outcome));
    }
  } catch (error) {
    if (error instanceof OverQuota) trial = null; // Not a difference, because a trial ends before the quota is checked.
    throw error;
  } finally {
    outcomes.add(command, outcome.hash);
    if (trial !== null && trial.hash !== outcome.hash) outcomes.onTrialDiffers?.(command);
  }
}

function runTrial(run: Run): CommandOutcome {
  const trial = new CommandOutcome(true);
  try {
    trial.end(run(trial));
  } catch {
    // `END_OF_TRIAL`, or the command has failed.
  }
  return trial;
}
