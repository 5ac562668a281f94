/** Containers that share a volume, imitated with namespaces. `deployments/init/shared-volume.test.ts` has real ones. */

// @slow @node-only: it chooses the runtime of each container itself.

import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type Command, PROJECT, Running } from "../end-to-end/cluster.ts";
import { fromSources } from "../package/from-sources.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: containers");

// In the project, so that Deno finds its packages.
fs.mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
const root = fs.mkdtempSync(path.join(PROJECT, ".conclave", "containers-"));
test.after(() => fs.rmSync(root, { recursive: true, force: true }));

const NAMESPACES = ["--map-root-user", "--pid", "--uts", "--mount-proc", "--fork", "--kill-child"];
const canIsolate = spawnSync("unshare", [...NAMESPACES, "--net", "ip", "link", "set", "lo", "up"]).status === 0;
const NO_CONTAINERS = "unshare is not permitted";

/** For each line of its input, tries to take the lock of that name for an hour. Only the end of the process frees it. */
const APP = path.join(root, "app.mjs");
fs.writeFileSync(
  APP,
  fromSources(`
    import { createInterface } from "node:readline";
    import { join } from "conclave";

    const node = await join({ oneHost: true, dataDir: process.argv[2], ttlMs: 3_600_000, maxCloseMs: 0, thread: true });
    for await (const name of createInterface({ input: process.stdin })) {
      const lock = await node.client.tryLock(name, { timeoutMs: 60_000 });
      console.log(JSON.stringify({ hasLock: lock !== null, runsNode: node.isLeader }));
    }
    await node.close();`),
);

const binary = (name: string): string => path.join(PROJECT, "node_modules", ".bin", name);
const NODE: Command = [process.execPath, []];
const DENO: Command = [binary("deno"), ["run", "--allow-all"]];
const BUN: Command = [binary("bun"), []];

/** Runs a program as process 1, with a host name of its own. Its last argument is its own mount point of the volume. */
function startContainer(volume: string, command: readonly string[], hasOwnNetwork = true): Running {
  const mountPoint = fs.mkdtempSync(path.join(root, "longer-than-the-address-of-a-socket-".repeat(3)));
  const script = `
    ${hasOwnNetwork ? "ip link set lo up" : ""}
    hostname ${mountPoint.slice(-6)}
    mount --bind "$0" "$MOUNT_POINT"
    exec "$@" "$MOUNT_POINT"`;
  const namespaces = hasOwnNetwork ? [...NAMESPACES, "--net"] : NAMESPACES;
  const container = new Running("unshare", [...namespaces, "sh", "-ec", script, volume, ...command], {
    MOUNT_POINT: mountPoint,
  });
  afterTest(() => void container.kill("SIGKILL"));
  return container;
}

function tryLock(container: Running, name: string): Promise<object> {
  container.child.stdin?.write(`${name}\n`);
  return container.line(() => true, container.lines.length);
}

async function takeOverInBothDirections(one: Command, other: Command, hasOwnNetwork = true): Promise<void> {
  const volume = fs.mkdtempSync(path.join(root, "volume-"));
  const start = (runtime: Command): Running => startContainer(volume, [...runtime.flat(), APP], hasOwnNetwork);
  const first = start(one);
  assert.equal(await tryLock(first, "a"), { hasLock: true, runsNode: true });
  const second = start(other);
  assert.equal(await tryLock(second, "a"), { hasLock: false, runsNode: false });
  await first.kill("SIGKILL");
  assert.equal(await tryLock(second, "a"), { hasLock: true, runsNode: true });

  const third = start(one);
  assert.equal(await tryLock(third, "a"), { hasLock: false, runsNode: false });
  second.child.stdin?.end();
  assert.equal(await second.exited, { code: 0, signal: null });
  assert.equal(await tryLock(third, "a"), { hasLock: true, runsNode: true });

  const cli = [process.execPath, path.join(PROJECT, "src/tools/cli/main.ts"), "client", "--data-dir"];
  await startContainer(volume, ["sh", "-c", '"$@" locks', "sh", ...cli], hasOwnNetwork).text(/pid 1, app\.mjs/);
}

const full = canIsolate ? test.full : (name: string) => test.skipSlow(name, NO_CONTAINERS);

test
  .skipIf(canIsolate ? null : NO_CONTAINERS)
  .slow("containers share the node and its locks, and take over after a kill and after a stop", () =>
    takeOverInBothDirections(NODE, NODE),
  );
full("containers that share their network, but not their process ids, share the node", () =>
  takeOverInBothDirections(NODE, NODE, false),
);
full("containers with Node and Deno share the node", () => takeOverInBothDirections(NODE, DENO));
full("containers with Deno and Bun share the node", () => takeOverInBothDirections(DENO, BUN));
full("containers with Bun and Node share the node", () => takeOverInBothDirections(BUN, NODE));

full("Bun does not take a paused container for dead, although the queue of its socket is full", async () => {
  const volume = fs.mkdtempSync(path.join(root, "volume-"));
  const paused = startContainer(volume, [...BUN.flat(), APP]);
  await tryLock(paused, "a");
  const program = Number(fs.readFileSync(`/proc/${paused.child.pid}/task/${paused.child.pid}/children`, "utf8"));
  process.kill(program, "SIGSTOP");
  const check = path.join(root, "check.mjs");
  fs.writeFileSync(
    check,
    `import { findOwner } from ${JSON.stringify(path.join(PROJECT, "src/os/disk/data-lock.ts"))};
    let checks = 0;
    while (checks < 5_000 && (await findOwner(process.argv[2] + "/one-host")) !== null) checks++;
    console.log(JSON.stringify({ checks }));`,
  );
  assert.equal(await startContainer(volume, [...BUN.flat(), check]).line(() => true), { checks: 5_000 });
});

test.run();
