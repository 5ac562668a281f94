/**
 * The remedies of the demo. Errors name the remedies of an operator, such as a backup. But a visitor has usually caused
 * the failure on purpose, and can end it with one command.
 */

import { ConclaveError, type ErrorCode, isErrorCode, messageOf } from "../../../base/errors.ts";
import type { ProcessState } from "../../../live-page/protocol.ts";
import type { LogEntry } from "../output/log.ts";
import type { Demo } from "../repl/command.ts";

/** The states that a visitor can cause, with the commands that end them. */
export const FAULTS = {
  restart: { state: "down", isIn: ({ isRunning }: ProcessState) => !isRunning },
  resume: { state: "paused", isIn: ({ isRunning, isPaused }: ProcessState) => isRunning && isPaused },
  reconnect: { state: "isolated", isIn: ({ isIsolated }: ProcessState) => isIsolated },
} as const;

const UNAVAILABLE: readonly ErrorCode[] = [
  "NO_LEADER",
  "UNKNOWN_OUTCOME",
  "TIMEOUT",
  "UNREACHABLE",
  "TRANSFER_FAILED",
  "LOST",
];
const UNUSABLE_DATA: readonly ErrorCode[] = [
  "REMOVED",
  "DIVERGED",
  "WRONG_CLUSTER",
  "ENTRIES_LOST",
  "DATA_FOREIGN",
  "DATA_ROLLED_BACK",
  "DATA_COPIED",
  "DATA_CORRUPT",
  "DATA_TOO_NEW",
  "DATA_TOO_OLD",
];

export class Remedies implements Demo {
  readonly clientCommand: string;
  readonly #getNodes: () => Readonly<Record<string, ProcessState>>;

  /** @param getNodes returns the current states of the nodes, by id */
  constructor(clientCommand: string, getNodes: () => Readonly<Record<string, ProcessState>>) {
    this.clientCommand = clientCommand;
    this.#getNodes = getNodes;
  }

  isPaused(id: string): boolean {
    return this.#findNodes(FAULTS.resume.isIn).includes(id);
  }

  describeFaults(id?: string): string {
    const sentences = Object.entries(FAULTS).flatMap(([command, { state, isIn }]) => {
      const ids = this.#findNodes(isIn).filter((one) => id === undefined || one === id);
      if (ids.length > 1) return [`${ids.join(", ")} are ${state}: type "${command}".`];
      return ids.map((one) => `${one} is ${state}: type "${command} ${one}".`);
    });
    return sentences.join(" ");
  }

  /** Returns the error with the demo's remedy, or the error itself if the demo has none. */
  explain(error: unknown): unknown {
    if (!(error instanceof ConclaveError) || error.name === "AbortError") return error;
    const remedy = this.#findRemedy(error.code);
    if (remedy === null) return error;
    // The first sentence of an error says what has happened, and the others say what an operator can do.
    const [problem] = error.message.split(/(?<=\.) /);
    return new ConclaveError(error.code, `${problem} ${remedy}`, { cause: error });
  }

  /** Gives the demo's remedy to the error with which a node exits. */
  explainEntry(entry: LogEntry): LogEntry {
    const { event } = entry;
    if (event.type !== "failed" || !isErrorCode(event.code)) return entry;
    return {
      ...entry,
      event: { ...event, error: messageOf(this.explain(new ConclaveError(event.code, event.error))) },
    };
  }

  #findRemedy(code: ErrorCode): string | null {
    if (UNAVAILABLE.includes(code)) {
      const working = this.#findNodes((node) => !Object.values(FAULTS).some(({ isIn }) => isIn(node)));
      const hasMajority = working.length > Object.keys(this.#getNodes()).length / 2;
      const reason = hasMajority ? "" : "A leader needs a majority of the nodes. ";
      return reason + (this.describeFaults() || 'Type "status" to see the nodes.');
    }
    if (UNUSABLE_DATA.includes(code)) return "Start the demo again with --fresh, which deletes the data of all nodes.";
    const connect = `If the demo runs already, connect to it with "${this.clientCommand}". Otherwise stop the other process`;
    if (code === "DATA_LOCKED") return `${connect}, or pass another --data-dir.`;
    return code === "ADDRESS_IN_USE" ? `${connect}, or change the port in the configuration.` : null;
  }

  #findNodes(isIn: (node: ProcessState) => boolean): string[] {
    return Object.entries(this.#getNodes()).flatMap(([id, node]) => (isIn(node) ? [id] : []));
  }
}
