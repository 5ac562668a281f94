/** Runs an operation once for each change that it makes to its storage, and fills the disk before that change. */

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import { ConclaveError, hasCode, messageOf } from "../../../src/base/errors.ts";
import { sleep } from "../../support/virtual-time.ts";
import { checkInspection, checkNode, type KillableOperation } from "./enumerate.ts";
import { inMemory, LOSSES } from "./storages.ts";
import { Trial } from "./trial.ts";

export interface FillPlan {
  /** The steps that fail while the disk is full. */
  readonly failing: RegExp;
  /** With 0, only one step fails. */
  readonly fullMs: number;
  /** The errors with which the operation or its node may fail. */
  readonly codes: readonly ConclaveError["code"][];
}

/** The errors of a call that was made while the disk was full. */
const CALL_CODES = ["NO_LEADER", "TIMEOUT", "UNKNOWN_OUTCOME", "QUOTA_EXCEEDED"] as const;

/** Returns the number of steps before which the disk was filled. */
export async function fillAtEveryStep(operation: KillableOperation, plan: FillPlan): Promise<number> {
  let step = 0;
  while (await attempt(operation, plan, step)) step++;
  return step;
}

/** Returns false if the operation has ended before the disk was full. */
async function attempt(operation: KillableOperation, plan: FillPlan, maxSteps: number): Promise<boolean> {
  await using trial = new Trial(inMemory(LOSSES["all unflushed changes"]));
  const { prepare, run, restart = () => trial.start(), check } = operation;
  await prepare?.(trial);
  const steps: string[] = [];
  let freeAtMs = Number.NEGATIVE_INFINITY;
  trial.onStep = (step) => {
    if (!plan.failing.test(step)) return;
    const isFirst = steps.push(step) === maxSteps + 1;
    if (isFirst) freeAtMs = standardClock.nowMs() + plan.fullMs;
    if (isFirst || standardClock.nowMs() < freeAtMs) throw Object.assign(new Error("ENOSPC"), { code: "ENOSPC" });
  };
  try {
    const error = await Promise.race([run(trial).catch((thrown: unknown) => thrown), trial.failed]);
    if (error !== undefined && !hasCode(error, ...plan.codes, ...CALL_CODES)) throw error;
    if (steps.length <= maxSteps) return false;
    await sleep(freeAtMs - standardClock.nowMs() + 1_000);
    trial.onStep = () => {};
    // A node that has not reported a failure has to continue by itself.
    if (!trial.isRunning) {
      await trial.checkEnd();
      await trial.kill();
      await checkInspection(trial.storage);
      await restart(trial);
    }
    if (error === undefined) await check?.(trial);
    // A node runs without this file. If the disk has also refused to remove its draft, the next start does that.
    await checkNode(trial, "written-by.new");
    // A loss of power must not undo anything that the node has done since.
    await trial.kill();
    await trial.start();
    await checkNode(trial);
  } catch (cause) {
    const code = cause instanceof ConclaveError ? `${cause.code} ` : "";
    assert.unreachable(`With a full disk at step ${maxSteps}, ${steps[maxSteps]}: ${code}${messageOf(cause)}`);
  }
  return true;
}
