/**
 * A node replays its log with whatever code is installed. So the present code must read the files of every cluster
 * version, and must get the same results and states from them as the code that has written them.
 */

// @heavy @every-runtime

import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import * as assert from "uvu/assert";
import { messageOf } from "../../src/base/errors.ts";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/hello.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { APPLICATION, checkData, startNode } from "./application.ts";
import { ALL_COMMANDS } from "./commands.ts";
import {
  BACKUP,
  commandsFileOf,
  DATA_DIR,
  listLogs,
  listReleases,
  listVersions,
  loadFiles,
  upgradesFileOf,
} from "./files.ts";
import { describeUpgrades, findDifference } from "./replay.ts";

const test = suite("stored history");

const { highest } = CLUSTER_VERSIONS;
const GUIDE = 'See "Record the stored history" in test/README.md.';
/** Virtual time always begins at the same moment, but a node has to start later than its files were written. */
const DOWNTIME_MS = 10_000;

const isReleased = (version: number): boolean => listReleases(version).length > 0;

function adviceFor(version: number): string {
  if (version === highest && !isReleased(version)) {
    return `Cluster version ${version} was never released. If you intend this change, run \`npm run history\`.`;
  }
  const next = isReleased(highest) ? highest + 1 : highest;
  return (
    `Users have files of cluster version ${version}, and this change would alter their data. Keep the old rule in ` +
    `\`earlier\` of the machine, set \`highest\` in src/transport/link/hello.ts to ${next}, and record that version ` +
    "with `npm run history`."
  );
}

/** Runs a check of the files of a version, and adds to its error what the contributor has to do. */
const withAdvice = (version: number, check: () => Promise<void>): Promise<void> =>
  check().catch((error: Error) => {
    error.message = `${messageOf(error)} ${adviceFor(version)} ${GUIDE}`;
    throw error;
  });

test("each cluster version has a history", () => {
  for (let version = 1; version <= highest; version++) {
    const message = `Cluster version ${version} has no history. Run \`npm run history\`. ${GUIDE}`;
    assert.ok(listVersions().includes(version), message);
  }
});

for (const version of listVersions()) {
  if (version === highest) {
    test(`version ${version}: the logs use every command, and every kind of entry`, () =>
      withAdvice(version, async () => {
        const used = readFileSync(commandsFileOf(version), "utf8").split("\n");
        const unused = ALL_COMMANDS.filter((name) => !used.includes(name)).join(", ");
        assert.not(unused, `No stored log uses ${unused} with effect. Extend a script in test/history/scripts.`);
      }));
  }

  if (version > 1) {
    test(`version ${version}: its activation converts the state of each earlier log as recorded`, () =>
      withAdvice(version, async () => {
        assert.fixture(await describeUpgrades(version), readFileSync(upgradesFileOf(version), "utf8"));
      }));
  }

  for (const name of listLogs(version)) {
    test(`version ${version}: each entry of the log "${name}" has its recorded result and state`, () =>
      withAdvice(version, async () => {
        const difference = await findDifference(await loadFiles(version, name));
        if (difference !== null) assert.unreachable(difference);
      }));
  }

  for (const [action, options, names] of [
    ["starts on the data directory of a killed node", { dataDir: dirname(DATA_DIR) }, ["early", "late"]],
    ["restores the backup", { dataDir: "/restored", restore: BACKUP }, ["early"]],
  ] as const) {
    test.virtual(`version ${version}: a node ${action}, and its client reads all data`, ({ disk }) =>
      withAdvice(version, async () => {
        await loadFiles(version, APPLICATION, disk);
        collectWarningsStartingWith("");
        await sleep(DOWNTIME_MS);
        const node = await startNode(options);
        try {
          for (const name of names) await checkData(node.client, name);
        } finally {
          await node.close();
        }
      }),
    );
  }

  if (version < highest) {
    test.virtual(
      `version ${version}: after the activation of the newest version, a client reads all data`,
      ({ disk }) =>
        withAdvice(highest, async () => {
          await loadFiles(version, APPLICATION, disk);
          collectWarningsStartingWith("");
          await sleep(DOWNTIME_MS);
          const options = { dataDir: dirname(DATA_DIR) };
          const first = await startNode(options);
          await sleep(2 * DEFAULT_LIMITS.activationDelayMs);
          await first.close();
          await using node = await startNode(options);
          assert.is(node.status().clusterVersion, highest);
          for (const name of ["early", "late"]) await checkData(node.client, name);
        }),
      { timeoutMs: 3 * DEFAULT_LIMITS.activationDelayMs },
    );
  }
}

test.run();
