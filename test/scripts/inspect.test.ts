/** The output and exit codes of `scripts/inspect.ts`. */

// @heavy @node-only

import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { saveBackup } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { clusterSaltOf } from "../../src/storage/identity.ts";
import { encodeBackupHeader, IdentityFile, SnapshotStore, Wal } from "../../src/storage/index.ts";
import { scriptCommand } from "../end-to-end/cluster.ts";
import { batchOf, PlainLog, walOptions } from "../storage/plain-log.ts";
import { flipBit, withBacklog } from "../support/backlog.ts";
import { suite } from "../support/suite.ts";

const test = suite("scripts: inspect");

const folders: string[] = [];
test.after(() => {
  for (const folder of folders) rmSync(folder, { recursive: true });
});

/** Returns a folder with the data directories of nodes, each with three log entries. */
async function dataOf(...nodes: readonly string[]): Promise<string> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-inspect-"));
  folders.push(folder);
  const { disk } = realEnvironment;
  for (const node of nodes) {
    const own = path.join(folder, node);
    mkdirSync(own);
    const { salt } = await IdentityFile.open(realEnvironment, own, "demo", node, []);
    const wal = await Wal.open(disk, own, { ...walOptions(), salt }, new PlainLog());
    for (const index of [1, 2, 3]) await wal.append(batchOf(index));
    await wal.close();
  }
  return folder;
}

const [command, script] = scriptCommand("inspect.ts");

function run(...args: readonly string[]): { code: number | null; output: string; errors: string } {
  const env = { ...process.env, NO_COLOR: "1" };
  const { status, stdout, stderr } = spawnSync(command, [...script, ...args], { encoding: "utf8", env });
  return { code: status, output: stdout, errors: stderr };
}

test("inspect prints the content of a data directory, and changes nothing in it", async () => {
  const folder = path.join(await dataOf("n1"), "n1");
  const contents = () => readdirSync(folder).map((name) => [name, readFileSync(path.join(folder, name), "latin1")]);
  const before = contents();
  const { code, output, errors } = run(folder);
  assert.is(code, 0, errors);
  assert.match(output, /^n1 of cluster "demo", in /);
  assert.match(output, /^log file +entries +terms +bytes$/m);
  assert.match(output, /^wal-0000000001\.log +1–3 +1 +\d+$/m);
  assert.match(output, /^term 1, voted for node-1, committed up to index 2$/m);
  assert.match(output, /^No damage found\.$/m);
  assert.equal(contents(), before);
});

test.slow("inspect prints the content of a backup, or the offset of its damage", async () => {
  const folder = await dataOf();
  const file = path.join(folder, "a.backup");
  const store = await SnapshotStore.open(realEnvironment.disk, folder, { salt: clusterSaltOf({ cluster: "demo" }) });
  await store.write({ index: 7, term: 2, configuration: new Uint8Array(0) }, [new Uint8Array(100), new Uint8Array(5)]);
  const snapshot = readFileSync(path.join(folder, "snapshot-0000000000000007.snap"));
  writeFileSync(file, Buffer.concat([encodeBackupHeader({ cluster: "demo", clusterId: "c1", savedAt: 0 }), snapshot]));
  const { code, output, errors } = run(file);
  assert.is(code, 0, errors);
  assert.match(
    output,
    /^Backup of cluster "demo" up to index 7 of term 2, .*\nSaved at 1970-.*\n\nNo damage found\.$/m,
  );
  assert.is(JSON.parse(run("--json", file).output).cluster, "demo");

  writeFileSync(
    file,
    Buffer.concat([encodeBackupHeader({ cluster: "demo", clusterId: "c1", savedAt: 0 }), snapshot.subarray(0, -1)]),
  );
  const damaged = run(file);
  assert.is(damaged.code, 1);
  assert.match(damaged.errors, /^DATA_CORRUPT .*a\.backup is damaged at offset \d+/);
});

test.slow("inspect prints snapshots, and a gap between them and the log as damage", async () => {
  const folder = path.join(await dataOf("n1"), "n1");
  const { disk } = realEnvironment;
  const { salt, clusterSalt } = await IdentityFile.open(realEnvironment, folder, "demo", "n1", []);
  const store = await SnapshotStore.open(disk, folder, { salt: clusterSalt });
  const piece = new Uint8Array(2000);
  await store.write({ index: 2, term: 1, configuration: new Uint8Array(0) }, [piece, piece]);
  const wal = await Wal.open(disk, folder, { ...walOptions(1), salt }, new PlainLog());
  await wal.append(batchOf(4));
  await wal.compact(3);
  await wal.close();
  const { code, output } = run(folder);
  assert.is(code, 1, "3 is missing");
  assert.match(output, /^snapshot +index +term +bytes +damage$/m);
  assert.match(output, /^snapshot-0000000000000002\.snap +2 +1 +4,\d+ +none$/m);
  assert.match(output, /^The log starts after index 3\./m);
  assert.match(
    output,
    /^DAMAGED: wal-0000000002\.log at byte 0: the log starts after entry 3, but the newest snapshot/m,
  );

  await store.write({ index: 3, term: 1, configuration: new Uint8Array(0) }, [piece]);
  assert.is(run(folder).code, 0);
  const [, newest] = JSON.parse(run("--json", folder).output).snapshots;
  assert.equal([newest.index, newest.term, newest.pieces, newest.damage], [3, 1, 1, null]);

  const file = path.join(folder, "snapshot-0000000000000002.snap");
  const bytes = readFileSync(file);
  bytes[500] = (bytes[500] ?? 0) ^ 1;
  writeFileSync(file, bytes);
  const damaged = run(folder);
  assert.is(damaged.code, 1);
  assert.match(damaged.output, /^snapshot-0000000000000002\.snap .* DAMAGED at byte 41: the checksum does not match$/m);
});

test.slow("inspect prints a JSON object for each node in a folder", async () => {
  const { code, output } = run("--json", await dataOf("n1", "n2"));
  assert.is(code, 0);
  const nodes = output
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  assert.equal(
    nodes.map(({ identity, terms, damage }) => [identity.node, terms, damage]),
    ["n1", "n2"].map((node) => [node, [{ term: 1, first: 1, last: 3 }], null]),
  );
});

test("inspect prints damage with its offset, and exits with 1", async () => {
  const folder = path.join(await dataOf("n1"), "n1");
  const file = path.join(folder, "wal-0000000001.log");
  const bytes = readFileSync(file);
  bytes[220] = (bytes[220] ?? 0) ^ 1;
  writeFileSync(file, bytes);
  const { code, output } = run(folder);
  assert.is(code, 1);
  assert.match(output, /^wal-0000000001\.log +1–2 +1 /m);
  assert.match(output, /^DAMAGED: wal-0000000001\.log at byte \d+: the checksum does not match/m);
});

test.slow("inspect prints the other nodes if the identity of one is damaged", async () => {
  const folder = await dataOf("n1", "n2");
  symlinkSync(path.join(folder, "gone"), path.join(folder, "a-link-to-nothing"));
  writeFileSync(path.join(folder, "n1", "identity.json"), "{");
  const { code, output } = run(folder);
  assert.is(code, 1);
  assert.match(output, /^DATA_CORRUPT .*n1\/identity\.json is damaged/);
  assert.match(output, /^n2 of cluster "demo"/m);
  const [first, second] = run("--json", folder).output.trim().split("\n");
  assert.is(JSON.parse(first ?? "").error.code, "DATA_CORRUPT");
  assert.is(JSON.parse(second ?? "").identity.node, "n2");
});

test.slow("inspect says that a node starts with a damaged payload file, but not with a missing one", () =>
  withBacklog(async ({ node, dataDir, payloadFile }) => {
    await node.close();
    assert.match(run(dataDir).output, /^payloads-\S+ +10,\d+ +10,\d+ +none$[\s\S]*^No damage found\.$/m);
    flipBit(payloadFile, 20);
    const damaged = run(dataDir);
    assert.is(damaged.code, 1);
    assert.match(damaged.output, /^payloads-.* DAMAGED at byte 0: [\s\S]*^DAMAGED PAYLOADS\. The node can start\./m);
    rmSync(payloadFile);
    const missing = run(dataDir);
    assert.is(missing.code, 1);
    assert.match(missing.output, /^payloads-.* MISSING$[\s\S]*^The node does not start without it\./m);
  }),
);

test.slow("inspect says that a backup and a snapshot lack a payload that was damaged before", () =>
  withBacklog(async ({ folder, node, dataDir, payloadFile }) => {
    assert.match(run(path.join(folder, "first.backup")).output, /of which [\d.]+ KiB are payloads of jobs/);
    flipBit(payloadFile, 20);
    const file = path.join(folder, "second.backup");
    await saveBackup(node.client, file);
    await node.close();
    for (const { code, output } of [run(file), run(dataDir)]) {
      assert.is(code, 1);
      assert.match(output, "It lacks 1 damaged payload of jobs.");
    }
  }),
);

test.slow("inspect prints one line for an invalid argument, and exits with 1", async () => {
  for (const [args, message] of [
    [[], /^INVALID_ARGUMENT Missing required argument 'path'/],
    [["a", "b"], /^INVALID_ARGUMENT Too many arguments/],
    [["--jsn", "a"], /^INVALID_ARGUMENT Unknown option '--jsn'/],
    [[path.join(os.tmpdir(), "not", "there")], /^INVALID_ARGUMENT .*ENOENT/],
    [[await dataOf()], /^INVALID_ARGUMENT .* does not contain the data of a node\.$/],
  ] as const) {
    const { code, output, errors } = run(...args);
    assert.equal([code, output], [1, ""]);
    assert.match(errors.trimEnd(), message);
    assert.is(errors.trimEnd().split("\n").length, 1, errors);
  }
});

test.run();
