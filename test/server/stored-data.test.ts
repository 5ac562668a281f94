/** A node refuses data whose rules it lacks before it writes anything, and notes which release has opened its data. */

import * as assert from "uvu/assert";
import { decodeText } from "../../src/base/codec/bytes.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { queues } from "../../src/features/queue/machine/machine.ts";
import { Machines } from "../../src/machine/index.ts";
import { VERSION } from "../../src/server/version.ts";
import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import { codeOf } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("server: stored data");

const { highest } = CLUSTER_VERSIONS;
const TAKE = { queue: "q", consumer: "c", first: 0, count: 1, visibilityTimeoutMs: 100 };

const start = (nodes: Nodes, version: number, options = {}) =>
  nodes.startServer("n1", { machine: new Machines(new KeyValueMachine(), BUILT_IN_MACHINES, version), ...options });

const filesOf = (disk: MemoryDisk) => new Map(disk.paths().map((path) => [path, disk.bytesOf(path).slice()]));

/** Runs a node, and leaves the files that it had at the end of `use`, as a kill does. */
async function runAndKill(
  nodes: Nodes,
  disk: MemoryDisk,
  version: number,
  use: (client: Awaited<ReturnType<Nodes["connect"]>>) => Promise<unknown>,
): Promise<void> {
  const node = await start(nodes, version);
  const client = await nodes.connect();
  await client.put("key", "kept");
  await use(client);
  const files = filesOf(disk);
  await client.close();
  await node.close();
  for (const path of disk.paths()) await disk.remove(path);
  for (const [path, bytes] of files) disk.putFile(path, bytes);
}

const releaseFileOf = (nodes: Nodes): string => `${nodes.folder}/n1/written-by`;

for (const source of ["log", "snapshot"]) {
  for (const [action, options] of Object.entries({ start: {}, "forced start": { forceNewCluster: "n1" } })) {
    test(`a ${action} on a ${source} of a newer version changes no file, and names the release to use`, ({ disk }) =>
      withNodes({ nodes: 1 }, async (nodes) => {
        await runAndKill(nodes, disk, highest + 1, async (client) => {
          if (source === "snapshot") await Array.fromAsync(client.cluster.backup());
        });
        disk.putFile(releaseFileOf(nodes), new TextEncoder().encode("9.1.0\n"));
        const before = filesOf(disk);
        const starting = start(nodes, highest, options);
        assert.is(await codeOf(starting), "DATA_TOO_NEW");
        assert.match(String(await starting.catch(String)), "last opened by release 9.1.0.");
        assert.equal(filesOf(disk), before);
      }));
  }
}

for (const [name, args] of Object.entries({
  push: { queue: "q", maxItems: 9, maxBytes: 9, jobs: [] },
  pushFromOutbox: { queue: "q", round: 0, rows: [{ maxItems: 9 }] },
  take: { ...TAKE, maxAttempts: null },
  schedule: { queue: "q", id: "s", everyMs: 9, missed: "all", data: "", timeMs: 9 },
})) {
  test(`a ${name} from before release 0.1.0 refuses only data that no release has marked`, ({ disk }) =>
    withNodes({ nodes: 1 }, async (nodes) => {
      await runAndKill(nodes, disk, 1, (client) => codeOf(client.machine(queues)[name as "take"](args as never)));
      const mark = disk.bytesOf(releaseFileOf(nodes));
      await disk.remove(releaseFileOf(nodes));
      const before = filesOf(disk);
      assert.is(await codeOf(start(nodes, highest)), "DATA_TOO_OLD");
      assert.equal(filesOf(disk), before);
      disk.putFile(releaseFileOf(nodes), mark);
      await start(nodes, highest);
    }));
}

test("a log of release 0.1.0 opens with every mistake of a program, and gets the number of this release", ({ disk }) =>
  withNodes({ nodes: 1 }, async (nodes) => {
    await runAndKill(nodes, disk, 1, async (client) => {
      const queue = client.queue("q");
      const oldRate = { rateLimit: { max: 1, durationMs: 1 } } as never;
      for (const call of [queue.setLimits(oldRate), queue.push({ maxItems: 1 }, { priority: -1 })]) {
        assert.is(await codeOf(call), "INVALID_ARGUMENT");
      }
    });
    await disk.remove(releaseFileOf(nodes));
    await start(nodes, highest);
    assert.is((await (await nodes.connect()).get("key"))?.value, "kept");
    assert.is(decodeText(disk.bytesOf(releaseFileOf(nodes))), `${VERSION}\n`);
  }));

test.run();
