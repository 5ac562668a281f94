/**
 * Checks the watches of the key-value store. Derives the changes from the commands in the log and their results, and does
 * not trust the changes that the store remembers.
 */

import {
  type Change,
  decodeCommand,
  decodeResult,
  type KeyValueCommand,
  type Value,
} from "../../../../features/key-value/payloads.ts";
import {
  decodeTransactionOutcome,
  type Operation,
  type TransactionCommand,
} from "../../../../features/key-value/transaction-payloads.ts";
import type { StateMachine } from "../../../../machine/index.ts";
import { observeCommands } from "../../checkers/observed-machine.ts";
import type { Worker } from "../../workload.ts";
import { ChangeChecker } from "../change-checker.ts";

/** A command, or an operation of a transaction, that can change a key. */
type Write = Exclude<KeyValueCommand | Operation, { readonly op: "get" | "deletePrefix" }>;

interface WriteResult {
  readonly revision: number;
  readonly existed?: boolean;
  readonly swapped?: boolean;
  readonly value?: Value | number;
}

export class WatchChecker {
  readonly #changes: ChangeChecker<Change> = new ChangeChecker<Change>({
    isSame: (made, received, { isWanted }) => isSameChange(this.#asReceived(made, isWanted), received),
    // The changes of a transaction are discarded together.
    canContinueAt: (revision) => this.#changes.getChange(revision - 1)?.more !== true,
  });
  readonly #values = new Map<string, Value>();

  /** The first mistake that was found. */
  get error(): string | null {
    return this.#changes.error;
  }

  /** The revision of the store. */
  get revision(): number {
    return this.#changes.revision;
  }

  /** Returns a state machine whose commands are observed. */
  observe(machine: StateMachine): StateMachine {
    return observeCommands(machine, (command, _context, result) => this.#applied(decodeCommand(command), result));
  }

  /**
   * Starts a watch that lasts until the client is killed.
   *
   * @param fromRevision null for new changes only
   * @returns as `ChangeChecker.subscribe`
   */
  watch(
    worker: {
      readonly client: Worker["client"];
      readonly name: string;
      readonly process: { readonly isAlive: boolean };
    },
    prefix: string,
    fromRevision: number | null,
  ): (revision: number) => void {
    return this.#changes.subscribe(worker, {
      description: `the watch of "${prefix}"`,
      isWanted: ({ key }) => key.startsWith(prefix),
      open: (from) => worker.client.watch(prefix, from === null ? {} : { fromRevision: from }),
      fromRevision,
    });
  }

  /** Waits until every running watch has received all changes. */
  allReceived(): Promise<void> {
    return this.#changes.allReceived();
  }

  #applied(command: KeyValueCommand | TransactionCommand, result: Uint8Array): void {
    const changes = this.#getChanges(command, result);
    // The other replicas apply the command later, and change nothing new.
    if (changes[0]?.revision !== this.revision + 1) return;
    for (const change of changes) {
      this.#changes.add(change);
      if (change.type === "put") this.#values.set(change.key, change.value);
      else this.#values.delete(change.key);
    }
  }

  #getChanges(command: KeyValueCommand | TransactionCommand, bytes: Uint8Array): Change[] {
    if (command.op !== "transaction") {
      const result = decodeResult(command.op, bytes);
      if ("code" in result) return [];
      return command.op === "deletePrefix"
        ? this.#getDeletions(command.prefix, result.revision)
        : this.#getChange(command, result);
    }
    const outcome = decodeTransactionOutcome(command, bytes);
    if ("code" in outcome) return [];
    const changes = (outcome.succeeded ? command.success : command.failure).flatMap((operation, i) => {
      const result = outcome.results[i] ?? null;
      return operation.op === "get" || result === null ? [] : this.#getChange(operation, result);
    });
    return changes.map((change, i) => (i + 1 < changes.length ? { ...change, more: true } : change));
  }

  /** @param lastRevision that of the last deletion */
  #getDeletions(prefix: string, lastRevision: number): Change[] {
    const keys = [...this.#values.keys()].filter((key) => key.startsWith(prefix)).sort();
    return keys.map((key, i) => ({ type: "delete", key, revision: lastRevision - keys.length + 1 + i }));
  }

  /** Returns one change, or none if the key stays as it was. */
  #getChange(write: Write, { revision, existed, swapped, value }: WriteResult): Change[] {
    const { key } = write;
    if (write.op === "delete") return existed === true ? [{ type: "delete", key, revision }] : [];
    if (swapped === false) return [];
    if (write.op === "increment") return [{ type: "put", key, value: String(value), revision }];
    const written = write.op === "append" ? appendText(this.#values.get(key), write.value) : write.value;
    return [{ type: "put", key, value: written, revision }];
  }

  /** A watch sets `more` only if another change of the same transaction follows that it receives. */
  #asReceived({ more: _, ...change }: Change, isWanted: (change: Change) => boolean): Change {
    for (let revision = change.revision; this.#changes.getChange(revision)?.more === true; revision++) {
      const next = this.#changes.getChange(revision + 1);
      if (next !== undefined && isWanted(next)) return { ...change, more: true };
    }
    return change;
  }
}

const isSameChange = (a: Change, b: Change): boolean =>
  a.type === b.type &&
  a.key === b.key &&
  a.revision === b.revision &&
  a.more === b.more &&
  (a.type !== "put" || b.type !== "put" || a.value === b.value);

/** The workload writes no bytes. */
const appendText = (before: Value | undefined, text: Value): Value => `${before ?? ""}${text}`;
