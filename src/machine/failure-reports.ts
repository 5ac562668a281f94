/**
 * Counts and reports the errors that machines throw. The reports are limited, because a failed timer is repeated, and
 * because a client that has found a bug could otherwise flood the log with text of its own choice.
 */

import { messageOf, shorten } from "../base/errors.ts";
import { callsAmong } from "../transport/protocol/leases.ts";
import { targetOf } from "../transport/protocol/target.ts";

/** Identifies a command that a client, a timer or a lease has called. */
export interface CommandDescription {
  /** The name of the machine, such as "queues". It is "" for the key-value store. */
  readonly machine: string;
  readonly command: string;
  /** The name of the queue, lock, actor or key. It is "" if the command has none. */
  readonly name: string;
}

/** An error of a machine. The fields of the command are missing if no command has thrown it. */
export interface MachineFailure extends Partial<CommandDescription> {
  /** The index of the log entry. */
  readonly index: number;
  readonly error: string;
  readonly stack?: string;
}

export type OnMachineFailure = (failure: MachineFailure) => void;

const PERIOD_MS = 60_000;
const MAX_REPORTS_PER_PERIOD = 10;
const MAX_TEXT_LENGTH = 1_000;
const MAX_STACK_LENGTH = 4_000;

export class FailureReports {
  /** The number of failures in this process, including the failures that were not reported. */
  count = 0;
  onFailure: OnMachineFailure;
  readonly #getElapsedMs: () => number;
  /** The descriptions of the failures that were reported in this period. */
  readonly #reported = new Set<string>();
  #period = 0;

  constructor(onFailure: OnMachineFailure, getElapsedMs: () => number) {
    this.onFailure = onFailure;
    this.#getElapsedMs = getElapsedMs;
  }

  /** Counts a failure. Reports the first different failures of each period, with truncated messages and stacks. */
  add(index: number, thrown: unknown, command?: CommandDescription): void {
    this.count++;
    const period = Math.floor(this.#getElapsedMs() / PERIOD_MS);
    if (period !== this.#period) this.#reported.clear();
    this.#period = period;
    if (this.#reported.size === MAX_REPORTS_PER_PERIOD) return;
    const message = messageOf(thrown);
    const error = shorten(message, MAX_TEXT_LENGTH);
    const failure = { index, ...(command && { ...command, name: shorten(command.name, MAX_TEXT_LENGTH) }), error };
    const description = describeFailure(failure);
    if (this.#reported.has(description)) return;
    this.#reported.add(description);
    // A stack starts with the message, and a long message would crowd out the frames.
    const stack = stackOf(thrown).replace(message, () => error);
    this.onFailure({ ...failure, stack: shorten(stack, MAX_STACK_LENGTH) });
  }
}

/** Never throws, although a program's `StateMachine` can throw any value. */
function stackOf(thrown: unknown): string {
  try {
    return String((thrown as Error).stack ?? "");
  } catch {
    return "";
  }
}

/** Describes an encoded command of a client. Returns undefined if the bytes call no machine. */
export function commandIn(bytes: Uint8Array): CommandDescription | undefined {
  try {
    const [target] = callsAmong([bytes]).map((call) => targetOf(call));
    return target && { machine: target.machine, command: target.name, name: target.keys[0] ?? "" };
  } catch {
    return undefined;
  }
}

/** Returns, for example, `queues.sweep of "mail"`. */
export const describeCommand = ({ machine, command, name }: Partial<CommandDescription>): string =>
  `${machine || "keys"}.${command}${name ? ` of "${name}"` : ""}`;

/** Returns the command and the error, for logs and process warnings. */
export const describeFailure = (failure: MachineFailure): string =>
  failure.command ? `${describeCommand(failure)}: ${failure.error}` : failure.error;
