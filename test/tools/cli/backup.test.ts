/** `conclave backup` with a node in this process. */

// @heavy @long

import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { testRestore } from "../../../src/backup.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { bootstrap, type ClusterNode, type FixedHostsOptions, join, saveBackup } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { verifyBackup } from "../../../src/storage/index.ts";
import { addBackup, checkContinues, listBackups } from "../../../src/tools/cli/backup-folder.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { testClusterWithHooks } from "../../../src/tools/testing/test-cluster.ts";
import { Running, scriptCommand } from "../../end-to-end/cluster.ts";
import { overrideMachine } from "../../simulator/checkers/observed-machine.ts";
import { flipBit, withBacklog } from "../../support/backlog.ts";
import { codeOf } from "../../support/network.ts";
import { STEADY_CHILD } from "../../support/steady-clock.ts";
import { suite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";

const test = suite("cli: backup");

interface Host {
  readonly folder: string;
  readonly node: ClusterNode;
  readonly url: string;
  /** Starts `conclave backup` for the cluster of the node. */
  start(...args: readonly string[]): Running;
  /** Runs `conclave backup` until it ends. */
  run(...args: readonly string[]): Promise<{ readonly code: number | null; readonly output: string }>;
}

interface HostOptions extends Pick<FixedHostsOptions, "machine"> {
  readonly isEmpty?: boolean;
  /** Variables for the command. */
  readonly env?: Readonly<Record<string, string>>;
}

async function withNode(
  body: (host: Host) => Promise<void>,
  { isEmpty = false, env = {}, ...options }: HostOptions = {},
): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backup-test-"));
  const [port] = await freePorts(1);
  const url = `ws://127.0.0.1:${port}`;
  const node = await join({ id: "a", cluster: "shop", peers: { a: url }, dataDir: folder, ...options });
  const [runtime, script] = scriptCommand("conclave.ts");
  const start = (...args: readonly string[]): Running =>
    new Running(runtime, [...script, "backup", "--url", url, ...args], { NO_COLOR: "1", ...STEADY_CHILD, ...env });
  const run: Host["run"] = async (...args) => {
    const running = start(...args);
    const { code } = await running.exited;
    return { code, output: running.output + running.errors };
  };
  try {
    if (!isEmpty) await node.client.put("greeting", "hello");
    await body({ folder, node, url, start, run });
  } finally {
    await node.close();
    rmSync(folder, { recursive: true });
  }
}

test("a backup can be restored, and only the newest ones of the cluster are kept", () =>
  withNode(async ({ folder, url, run }) => {
    const to = path.join(folder, "backups");
    assert.is((await run("--to", to)).code, 0);
    const [first = ""] = readdirSync(to);
    const metrics = await (await fetch(`${url.replace("ws:", "http:")}/metrics`)).text();
    assert.match(metrics, /^conclave_backup_last_success_timestamp_seconds [1-9]/m);
    assert.match(first, /^shop-\d{4}-.*Z\.backup$/);
    const others = ["notes.txt", "shop-2-2020-01-01T00-00-00.000Z.backup", "shop-old.backup"];
    for (const name of [...others, "shop-2199-01-01T00-00-00.000Z.backup"]) writeFileSync(path.join(to, name), "");
    for (const keep of ["2", "2"]) {
      const { code, output } = await run("--to", to, "--keep", keep);
      assert.is(code, 0);
      assert.match(output, /saved .* up to index \d+ in .*\.backup, and restored it as a test\n$/);
    }
    const backups = readdirSync(to).filter((name) => !others.includes(name));
    assert.is(backups.length, 2);
    assert.not(backups.includes(first), "the oldest one was removed");
    assert.is(readdirSync(to).length, others.length + 2, "other files remain");
    await using cluster = await testCluster({ restore: path.join(to, backups.at(-1) ?? "") });
    cluster.kill("n1");
    assert.is((await cluster.client.get("greeting"))?.value, "hello");
  }));

test.slow("a failed backup ends with exit code 1, and removes no older ones", () =>
  withNode(async ({ folder, run }) => {
    const to = path.join(folder, "backups");
    // A folder in place of the new file, which can't be replaced.
    mkdirSync(path.join(to, "untested.tmp"), { recursive: true });
    const old = path.join(to, "shop-2020-01-01T00-00-00.000Z.backup");
    writeFileSync(old, "");
    const { code, output } = await run("--to", to, "--keep", "1", "--log-format", "json");
    assert.is(code, 1);
    const { level, type, code: errorCode } = JSON.parse(output);
    assert.equal([level, type, errorCode], ["error", "failed", "DISK_FAILED"]);
    assert.ok(existsSync(old));
  }),
);

test.slow("a command receives the backup, and its failure is a failure of the backup", () =>
  withNode(async ({ folder, run }) => {
    const file = path.join(folder, "copy.backup");
    assert.is((await run("--exec", `cat > "${file}"`)).code, 0);
    assert.ok((await verifyBackup(realEnvironment.disk, file)).index > 0);
    const { code, output } = await run("--exec", "exit 3");
    assert.is(code, 1);
    assert.match(output, 'ERROR BACKUP_FAILED The command "exit 3" has ended with exit code 3.');
  }),
);

test.slow("without a temporary folder, a command receives the backup and its origin, unless the cluster is new", () =>
  withNode(
    async ({ folder, node, run }) => {
      const upload = ["--exec", `cat > "${folder}/$CONCLAVE_ORIGIN.backup"`];
      const { code, output } = await run(...upload);
      assert.is(code, 1);
      assert.match(output, "WRONG_CLUSTER Nothing is saved: the cluster is empty");
      assert.equal(readdirSync(folder), ["a"]);
      await node.client.put("large", "x".repeat(500_000));
      assert.is((await run(...upload)).code, 0);
      const [name = ""] = readdirSync(folder).filter((other) => other !== "a");
      assert.is(name, `${(await verifyBackup(realEnvironment.disk, path.join(folder, name))).clusterId}.backup`);
      assert.match((await run("--exec", "exit 3")).output, "has ended with exit code 3");
      for (let i = 0; i < 34; i++) await node.client.queue("videos").push(new Uint8Array(1_000_000));
      assert.match((await run(...upload)).output, /TOO_LARGE Nothing is saved: .* Set TMPDIR/);
    },
    { isEmpty: true, env: { TMPDIR: "/dev/null" } },
  ),
);

test.slow("a restart saves no backup before it is due, and another cluster saves and uploads none", () =>
  withNode(async ({ folder, start, run }) => {
    const to = path.join(folder, "backups");
    assert.is((await run("--to", to)).code, 0);
    const before = readdirSync(to);
    const restarted = start("--to", to, "--keep", "1", "--every", "6h");
    await restarted.text(/the next one is due at| saved /).finally(() => restarted.kill("SIGTERM"));
    await withNode(async (other) => {
      const { code, output } = await other.run("--to", to, "--keep", "1", "--exec", `cat > "${to}/uploaded"`);
      assert.is(code, 1);
      assert.match(output, `WRONG_CLUSTER Nothing is saved or removed: ${path.join(to, before[0] ?? "")} is from`);
    });
    assert.equal(readdirSync(to), before);
  }),
);

test("a folder rejects older data, and keeps the last backup before a restore, whatever the clock has shown", async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backup-test-"));
  const tested = path.join(folder, "tested");
  const add = async ({ client }: Pick<ClusterNode, "client">, keep: number) => {
    await client.cluster.recordBackup();
    const backup = await saveBackup(client, tested);
    const earlier = await listBackups(folder, backup.cluster);
    checkContinues(backup, earlier);
    return { ...backup, file: await addBackup(tested, backup, earlier, keep) };
  };
  const files = async (): Promise<string[]> => (await listBackups(folder)).map(({ file }) => file);
  try {
    await using cluster = await testCluster({ nodes: 1 });
    const first = await add(cluster, 2);
    renameSync(first.file, first.file.replace(/-\d{4}(-\d\d-\d\dT)/, "-2199$1"));
    const [second, third] = [await add(cluster, 2), await add(cluster, 2)];
    assert.equal(await files(), [second.file, third.file]);
    const stored = await listBackups(folder);
    assert.throws(() => checkContinues(second, stored), /has later data than the cluster/);

    await using restored = await testCluster({ nodes: 1, restore: second.file });
    await add(restored, 1);
    const last = await add(restored, 1);
    assert.equal(await files(), [third.file, last.file]);
    assert.is(await codeOf(add(cluster, 1)), "WRONG_CLUSTER");
  } finally {
    rmSync(folder, { recursive: true });
  }
});

test.slow("with --every, backups continue until the process is stopped", () =>
  withNode(async ({ folder, start }) => {
    const to = path.join(folder, "backups");
    const running = start("--to", to, "--every", "1s", "--keep", "1");
    try {
      await running.text(/(?:.* saved .*\n){3}/);
    } finally {
      await running.kill("SIGTERM");
    }
    assert.is(readdirSync(to).filter((name) => name.startsWith("shop-")).length, 1);
  }),
);

test.slow("a backup with a state machine that the command does not have is saved with a warning", async () => {
  await withNode(
    async ({ folder, node, run }) => {
      await node.client.command(Uint8Array.of(1));
      const { code, output } = await run("--to", path.join(folder, "backups"));
      assert.is(code, 0);
      assert.match(output, /WARN saved .*, but can't test a restore: it contains a state machine/);
    },
    { machine: () => new Tape() },
  );
});

test("saveBackup reports the progress of the download, and then of the check", () =>
  withBacklog(async ({ folder, node }) => {
    const steps = new Map<string, readonly number[]>();
    const { bytes } = await saveBackup(node.client, path.join(folder, "a.backup"), {
      onProgress: (progress) => steps.set(progress.step, [progress.bytes, progress.totalBytes]),
    });
    assert.equal(
      [...steps],
      ["downloaded", "checked"].map((step) => [step, [bytes, bytes]]),
    );
  }));

test.slow("a backup that lacks a damaged payload is saved with a warning", () =>
  withBacklog(async ({ folder, url, payloadFile }) => {
    flipBit(payloadFile, 20);
    const [runtime, script] = scriptCommand("conclave.ts");
    for (const args of [
      ["backup", "--url", url, "--to", path.join(folder, "backups")],
      ["client", "--url", url, "backup", path.join(folder, "a.backup")],
    ]) {
      const running = new Running(runtime, [...script, ...args], { NO_COLOR: "1", ...STEADY_CHILD });
      assert.is((await running.exited).code, 0);
      assert.match(running.output + running.errors, "It lacks 1 damaged payload of jobs.");
    }
  }),
);

test("bootstrap passes the progress of a long restore to onEvent", () =>
  withBacklog(async ({ folder, url }) => {
    let nowMs = 0;
    const clock = { ...realEnvironment.clock, nowMs: () => (nowMs += 5_000) };
    const steps = new Set<string>();
    await bootstrap({
      id: "b",
      peers: { b: url },
      dataDir: folder,
      restore: path.join(folder, "first.backup"),
      environment: { ...realEnvironment, clock },
      onEvent: (event) =>
        event.type === "restore-progress" && steps.add(`${event.level} ${event.message.split(" ")[0]}`),
    });
    assert.equal([...steps], ["info checked", "info copied"]);
  }));

test("a backup with intact checksums whose content can't be loaded is reported", async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backup-test-"));
  const file = path.join(folder, "bytes.backup");
  const machine = overrideMachine(new KeyValueMachine(), { snapshot: () => [Uint8Array.of(1, 2, 3)] });
  const cluster = await testClusterWithHooks({ nodes: 1 }, () => ({ machine }));
  const backup = await saveBackup(cluster.client, file);
  assert.is(await codeOf(testRestore(realEnvironment.disk, file, backup)), "DATA_CORRUPT");
  await cluster.close();
  rmSync(folder, { recursive: true });
});

for (const [args, message] of [
  [[], "Use --to, --exec, or both."],
  [["--exec", "cat", "--keep", "2"], "--keep needs --to."],
  [
    ["--to", "a", "--every", "6"],
    "Option '--every <time>' argument '6' is invalid. Use a time such as 30m, 6h or 1d. See --help.",
  ],
] as const) {
  test.slow(`a mistake is reported: ${args.join(" ")}`, async () => {
    const [runtime, script] = scriptCommand("conclave.ts");
    const running = new Running(runtime, [...script, "backup", ...args]);
    assert.is((await running.exited).code, 1);
    assert.is(running.errors, `INVALID_ARGUMENT ${message}\n`);
  });
}

test.run();
