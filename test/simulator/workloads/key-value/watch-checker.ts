/**
 * Checks the watches of the key-value store. Derives the changes from the commands in the log and their results, and
 * does not trust the changes that the store remembers.
 */

import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import { type Command, decodeCommand, keysOf, type Operation } from "../../../../src/features/key-value/commands.ts";
import { type Change, decodeResult, decodeTransactionOutcome } from "../../../../src/features/key-value/responses.ts";
import { isEncoded, type Value } from "../../../../src/features/key-value/values.ts";
import { ownIdOfDeferred } from "../../../../src/machine/deferred-sizes.ts";
import type { ApplyContext, RawMachine } from "../../../../src/machine/index.ts";
import { observeCommands, overrideMachine } from "../../checkers/observed-machine.ts";
import { areEqual } from "../../history/key-value-state.ts";
import type { Worker } from "../../workload.ts";
import { ChangeChecker } from "../change-checker.ts";

/** A command, or an operation of a transaction, that can change a key. */
type Write = Extract<Command | Operation, { readonly op: "put" | "cas" | "delete" | "increment" | "append" }>;

/** A change, and the write that has made it. */
type Made = readonly [Change, (Write | undefined)?];

interface WriteResult {
  readonly revision: number;
  readonly existed?: boolean;
  readonly swapped?: boolean;
  readonly value?: number;
}

const NEVER = Number.POSITIVE_INFINITY;

export class WatchChecker {
  readonly #changes: ChangeChecker<Change> = new ChangeChecker<Change>({
    isSame: (made, received, { isWanted }) => isSameChange(this.#asReceived(made, isWanted), received),
    // The changes of a transaction are discarded together.
    canContinueAt: (revision) => this.#changes.getChange(revision - 1)?.more !== true,
  });
  readonly #values = new Map<string, unknown>();
  /**
   * The keys that expire. `dueMs` is the elapsed time of the expiry, or infinite for a lease. `since` is the command
   * that has set it.
   */
  readonly #expiries = new Map<string, { readonly dueMs: number; readonly since: ApplyContext }>();

  /** The first violation that was found, or null. */
  get error(): string | null {
    return this.#changes.error;
  }

  /** The revision of the store. */
  get revision(): number {
    return this.#changes.revision;
  }

  /** Returns a state machine whose commands are observed. */
  observe(machine: RawMachine): RawMachine {
    const observed = observeCommands(machine, (command, context, result) => {
      this.#applied(decodeCommand(command), context, result);
    });
    return overrideMachine(observed, {
      fire: (id, data, context, kind) => {
        machine.fire(id, data, context, kind);
        const key = ownIdOfDeferred(id);
        // Counts the expiry only for the first node. For later nodes, the key is already gone here, or a later
        // command has written it again.
        const { index, position } = this.#expiries.get(key)?.since ?? context;
        if ((context.index - index || context.position - position) > 0) this.#expire(key, context);
      },
    });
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
      readonly process: Pick<Worker["process"], "isAlive" | "onExit">;
    },
    { prefix, isExact }: { readonly prefix: string; readonly isExact: boolean },
    fromRevision: number | null,
  ): (revision: number) => void {
    return this.#changes.subscribe(worker, {
      description: `the watch of ${isExact ? "the key " : ""}"${prefix}"`,
      isWanted: ({ key }) => (isExact ? key === prefix : key.startsWith(prefix)),
      open: (from) =>
        worker.client[isExact ? "watch" : "watchPrefix"](prefix, from === null ? {} : { fromRevision: from }),
      fromRevision,
    });
  }

  /** Waits until every running watch has received all changes. */
  allReceived(): Promise<void> {
    return this.#changes.allReceived();
  }

  #applied(command: Command, context: ApplyContext, result: Uint8Array): void {
    const isExpired = (key: string): boolean => (this.#expiries.get(key)?.dueMs ?? NEVER) < context.elapsedMs;
    // A command first deletes those of its keys that have expired.
    if (!("prefix" in command)) for (const key of keysOf(command)) if (isExpired(key)) this.#expire(key, context);
    const changes = this.#getChanges(command, result, isExpired);
    // Records the changes only for the first node. The other nodes repeat the same revisions later.
    if (changes[0]?.[0].revision === this.revision + 1) for (const made of changes) this.#add(made, context);
  }

  #expire(key: string, context: ApplyContext): void {
    this.#add([{ type: "delete", key, revision: this.revision + 1 }], context);
  }

  #add([change, write]: Made, since: ApplyContext): void {
    const { key } = change;
    this.#changes.add(change);
    if (change.type === "put") this.#values.set(key, change.value);
    else this.#values.delete(key);
    if ((write?.op === "increment" || write?.op === "append") && this.#expiries.has(key)) return;
    const expiry = write !== undefined && "expiry" in write ? write.expiry : undefined;
    if (expiry === undefined) this.#expiries.delete(key);
    else this.#expiries.set(key, { dueMs: expiry === "lease" ? NEVER : since.elapsedMs + expiry, since });
  }

  #getChanges(command: Command, bytes: Uint8Array, isExpired: (key: string) => boolean): Made[] {
    if (command.op === "update") return [];
    if ("prefix" in command) {
      const result = decodeResult("deletePrefix", bytes);
      if ("code" in result) return [];
      const keys = [...this.#values.keys()].filter((key) => key.startsWith(command.prefix) && !isExpired(key)).sort();
      return keys.map((key, i) => [{ type: "delete", key, revision: result.revision - keys.length + 1 + i }]);
    }
    if (command.op !== "transaction") {
      const result = decodeResult(command.op, bytes);
      return "code" in result ? [] : this.#getChange(command, result).map((change) => [change, command]);
    }
    const outcome = decodeTransactionOutcome(command, bytes);
    if ("code" in outcome) return [];
    const changes = (outcome.succeeded ? command.success : command.failure).flatMap((operation, i): Made[] => {
      const result = outcome.results[i] ?? null;
      if (operation.op === "get" || result === null) return [];
      return this.#getChange(operation, result).map((change) => [change, operation]);
    });
    return changes.map((made, i) => (i + 1 < changes.length ? [{ ...made[0], more: true }, made[1]] : made));
  }

  /** Returns one change, or none if the key stays as it was. */
  #getChange(write: Write, { revision, existed, swapped, value }: WriteResult): Change[] {
    const { key } = write;
    if (write.op === "delete") return existed === true ? [{ type: "delete", key, revision }] : [];
    if (swapped === false) return [];
    if (write.op === "increment") return [{ type: "put", key, value, revision }];
    const written = write.op === "append" ? appendText(this.#values.get(key), write.value) : write.value;
    return [{ type: "put", key, value: isEncoded(written) ? decodeValue(written.encoded) : written, revision }];
  }

  /**
   * Returns a change as a watch should receive it. `more` is set only if the watch also gets a later change of the same
   * transaction.
   */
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
  (a.type !== "put" || b.type !== "put" || areEqual(a.value, b.value));

/** Treats values as text, because the workload writes no binary values. */
const appendText = (before: unknown, text: Value): string => `${before ?? ""}${text}`;
