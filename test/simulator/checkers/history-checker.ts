/**
 * Checks two promises while nodes run different code for one state machine: ready nodes have equal states, and the
 * acknowledged outcome of a command never changes.
 *
 * The changed code leaves the state of its machine as it is, so that all other checks still apply. To tell the states
 * apart anyway, this checker gives each replica a history: the outcomes that have led to its state. Snapshots carry the
 * history from node to node.
 */

import type { StateMachine } from "../../../src/machine/index.ts";
import { ByteReader, ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { decodePayload, type OutcomeHash } from "../../../src/transport/protocol/entry.ts";
import { describeCall } from "../../../src/transport/protocol/target.ts";
import type { ReportViolation } from "../invariants.ts";
import { HISTORY_PART, overrideMachine } from "./observed-machine.ts";
import { EDITED_MACHINE, isEdited } from "./outcome-checker.ts";
import type { RaftChecker } from "./raft-checker.ts";

/** The hash of one entry's outcomes, linked to the history before that entry. Equal histories are the same object. */
interface History {
  readonly id: number;
  readonly index: number;
  readonly hash: number;
  readonly before: History | null;
}

/** A committed entry that makes the history up to the index `through` final. */
interface Settlement {
  readonly index: number;
  readonly through: number;
  /** Null if an operator has adopted a state, which replaces all earlier outcomes. */
  readonly hashes: readonly OutcomeHash[] | null;
  /** The first ready node that has applied the entry, and its history. Other nodes must have the same history. */
  first?: { readonly id: string; readonly history: History };
}

const EMPTY: History = { id: 0, index: 0, hash: 0, before: null };

function historyThrough(history: History, index: number): History {
  let found = history;
  while (found.index > index) found = found.before ?? EMPTY;
  return found;
}

export class HistoryChecker {
  readonly #raftChecker: RaftChecker;
  readonly #report: ReportViolation;
  readonly #histories = [EMPTY];
  readonly #byContent = new Map<string, History>();
  readonly #replicas = new Map<string, { history: History; checkedIndex: number }>();
  readonly #settlements: Settlement[] = [];
  /** The nodes whose state an operator has told the cluster to adopt. */
  readonly chosen = new Set<string>();
  #readIndex = 0;

  constructor(raftChecker: RaftChecker, report: ReportViolation) {
    this.#raftChecker = raftChecker;
    this.#report = report;
  }

  get isActive(): boolean {
    return this.#replicas.size > 0;
  }

  /** Wraps the state machine of a node that starts. The wrapper tracks the history, and adds it to each snapshot. */
  observe(id: string, machine: StateMachine): StateMachine {
    this.#replicas.delete(id);
    if (!isEdited(machine)) return machine;
    const replica = { history: EMPTY, checkedIndex: 0 };
    this.#replicas.set(id, replica);
    return overrideMachine(machine, {
      apply: (command, context) => {
        const result = machine.apply(command, context);
        if (describeCall(command).machine !== EDITED_MACHINE) return result;
        const { hashes = [] } = context.outcomes?.getRecord(Number.POSITIVE_INFINITY) ?? {};
        const own = hashes.findLast((one) => one.index === context.index && one.machine === EDITED_MACHINE);
        if (own !== undefined) replica.history = this.#extend(replica.history, own);
        return result;
      },
      snapshot: () =>
        replica.history === EMPTY
          ? machine.snapshot()
          : [new ByteWriter().u8(HISTORY_PART).u32(replica.history.id).finish(), ...machine.snapshot()],
      restore: async (parts) => {
        let historyId = EMPTY.id;
        async function* read(): AsyncGenerator<Uint8Array> {
          for await (const part of parts) {
            if (part[0] === HISTORY_PART) historyId = new ByteReader(part.subarray(1)).u32();
            yield part;
          }
        }
        await machine.restore(read());
        const history = this.#histories[historyId] ?? EMPTY;
        Object.assign(replica, { history, checkedIndex: 0 });
      },
    });
  }

  /** Called after each event of a node that is ready. */
  check(id: string, appliedIndex: number): void {
    const replica = this.#replicas.get(id);
    if (replica === undefined || replica.checkedIndex === appliedIndex) return;
    this.#readSettlements();
    const applied = this.#settlements.filter(({ index }) => index <= appliedIndex);
    const lastAdoption = applied.findLastIndex(({ hashes }) => hashes === null);
    for (const settlement of applied.slice(Math.max(0, lastAdoption))) {
      if (settlement.index > replica.checkedIndex) this.#compare(id, replica.history, settlement);
    }
    replica.checkedIndex = appliedIndex;
  }

  #compare(id: string, current: History, settlement: Settlement): void {
    const history = historyThrough(current, settlement.through);
    for (const { index, hash } of settlement.hashes ?? []) {
      const own = historyThrough(history, index);
      if (own.index !== index || own.hash === hash) continue; // The entry that creates the machine has no command.
      this.#report("outcomes-kept", `${id} is ready with another outcome of entry ${index} than the acknowledged one`);
    }
    settlement.first ??= { id, history };
    if (settlement.first.history === history) return;
    const nodes = `${settlement.first.id} and ${id}`;
    this.#report("ready-states-equal", `${nodes} were ready with different states at entry ${settlement.through}`);
  }

  #extend(current: History, { index, hash }: OutcomeHash): History {
    const before = historyThrough(current, index - 1);
    const key = `${before.id} ${index} ${hash}`;
    const history = this.#byContent.get(key) ?? { id: this.#histories.length, index, hash, before };
    this.#histories[history.id] = history;
    this.#byContent.set(key, history);
    return history;
  }

  #readSettlements(): void {
    while (this.#readIndex < this.#raftChecker.committedIndex) {
      const index = ++this.#readIndex;
      const bytes = this.#raftChecker.getCommittedPayload(index);
      const payload = bytes === null ? null : decodePayload(bytes);
      if (payload?.type === "record-outcomes") {
        const hashes = payload.hashes.filter(({ machine }) => machine === EDITED_MACHINE);
        this.#settlements.push({ index, through: payload.through, hashes });
      } else if (payload?.type === "adopt-state") {
        this.#settlements.push({ index, through: index, hashes: null });
        if (this.chosen.has(payload.node)) continue;
        this.#report("outcomes-kept", `entry ${index} adopts the state of ${payload.node} without an operator`);
      }
    }
  }
}
