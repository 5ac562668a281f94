/** `join` on one host, in containers of podman that share a volume. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { writeFiles } from "../project.ts";
import { until } from "./sandbox.ts";
import { installPodman, testDeployment } from "./user.ts";

/**
 * Takes one lock again and again, and writes its fencing token to the volume while it holds the lock. The lease lasts
 * an hour, so the lock of a killed container is freed only if the node sees that end.
 */
const APP = `
  import { appendFileSync } from "node:fs";
  import { hostname } from "node:os";
  import { setTimeout as sleep } from "node:timers/promises";
  import { join } from "conclave";

  const volume = process.argv[2];
  const node = await join({ oneHost: true, dataDir: volume, ttlMs: 3_600_000 });
  let isStopping = false;
  process.once("SIGTERM", () => (isStopping = true));
  while (!isStopping) {
    await using lock = await node.client.lock("report");
    for (let i = 0; i < 10; i++, await sleep(10)) {
      appendFileSync(volume + "/ticks", [lock.fencingToken, hostname(), node.isLeader] + "\\n");
    }
  }
  await node.close();`;

testDeployment(
  "two containers on one volume go through kills and overlapping releases, and no lock has two holders",
  ["podman", "runc", "iptables"],
  async (sandbox, project) => {
    writeFiles(project, { "app.mjs": APP });
    await installPodman(sandbox, project);
    const image = (await sandbox.run("podman images --quiet")).trim();
    const volume = (
      await sandbox.run("podman volume inspect --format {{.Mountpoint}} $(podman volume create data)")
    ).trim();
    const readTicks = async () =>
      (await sandbox.run(`cat ${volume}/ticks`))
        .trim()
        .split("\n")
        .map((line) => {
          const [token, name, runsNode] = line.split(",");
          return { token: Number(token), name, runsNode: runsNode === "true" };
        });
    /** Waits until each container has held the lock again. @returns the name of the container that runs the node */
    const untilAllWork = async (...names: readonly string[]): Promise<string> => {
      const before = (await until(readTicks)).length;
      return until(async () => {
        const ticks = (await readTicks()).slice(before);
        const last = names.map((name) => ticks.findLast((tick) => tick.name === name));
        assert.not(last.includes(undefined), `not all of ${names} have held the lock`);
        const holders = names.filter((_, i) => last[i]?.runsNode);
        assert.is(holders.length, 1);
        return holders[0] ?? "";
      });
    };
    const start = (name: string): Promise<string> =>
      sandbox.run(`podman run --detach --name ${name} --hostname ${name} --volume ${project}:/app:ro --workdir /app \
        --volume data:/${name} ${image} node app.mjs /${name}`);
    const otherOf = (name: string): string => (name === "web" ? "worker" : "web");

    await start("web");
    await start("worker");
    for (const killsNode of [true, false, true, true, false, true]) {
      const holder = await untilAllWork("web", "worker");
      const victim = killsNode ? holder : otherOf(holder);
      await sandbox.run(`podman kill ${victim}; podman wait ${victim}`);
      await untilAllWork(otherOf(victim));
      await sandbox.run(`podman start ${victim}`);
    }

    const conclave = `podman exec ${otherOf(await untilAllWork("web", "worker"))} sh -c`;
    const backup = "node_modules/.bin/conclave backup --data-dir /$(hostname) --to /tmp/backups && ls /tmp/backups";
    assert.match(await sandbox.run(`${conclave} '${backup}'`), /\.backup$/m);

    let old = ["web", "worker"];
    for (const release of ["second", "third", "fourth"]) {
      await start(release);
      await untilAllWork(...old, release);
      assert.match(
        await sandbox.run(`podman stop --time 60 ${old.join(" ")} >&2; podman wait ${old.join(" ")}`),
        /^(0\n)+$/,
      );
      await untilAllWork(release);
      old = [release];
    }

    const ticks = await readTicks();
    for (const [i, tick] of ticks.slice(1).entries()) {
      const { token = 0, name } = ticks[i] ?? {};
      assert.ok(tick.token > token || (tick.token === token && tick.name === name), `two holders at line ${i + 2}`);
    }
  },
);
