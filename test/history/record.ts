/** `npm run history` records the stored history of the highest cluster version, unless that version is released. */

import { rmSync, writeFileSync } from "node:fs";
import { encodeText } from "../../src/base/codec/bytes.ts";
import { warningOutput } from "../../src/base/warning.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/hello.ts";
import { APPLICATION, recordApplication } from "./application.ts";
import { ALL_COMMANDS, describeLog } from "./commands.ts";
import { commandsFileOf, DIGESTS, folderOf, listReleases, saveFile, upgradesFileOf } from "./files.ts";
import { describeUpgrades } from "./replay.ts";
import { ACTOR_SCRIPTS } from "./scripts/actors.ts";
import { CLUSTER_SCRIPTS } from "./scripts/cluster.ts";
import { KEY_SCRIPTS } from "./scripts/keys.ts";
import { MALFORMED_SCRIPTS } from "./scripts/malformed.ts";
import { QUEUE_SCRIPTS } from "./scripts/queues.ts";
import { ScriptedLog } from "./scripts/scripted-log.ts";

const version = CLUSTER_VERSIONS.highest;
const [release] = listReleases(version);
if (release !== undefined) {
  console.error(
    `Nothing was recorded, because users have logs of cluster version ${version} since commit ${release}. ` +
      "Raise `highest` in src/transport/link/hello.ts, and record the new version.",
  );
  process.exit(1);
}

warningOutput.emit = () => {}; // The application fails jobs on purpose.
const disks = new Map([[APPLICATION, await recordApplication()]]);
for (const [name, script] of Object.entries({
  ...CLUSTER_SCRIPTS,
  ...KEY_SCRIPTS,
  ...QUEUE_SCRIPTS,
  ...ACTOR_SCRIPTS,
  ...MALFORMED_SCRIPTS,
})) {
  disks.set(name, await ScriptedLog.record(name, script));
}

const used = new Set<string>();
rmSync(folderOf(version), { recursive: true, force: true });
for (const [name, disk] of disks) {
  for (const path of disk.paths()) saveFile(version, name, path, disk.bytesOf(path));
  const digests = await describeLog(disk, used);
  saveFile(version, name, DIGESTS, encodeText(digests.map((line) => JSON.stringify(line)).join("\n")));
  console.log(`${name}: ${digests.length} entries`);
}
writeFileSync(commandsFileOf(version), `${[...used].sort().join("\n")}\n`);
writeFileSync(upgradesFileOf(version), await describeUpgrades(version));
for (const name of ALL_COMMANDS) if (!used.has(name)) console.log(`No script uses ${name} with effect.`);
