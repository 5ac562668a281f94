/** A node without any option on a small file system. `SMALL_DISKS="64:3000"` selects the MB and the bytes of a job. */

// @slow @full-tier @node-only @long

import { spawnSync } from "node:child_process";
import { mkdirSync, statfsSync } from "node:fs";
import * as os from "node:os";
import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/index.ts";
import { suite } from "../../support/suite.ts";
import { Cluster, type Command, scriptCommand } from "../cluster.ts";
import { Backlog, LONG } from "./backlog.ts";
import { Crashes } from "./deployments.ts";

const test = suite("end-to-end: small disk");

const CASES = process.env["SMALL_DISKS"] ?? "32:100 64:100 64:3000 64:500000 300:100 300:3000 300:500000";

/** Returns a command that runs in a namespace of its own, in which `folder` is a new file system. */
const onSmallDisk = (folder: string, megabytes: number, [program, args]: Command): Command => [
  "unshare",
  ["-rm", "sh", "-c", `mount -t tmpfs -o size=${megabytes * 1e6} tmpfs "$0" && exec "$@"`, folder, program, ...args],
];

const canMount = spawnSync(...onSmallDisk(os.tmpdir(), 1, ["true", []])).status === 0;

/** Adds jobs until the disk quota rejects them. Returns their number. */
async function fillQuota(backlog: Backlog, bytes: number): Promise<number> {
  const batch = Math.min(500, Math.ceil(1e6 / bytes));
  for (let added = 0; ; added += batch) {
    const error = await backlog.push(added, added + batch, {}).then(
      () => null,
      (error: unknown) => error,
    );
    if (error === null) continue;
    assert.ok(error instanceof ConclaveError && error.code === "QUOTA_EXCEEDED", String(error));
    assert.is(Reflect.get(Object(error.details), "quota"), "disk");
    return (await backlog.queue.getJobCounts()).waiting;
  }
}

for (const [megabytes = 0, bytes = 0] of CASES.split(" ").map((one) => one.split(":").map(Number))) {
  const name = `on ${megabytes} MB, jobs of ${bytes} bytes are rejected before the disk is full, and then drained`;
  test.skipIf(canMount ? null : "unshare can't mount a file system").slow(name, async () => {
    const cluster = await Cluster.prepare(1);
    const crashes = new Crashes();
    let leastFreeBytes = Number.POSITIVE_INFINITY;
    let sampling: NodeJS.Timeout | undefined;
    try {
      mkdirSync(cluster.dataDir);
      const command = onSmallDisk(cluster.dataDir, megabytes, scriptCommand("start-node.ts"));
      const node = crashes.watch(await cluster.startNode("n1", [], command));
      sampling = setInterval(() => {
        if (node.child.exitCode !== null) return;
        const { bavail, bsize } = statfsSync(`/proc/${node.pid}/root${cluster.dataDir}`);
        leastFreeBytes = Math.min(leastFreeBytes, bavail * bsize);
      }, 20);
      await crashes.guard(async () => {
        const backlog = new Backlog(await cluster.client(LONG), bytes);
        const jobs = await fillQuota(backlog, bytes);
        await backlog.drain(jobs);
        await backlog.push(0, 1);
        test.note([
          `${megabytes} MB: ${jobs} jobs of ${bytes} bytes, ${Math.floor(leastFreeBytes / 1e6)} MB stayed free`,
        ]);
        assert.equal(
          node.lines.filter((line) => JSON.stringify(line).includes("DISK_FULL")),
          [],
        );
      });
    } finally {
      clearInterval(sampling);
      await cluster.stop();
    }
  });
}

test.run();
