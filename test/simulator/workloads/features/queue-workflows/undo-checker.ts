/** Checks the undos of one job against the steps that have really run. */

import { hasCode } from "../../../../../src/base/errors.ts";
import { keyOfStep } from "../../../../../src/features/queue/journal.ts";
import type { UndoContext } from "../../../../../src/features/queue/worker/job.ts";
import { isCompleted, type JournalModel, type StoredCall } from "./journal-model.ts";
import { type Execution, outcomeOfStep, type Run } from "./run.ts";

export class UndoChecker {
  /** The token of the first run that undoes the job. */
  firstToken = Number.POSITIVE_INFINITY;
  readonly #journal: JournalModel;
  readonly #report: (detail: string) => void;
  /** The executions of the steps that have an undo. */
  readonly #executions: Execution[] = [];
  /** The runs that have lost the job. Nothing can stop their steps. */
  readonly #stalled = new Set<number>();

  constructor(journal: JournalModel, report: (detail: string) => void) {
    this.#journal = journal;
    this.#report = report;
  }

  get hasBegun(): boolean {
    return this.firstToken < Number.POSITIVE_INFINITY;
  }

  addStall(token: number): void {
    this.#stalled.add(token);
  }

  onExecution(run: Run, execution: Execution): void {
    const { key, signal } = execution;
    const call = run.calls.get(key)?.call;
    if (call?.type !== "step") return;
    if (run.token >= this.firstToken) this.#report(`starts ${key} while it is undone`);
    if (call.undo === null) return;
    if (!this.#journal.calls.get(key)?.hasUndo) this.#report(`starts ${key} before its undo is stored`);
    this.#executions.push(execution);
    signal.addEventListener("abort", () => {
      if (execution.state === "running" && hasCode(signal.reason, "ABORTED"))
        this.#report(`is cancelled in the middle of ${key}`);
    });
  }

  onUndo({ token }: Run, key: string, context: UndoContext<unknown>): void {
    const report = (detail: string): void => this.#report(`undoes ${key} ${detail}`);
    if (token < this.firstToken) report("although it has not failed");
    const steps = this.#steps.map(keyOfStep);
    const newer = this.#steps.slice(steps.indexOf(key) + 1).find((step) => !this.#undoOf(step)?.order);
    if (newer !== undefined) report(`before ${keyOfStep(newer)}`);
    const running = this.#executions.find(
      (one) => one.state === "running" && !one.signal.aborted && !this.#stalled.has(one.token),
    );
    if (running !== undefined) report(`while ${running.key} runs`);
    const own = this.#executions.filter((one) => one.key === key);
    if (own.some(({ idempotencyKey }) => idempotencyKey !== context.stepIdempotencyKey)) report("with a wrong key");
    if (!isTrue(context, this.#journal.calls.get(key) as StoredCall, own)) report(`as ${context.state}`);
  }

  /** @param hasAttempts false if the runs that undo the job have used up its attempts */
  checkFailed(reason: string, hasAttempts: boolean): void {
    for (const step of this.#steps) {
      const undo = this.#undoOf(step);
      if (isCompleted(undo)) continue;
      const hasExcuse = undo?.hasFailed || (this.hasBegun && !hasAttempts);
      if (!hasExcuse) this.#report(`fails without undoing ${keyOfStep(step)}`);
      if (!reason.includes("Not undone")) this.#report(`fails with "${reason}", but ${keyOfStep(step)} is not undone`);
    }
  }

  get #steps(): StoredCall[] {
    return this.#journal.filter(({ hasUndo }) => hasUndo);
  }

  #undoOf(step: StoredCall): StoredCall | undefined {
    return this.#journal.calls.get(keyOfStep({ ...step, type: "undo" }));
  }
}

function isTrue(outcome: UndoContext<unknown>, step: StoredCall, executions: readonly Execution[]): boolean {
  if (outcome.state === "completed")
    return isCompleted(step) && String(outcome.result).trimEnd() === outcomeOfStep(keyOfStep(step), step.token);
  return !isCompleted(step) && (outcome.state === "unknown" || executions.every(({ state }) => state === "thrown"));
}
