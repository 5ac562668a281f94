/** A node does not start if files with acknowledged writes were lost while it was down. */

// @heavy

import * as assert from "uvu/assert";
import { type ConclaveError, hasCode, saveBackup } from "../../src/index.ts";
import { readFile, replaceFile } from "../../src/storage/files.ts";
import { inspect } from "../../src/storage/index.ts";
import { urlOf } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { lead } from "./kills/enumerate.ts";
import { startCluster, startWithJobs } from "./kills/operations.ts";
import { inMemory, inMemoryTables } from "./kills/storages.ts";
import { Trial } from "./kills/trial.ts";

const test = virtualSuite("storage: lost files");

type Selection = (names: string[]) => string[];
const matching =
  (pattern: RegExp): Selection =>
  (names) =>
    names.filter((name) => pattern.test(name));
const newestSegment: Selection = (names) => matching(/^wal-/)(names).slice(-1);

/** Removes or empties files. Returns a function that puts them back. */
async function lose({ storage }: Trial, select: Selection, isEmptied = false): Promise<() => Promise<void>> {
  const contents = new Map<string, Uint8Array>();
  await storage.withFiles(async (disk, folder) => {
    for (const path of select(await disk.list(folder)).map((name) => `${folder}/${name}`)) {
      contents.set(path, await readFile(disk, path));
      await (isEmptied ? replaceFile(disk, path, new Uint8Array(0)) : disk.remove(path));
    }
  });
  return () =>
    storage.withFiles(async (disk) => {
      for (const [path, content] of contents) await replaceFile(disk, path, content);
    });
}

async function errorOf(start: Promise<void>): Promise<ConclaveError> {
  const error = await start.catch((thrown: unknown) => thrown);
  assert.ok(hasCode(error, "DATA_CORRUPT"), `the start has ended with ${error}`);
  return error;
}

for (const [where, createStorage] of Object.entries({ "on a disk": inMemory, "in PostgreSQL": inMemoryTables })) {
  test(`a single node ${where} starts only after its newest segment, its log or its snapshot is put back`, async () => {
    await using trial = new Trial(createStorage());
    await startWithJobs(trial);
    await trial.addJobs(20);
    await trial.kill();
    for (const cause of [
      () => lose(trial, newestSegment),
      () => lose(trial, newestSegment, true),
      ...[/^wal-/, /^wal-|^identity/, /^snapshot-/].map((pattern) => () => lose(trial, matching(pattern))),
    ]) {
      const putBack = await cause();
      const { details, message } = await errorOf(trial.start());
      assert.match(message, "pass a backup");
      const reported = await trial.storage.withFiles(inspect).then(({ damage }) => `${damage?.file}`, String);
      assert.match(reported, String(details["file"]).replace(/.*\//, ""));
      await putBack();
    }
    await trial.start();
    await trial.checkJobs();
  });
}

test("a single node without its newest segment can't force a new cluster, and recovers from a backup", async () => {
  await using trial = new Trial(inMemory());
  await startWithJobs(trial);
  await saveBackup(trial.node().client, trial.backup, { disk: trial.storage.disk });
  await trial.node().close();
  await lose(trial, newestSegment);
  await errorOf(trial.start("n1", { forceNewCluster: "n1" }));
  await lose(trial, matching(/./));
  await trial.start("n1", { restore: trial.backup });
  await trial.checkJobs();
});

test("a member without its newest segment does not start, and recovers by joining with an empty folder", async () => {
  await using trial = new Trial(inMemory());
  await startCluster(trial);
  await trial.kill();
  await lose(trial, newestSegment);
  assert.match((await errorOf(trial.start())).message, "joinUrls");
  await lose(trial, matching(/./));
  await trial.start("n1", { joinUrls: [urlOf("n2")] });
  await lead(trial);
  await trial.checkJobs();
});

test.run();
