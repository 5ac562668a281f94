/** The operations of a node that change its storage in several steps. */

import * as assert from "uvu/assert";
import { hasCode, saveBackup } from "../../../src/index.ts";
import { readFile, replaceFile } from "../../../src/storage/files.ts";
import { verifyBackup } from "../../../src/storage/index.ts";
import { isPayloadFile } from "../../../src/storage/payload-format.ts";
import { urlOf } from "../../support/nodes.ts";
import { type KillableOperation, lead } from "./enumerate.ts";
import type { Trial } from "./trial.ts";

const THREE = ["n1", "n2", "n3"];
const RECEIVING = [/rename .*snapshot.*\.part/, /rename .*payloads.*\.part/];

/** Starts a single node that has jobs in a payload file, and in its log. */
export async function startWithJobs(trial: Trial, id = "n1"): Promise<void> {
  trial.ids = [id];
  await trial.start(id);
  await trial.addJobs(3, trial.node(id));
  await trial.snapshot(trial.node(id));
  await trial.addJobs(2, trial.node(id));
}

async function startOthers(trial: Trial): Promise<void> {
  trial.ids = THREE;
  await Promise.all([trial.start("n2"), trial.start("n3")]);
}

/** Starts three nodes, of which n1 leads, and has jobs in a payload file. */
export async function startCluster(trial: Trial): Promise<void> {
  await startOthers(trial);
  await trial.start();
  await untilAllVote(trial);
  await lead(trial);
  await trial.addJobs(3);
  await trial.snapshot();
}

const untilAllVote = (trial: Trial): Promise<void> =>
  trial.until("the votes", async () => {
    const members = await trial.node().client.cluster.members();
    return members.length > 1 && members.every(({ role, incarnation }) => role === "voter" && incarnation !== null);
  });

async function catchUp(trial: Trial): Promise<void> {
  const { commitIndex } = trial.node("n2").status();
  await trial.start();
  await trial.until("the missed entries", () => trial.node().status().appliedIndex >= commitIndex);
}

async function saveOtherDeployment(trial: Trial): Promise<void> {
  await startWithJobs(trial, "old");
  await saveBackup(trial.node("old").client, trial.backup, { disk: trial.storage.disk });
  await trial.kill("old");
  trial.ids = ["n1"];
}

async function restore(trial: Trial): Promise<void> {
  await trial.start("n1", { restore: trial.backup });
  await trial.checkJobs();
}

async function force(trial: Trial): Promise<void> {
  // The error tells the operator to remove the option, if the killed process has forced the cluster already.
  await trial
    .start("n1", trial.storage.database ? {} : { forceNewCluster: "n1" })
    .catch((error: unknown) => (hasCode(error, "INVALID_ARGUMENT") ? trial.start() : Promise.reject(error)));
  await trial.checkJobs();
}

const startAndAdd = (trial: Trial): Promise<void> => trial.start().then(() => trial.addJobs(1));
const joinOther = (trial: Trial): Promise<void> => trial.start("n1", { joinUrls: [urlOf("n2")] });

export const OPERATIONS = {
  "the first start": { steps: [/rename .*identity/, /create .*wal-/], run: startAndAdd },
  "a new segment": { steps: [/create .*wal-/], prepare: startAndAdd, run: (trial) => trial.addJobs(3) },
  "a snapshot that copies payloads, and deletes old files": {
    steps: [/rename .*payloads\.new/, /remove .*payloads-/, /remove .*\.snap$/m, /remove .*wal-/],
    async prepare(trial) {
      await startWithJobs(trial);
      await trial.addJobs(9);
      await trial.snapshot();
      await trial.removeJobs(13);
    },
    async run(trial) {
      await trial.snapshot();
      await trial.addJobs(3);
      await trial.snapshot();
      await trial.addJobs(1);
    },
  },
  "a takeover after a kill, and a handover": {
    steps: [/truncate .*wal-/],
    prepare: (trial) => startWithJobs(trial).then(() => trial.kill()),
    async run(trial) {
      await startAndAdd(trial);
      await trial.node().close();
      await startAndAdd(trial);
    },
  },
  "a backup that replaces an older backup": {
    steps: [/rename .*backup\.new/],
    async prepare(trial) {
      await startWithJobs(trial);
      await saveBackup(trial.node().client, trial.backup, { disk: trial.storage.disk });
    },
    run: async (trial) => void (await saveBackup(trial.node().client, trial.backup, { disk: trial.environment.disk })),
    check: async (trial) => void (await verifyBackup(trial.storage.disk, trial.backup)),
  },
  "a restore": {
    steps: [/rename .*payloads.*\.part/, /rename .*new-cluster/],
    prepare: saveOtherDeployment,
    run: restore,
    restart: restore,
  },
  "forcing a new cluster": {
    steps: [/remove .*wal-/, /rename .*new-cluster/],
    async prepare(trial) {
      await startWithJobs(trial);
      await trial.kill();
      await trial.storage.database?.recover();
    },
    run: force,
    restart: force,
    check: async (trial) => assert.ok(trial.node().status().lastIndex > 1e15, "no new generation has started"),
  },
  "forcing a new cluster, without a second attempt,": {
    needsDisk: true,
    steps: [/create .*new-cluster/],
    prepare: (trial) => startWithJobs(trial).then(() => trial.kill()),
    run: force,
  },
  "the first start of three nodes": {
    needsDisk: true,
    steps: [/rename .*identity/],
    prepare: startOthers,
    run: (trial) => startAndAdd(trial).then(() => untilAllVote(trial)),
  },
  "a restore on three nodes": {
    needsDisk: true,
    steps: [/rename .*new-cluster/],
    prepare: (trial) => saveOtherDeployment(trial).then(() => startOthers(trial)),
    run: (trial) => restore(trial).then(() => untilAllVote(trial)),
    restart: (trial) => trial.start("n1", { restore: trial.backup }),
  },
  "joining a cluster": {
    needsDisk: true,
    steps: RECEIVING,
    prepare: (trial) => startWithJobs(trial, "n2").then(() => trial.addJobs(16, trial.node("n2"))),
    run: (trial) => joinOther(trial).then(() => untilAllVote(trial)),
    restart: joinOther,
  },
  "replacing the state by a received snapshot": {
    needsDisk: true,
    steps: [...RECEIVING, /remove .*\.snap$/m, /remove .*wal-/],
    async prepare(trial) {
      await startCluster(trial);
      await trial.addJobs(3);
      await trial.node().close();
      await trial.addJobs(30, trial.node("n2"));
      await trial.removeJobs(30, trial.node("n2"));
      await trial.snapshot(trial.node("n2"));
    },
    run: (trial) => catchUp(trial).then(() => trial.addJobs(2)),
  },
  "receiving only the payloads that the node lacks": {
    needsDisk: true,
    steps: [...RECEIVING, /rename .*relocated\.part/, /remove .*\.snap$/m],
    async prepare(trial) {
      await startCluster(trial);
      await trial.addJobs(1);
      await trial.snapshot(); // From here on, the files of the nodes differ.
      await trial.addJobs(10);
      await trial.snapshot();
      await trial.node().close();
      await trial.addJobs(2, trial.node("n2"));
      const { client } = trial.node("n2");
      for (let i = 0; i < 4; i++) await client.queue("other").push("x".repeat(12_000), { id: "same" });
      await client.queue("other").drain({ states: ["waiting"] });
    },
    run: (trial) => catchUp(trial).then(() => trial.addJobs(1)),
  },
  "replacing entries that were not committed": {
    needsDisk: true,
    steps: [/write .*wal-/],
    async prepare(trial) {
      await startCluster(trial);
      for (const id of ["n2", "n3"]) await trial.kill(id);
      const { lastIndex } = trial.node().status();
      trial
        .node()
        .client.put("lost", "x".repeat(5_000))
        .catch(() => {});
      await trial.until("the entry", () => trial.node().status().durableIndex > lastIndex);
      await trial.kill();
      await startOthers(trial);
      await trial.addJobs(1, trial.node("n2"));
    },
    run: (trial) => catchUp(trial).then(() => trial.addJobs(1)),
    check: (trial) => lead(trial).then(async () => assert.not(await trial.node().client.get("lost"))),
  },
  "the repair of a payload file": {
    needsDisk: true,
    steps: [/rename .*payloads\.new/, /remove .*payloads-/],
    async prepare(trial) {
      await startCluster(trial);
      await trial.node().close();
      await trial.storage.withFiles(async (disk, folder) => {
        const path = `${folder}/${(await disk.list(folder)).find(isPayloadFile)}`;
        await replaceFile(disk, path, (await readFile(disk, path)).fill(0, 500, 510));
      });
      await trial.start();
      await lead(trial);
    },
    async run(trial) {
      const list = (): Promise<string[]> => trial.storage.withFiles((disk, folder) => disk.list(folder));
      const damaged = (await list()).find(isPayloadFile);
      await trial.checkJobs();
      await trial.until("a new file", async () => (await list()).every((name) => name !== damaged));
    },
  },
} satisfies Record<string, KillableOperation>;
