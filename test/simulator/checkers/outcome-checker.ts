/**
 * Checks what nodes do with the outcomes of commands of user-defined machines. The reference is the committed records:
 * the `record-outcomes` entries in the log, which contain a hash of each outcome.
 */

import type { ApplyContext, StateMachine } from "../../../src/machine/index.ts";
import { hasCode } from "../../../src/platform/errors.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { decodePayload, type OutcomeHash, recordHeadOf } from "../../../src/transport/protocol/entry.ts";
import { describeCall } from "../../../src/transport/protocol/target.ts";
import type { ReportViolation } from "../invariants.ts";
import { overrideMachine } from "./observed-machine.ts";
import type { RaftChecker } from "./raft-checker.ts";

/** The only machine whose code differs between nodes. */
export const EDITED_MACHINE = "edited";

export const isEdited = (machine: StateMachine): boolean =>
  machine.supported?.().some(({ name }) => name === EDITED_MACHINE) === true;

/** The state of this checker for one process of a node, from its start to its exit. */
interface Run {
  /** True if an operator has allowed outcomes that differ from the recorded ones. `HistoryChecker` still applies. */
  acceptsReplay: boolean;
  /** The last index of the log when the process started, and the index up to which that log was committed. */
  lastIndex: number;
  committedIndex: number;
  /**
   * The outcome hashes of the committed entries that the process has replayed. A hash is removed when the process
   * exposes the outcome, by answering a query or by writing a snapshot.
   */
  readonly replayed: Map<number, OutcomeHash>;
  /** The most recent entry for which the process has reported `command-resumed`. */
  resumedIndex: number;
}

export class OutcomeChecker {
  readonly #raftChecker: RaftChecker;
  readonly #report: ReportViolation;
  readonly #runs = new Map<string, Run>();
  /** The nodes that have stopped with `MACHINE_CHANGED`. Their next start sets `acceptReplay`, as an operator would. */
  readonly #refused = new Set<string>();
  /** The committed hashes of the edited machine, by index. */
  readonly #recorded = new Map<number, number>();
  #recordedIndex = 0;
  #readIndex = 0;
  /** Replayed outcomes that a node has exposed before their record was committed. */
  #exposed: (OutcomeHash & { readonly text: string })[] = [];
  /** The highest index whose outcomes any leader has tried to record, whether or not that record was committed. */
  #proposedIndex = 0;

  constructor(raftChecker: RaftChecker, report: ReportViolation) {
    this.#raftChecker = raftChecker;
    this.#report = report;
  }

  /** Whether a committed `record-outcomes` or `adopt-state` entry covers this index. */
  isRecorded(index: number): boolean {
    this.#readRecords();
    return index <= this.#recordedIndex;
  }

  /** Returns the option `acceptReplay` for the next start of a node. */
  getAcceptedIndex(id: string): number | undefined {
    return this.#refused.has(id) ? Number.MAX_SAFE_INTEGER : undefined;
  }

  /**
   * Called when an operator has told the cluster to adopt the state of this node. The outcomes of the node's replay are
   * accepted from then on.
   */
  handleChoice(id: string): void {
    const run = this.#runs.get(id);
    if (run === undefined) return;
    run.acceptsReplay = true;
    run.replayed.clear();
  }

  /** Returns true if the node had a reason to stop with this error. */
  handleStop(id: string, error: unknown): boolean {
    const isRefusal = hasCode(error, "MACHINE_CHANGED") && error.details["machine"] === EDITED_MACHINE;
    if (isRefusal) this.#refused.add(id);
    return isRefusal;
  }

  /** Called when a leader has appended an entry with this payload. */
  handlePayload(payload: Uint8Array): void {
    this.#proposedIndex = Math.max(this.#proposedIndex, recordHeadOf(payload)?.through ?? 0);
  }

  /** Wraps the state machine of a node that starts, to observe its replay and its queries. */
  observe(id: string, machine: StateMachine): StateMachine {
    const acceptsReplay = this.#refused.delete(id);
    const run: Run = { acceptsReplay, lastIndex: 0, committedIndex: 0, replayed: new Map(), resumedIndex: 0 };
    this.#runs.set(id, run);
    if (isEdited(machine)) this.#raftChecker.hasEditedCode = true;
    return overrideMachine(machine, {
      apply: (command, context) => {
        const result = machine.apply(command, context);
        if (context.index <= run.lastIndex) this.#handleReplayed(id, run, context);
        return result;
      },
      query: (query, time, sender) => {
        const isExposing = run.replayed.size > 0 && describeCall(query).machine === EDITED_MACHINE;
        if (isExposing) this.#expose(run, Number.POSITIVE_INFINITY, `${id} has answered a query`);
        return machine.query(query, time, sender);
      },
      restore: (pieces) => machine.restore(pieces).then(() => run.replayed.clear()),
    });
  }

  check(id: string, event: NodeEvent): void {
    const run = this.#runs.get(id);
    if (run === undefined) return;
    if (event.type === "recovered") {
      run.lastIndex = event.lastIndex;
      run.committedIndex = Math.min(event.lastIndex, this.#raftChecker.committedIndex);
    } else if (event.type === "command-resumed") run.resumedIndex = event.index;
    else if (event.type === "snapshot-taken") this.#expose(run, event.index, `${id} has written a snapshot`);
    else if (event.type === "command-not-deterministic") {
      this.#report("outcomes-kept", `${id} reports that ${event.machine} is not deterministic at entry ${event.index}`);
    } else if (event.type === "outcomes-differ" && event.machine !== EDITED_MACHINE) {
      this.#report("outcomes-kept", `${id} reports other outcomes of ${event.machine} at entry ${event.index}`);
    }
    if (this.#exposed.length > 0) this.#checkExposed();
  }

  #handleReplayed(id: string, run: Run, { index, outcomes }: ApplyContext): void {
    const own = outcomes?.getRecord(Number.POSITIVE_INFINITY).hashes.findLast((one) => one.index === index);
    if (own?.machine !== EDITED_MACHINE) return;
    if (index <= run.committedIndex && !run.acceptsReplay) run.replayed.set(index, own);
    if (index > this.#proposedIndex && index !== run.resumedIndex) {
      this.#report("outcomes-kept", `${id} runs entry ${index} again, which has no record, without reporting it`);
    }
  }

  #expose({ replayed }: Run, lastIndex: number, text: string): void {
    for (const own of replayed.values()) {
      if (own.index <= lastIndex && replayed.delete(own.index)) this.#exposed.push({ ...own, text });
    }
    this.#checkExposed();
  }

  #checkExposed(): void {
    this.#readRecords();
    for (const { index, hash, text } of this.#exposed) {
      if ((this.#recorded.get(index) ?? hash) === hash) continue;
      this.#report("outcomes-kept", `${text} after it replayed entry ${index} with another outcome`);
    }
    this.#exposed = this.#exposed.filter(({ index }) => index > this.#recordedIndex);
  }

  #readRecords(): void {
    while (this.#readIndex < this.#raftChecker.committedIndex) {
      const payload = this.#raftChecker.getCommittedPayload(++this.#readIndex);
      const record = payload === null ? null : decodePayload(payload);
      if (record?.type === "adopt-state") this.#recordedIndex = this.#readIndex;
      if (record?.type !== "record-outcomes") continue;
      for (const { index, machine, hash } of record.hashes) {
        if (machine === EDITED_MACHINE && index > this.#recordedIndex) this.#recorded.set(index, hash);
      }
      this.#recordedIndex = Math.max(this.#recordedIndex, record.through);
    }
  }
}
