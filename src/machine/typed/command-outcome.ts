/** Computes the outcome of a command for `outcomes.ts`. Texts are not part of it: a program may reword its errors. */

import { decodeState } from "../../platform/codec/value-codec.ts";
import { failureCodeOf } from "../../transport/protocol/machine-calls.ts";
import type { CommandRun, Outcomes } from "../outcomes.ts";
import { hashValue } from "./change-hash.ts";
import type { CommandEffects } from "./command-effects.ts";

/** The hash of all that a command has done so far. */
export class CommandOutcome {
  hash = 0;

  /** @param value may contain drafts */
  add(value: unknown): void {
    this.hash = hashValue(value, this.hash);
  }

  /** Adds the emitted changes in their order, and the timers and attachments in any. */
  addEffects({ emitted, timers, attachments }: CommandEffects): void {
    for (const { key, bytes } of emitted) this.add([key, decodeState(bytes)]);
    if (timers.size + attachments.size === 0) return;
    const decode = (calls: CommandEffects["attachments"]): unknown =>
      new Map(Array.from(calls, ([id, call]) => [id, call && { ...call, data: decodeState(call.data) }]));
    this.add([decode(timers), decode(attachments)]);
  }
}

/** Runs a command, adds its outcome to `outcomes`, and returns its encoded result. */
export function runWithOutcome(
  outcomes: Outcomes,
  command: CommandRun,
  run: (outcome: CommandOutcome) => Uint8Array,
): Uint8Array {
  const outcome = new CommandOutcome();
  /** False if the command throws, null if it is done. */
  let failure: string | false | null = false;
  try {
    if (!outcomes.begin(command))
      throw new Error(`"${command.command}" is skipped, because an operator has named it in skipCommands`);
    const result = run(outcome);
    failure = failureCodeOf(result);
    return result;
  } finally {
    outcomes.add(command, failure === null ? outcome.hash : hashValue(failure), failure === null);
  }
}
