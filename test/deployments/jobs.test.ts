/** The example scripts/examples/jobs through faults in random order. `CONCLAVE_TEST_SEED=2` chooses another. */

// @full-tier @node-only @alone

import type { Instance } from "../examples/jobs/application.ts";
import { Scene, type SceneOptions } from "../examples/jobs/scene.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { suite } from "../support/suite.ts";

const test = suite("deployments: the example with jobs");

const SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
/** Replaces the short timeouts of test clusters. */
const DEFAULT_TIMEOUTS = { electionTimeoutMinMs: undefined, electionTimeoutMaxMs: undefined };
const LONG = { timeoutMs: 500_000 };

type Fault = (scene: Scene, pick: (role: Instance["role"]) => Instance) => Promise<unknown>;

const KILLS: Record<string, Fault> = {
  "kill a worker": (scene, pick) => scene.killWorker(pick("worker")),
  "kill a web process": (scene, pick) => scene.killWeb(pick("web")),
};

const ALL_FAULTS: Record<string, Fault> = {
  ...KILLS,
  "kill the leader": (scene) => scene.endLeader("SIGKILL"),
  "stop the leader": (scene) => scene.endLeader("SIGTERM"),
  "pause the leader": (scene) => scene.pauseLeader(),
  "pause a worker briefly": async (scene, pick) => {
    const { resume } = await scene.pauseWorker(pick("worker"));
    await scene.load.untilNewJobCompleted();
    await resume();
  },
  "pause a worker until it has lost its job": async (scene, pick) => {
    const { title, resume } = await scene.pauseWorker(pick("worker"));
    await scene.load.untilCompleted((job) => job.title === title);
    await resume();
  },
};

/** Causes each fault in version 1, in version 2, and after the rollback. */
async function runFaults(options: SceneOptions, faults: Record<string, Fault>): Promise<void> {
  const prng = new Prng(SEED);
  const take = <T>(all: T[]): T => all.splice(Math.floor(prng.next() * all.length), 1)[0] as T;
  const summary = await Scene.run(options, async (scene) => {
    for (const version of [1, 2, 1] as const) {
      if (version !== scene.version) {
        await scene.deployWeb(version);
        await scene.deployWorkers();
      }
      for (const left = Object.entries(faults); left.length > 0;) {
        const [name, fault] = take(left);
        console.log(`version ${version}: ${name}`);
        await fault(scene, (role) => take(scene.application.all(role)));
      }
    }
  });
  test.note([`seed ${SEED}: ${summary}`]);
}

test.slow(
  "with a cluster, all jobs complete through kills and pauses, a deployment and its rollback",
  () => runFaults({ nodes: 3, workers: 3, settings: DEFAULT_TIMEOUTS }, ALL_FAULTS),
  LONG,
);

// A paused process that runs the node would stop all others.
test.slow(
  "on one host, all jobs complete through kills, a deployment and its rollback",
  () => runFaults({ nodes: 0, workers: 3 }, KILLS),
  LONG,
);

test.run();
