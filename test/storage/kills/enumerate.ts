/** Runs an operation once for each change that it makes to its storage, and kills the node before that change. */

import * as assert from "uvu/assert";
import { messageOf } from "../../../src/base/errors.ts";
import { findIdentity, inspect } from "../../../src/storage/index.ts";
import type { TestStorage } from "./storages.ts";
import { Trial } from "./trial.ts";

export interface KillableOperation {
  /** True if a node in PostgreSQL never does this, for example because it has no other members. */
  readonly needsDisk?: true;
  /** Each pattern has to match a step on a disk, which shows that the operation does what its name says. */
  readonly steps: readonly RegExp[];
  prepare?(trial: Trial): Promise<void>;
  /** The part that is killed. It must wait only for n1, so that it does not continue after the kill. */
  run(trial: Trial): Promise<void>;
  /** Starts n1 after a kill. By default, it gets no options. */
  restart?(trial: Trial): Promise<void>;
  /** Checks the result of the operation, in addition to the jobs and the files. */
  check?(trial: Trial): Promise<void>;
}

export interface KillPlan {
  createStorage(): TestStorage;
  /** Also kills the first restart after one step, the second after two steps, and so on, until one is complete. */
  readonly killsRestarts?: boolean;
  /** Kills only before the steps that match. */
  readonly only?: RegExp;
  /** The number of attempts that run at a time. */
  readonly concurrency?: number;
}

/** The files that may remain. The next change of the identity replaces its draft. */
const FINAL_FILE =
  /^(identity\.json|observed-|lock|written-by$|wal-\d+\.log$|snapshot-\d+\.snap$|payloads-\d(?!.*\.part$))/;

/** Returns the number of steps before which the node was killed. */
export async function killAtEveryStep(operation: KillableOperation, plan: KillPlan): Promise<number> {
  const steps = await attempt(operation, plan, Number.POSITIVE_INFINITY);
  const chosen = steps.flatMap((step, i) => (plan.only?.test(step) === false ? [] : [i]));
  const remaining = chosen.values();
  const work = async (): Promise<void> => {
    for (const maxSteps of remaining) await attempt(operation, plan, maxSteps);
  };
  await Promise.all(Array.from({ length: plan.concurrency ?? 1 }, work));
  return chosen.length;
}

async function attempt(operation: KillableOperation, plan: KillPlan, maxSteps: number): Promise<string[]> {
  await using trial = new Trial(plan.createStorage());
  const { prepare, run, restart = () => trial.start(), check } = operation;
  await prepare?.(trial);
  const steps = await runAndKill(trial, run, maxSteps);
  if (maxSteps === Number.POSITIVE_INFINITY && trial.storage.database === undefined) {
    for (const pattern of operation.steps) assert.match(steps.join("\n"), pattern);
  }
  try {
    await checkInspection(trial.storage);
    for (let count = 1; plan.killsRestarts && (await runAndKill(trial, restart, count)).length > count; count++) {
      await checkInspection(trial.storage);
    }
    await restart(trial);
    await check?.(trial);
    await checkNode(trial);
  } catch (cause) {
    throw new Error(`After a kill before step ${maxSteps}, ${steps[maxSteps]}: ${messageOf(cause)}`, { cause });
  }
  return steps;
}

/** Kills n1 after `maxSteps` steps, or at the end. Returns its steps, including the step that the kill has prevented. */
async function runAndKill(trial: Trial, run: KillableOperation["run"], maxSteps: number): Promise<string[]> {
  const steps: string[] = [];
  const killed = Promise.withResolvers<void>();
  trial.onStep = (step) => {
    if (steps.push(step) > maxSteps) void trial.kill().then(killed.resolve);
  };
  await Promise.race([run(trial), killed.promise]);
  await (steps.length > maxSteps ? killed.promise : trial.kill());
  trial.onStep = () => {};
  return steps;
}

/** `conclave inspect` must not mistake the remains of a kill for damage. It does not read tables. */
export async function checkInspection({ database, withFiles }: TestStorage): Promise<void> {
  if (database !== undefined) return;
  const found = await withFiles(async (disk, folder) => (await findIdentity(disk, folder)) && inspect(disk, folder));
  assert.not(found?.damage, `inspect reports ${JSON.stringify(found?.damage)}`);
}

/** Checks that n1 can lead, has all jobs, takes more jobs, and keeps no unfinished file but `allowed`. */
export async function checkNode(trial: Trial, allowed?: string): Promise<void> {
  await lead(trial);
  await trial.checkJobs();
  await trial.addJobs(1);
  await trial.snapshot();
  await trial.node().close();
  await trial.storage.withFiles(async (disk, folder) => {
    const { damage, snapshots } = await inspect(disk, folder);
    const unfinished = (await disk.list(folder)).filter((name) => !FINAL_FILE.test(name) && name !== allowed);
    assert.not(damage ?? snapshots.at(-1)?.missingPayloads, `the files are damaged: ${JSON.stringify(damage)}`);
    assert.equal(unfinished, [], `${unfinished} remains`);
  });
}

/** Makes a node the leader, because only the leader reads its payloads for clients. */
export function lead(trial: Trial, id = "n1"): Promise<void> {
  const node = trial.node(id);
  return trial.until(`the leadership of ${id}`, async () => {
    assert.not(node.status().failure, node.status().failure?.message);
    if (!node.isLeader) await node.client.cluster.transferLeadership(id).catch(() => {});
    return node.isLeader;
  });
}
