/** The identity of a node: who owns the data directory, and which incarnations of other members are registered. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { IdentityFile, readIdentity } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { everyCrash } from "./crashes.ts";
import { batchOf, FOLDER, openLog } from "./plain-log.ts";

const test = suite("storage: identity");
const FILE = `${FOLDER}/identity.json`;

let drawn = 0;
const random = { next: () => 0.5, id: () => `incarnation-${++drawn}` };
const FOUNDERS = [{ id: "n1", url: "ws://127.0.0.1:7101", priority: 0 }];
const open = (disk: MemoryDisk, cluster = "cluster", node = "node-1"): Promise<IdentityFile> =>
  IdentityFile.open({ disk, random }, FOLDER, cluster, node, FOUNDERS);

test("an incarnation is created once, and stays the same after restarts and crashes", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { incarnation, salt } = await open(disk);
  for (const after of [disk, disk.crash()]) {
    const again = await open(after);
    assert.is(again.incarnation, incarnation);
    assert.is(again.salt, salt);
  }
});

test("a node is admitted as soon as that is durable, and still after a crash", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  assert.not(identity.isAdmitted);
  await identity.markAdmitted();
  assert.ok(identity.isAdmitted);
  assert.ok((await open(disk.crash())).isAdmitted);
});

test("a node that has lost its disk gets another incarnation", async () => {
  const [first, second] = [await open(new MemoryDisk([FOLDER])), await open(new MemoryDisk([FOLDER]))];
  assert.is.not(first.incarnation, second.incarnation);
  assert.is.not(first.salt, second.salt);
});

test("an incarnation is durable before `open` returns it", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const left: MemoryDisk[] = [];
  disk.onOperation = () => void left.push(...everyCrash(disk));
  const { incarnation } = await open(disk);
  for (const crashed of left) {
    const again = await open(crashed);
    assert.is((await open(crashed.crash())).incarnation, again.incarnation);
  }
  assert.is((await open(disk.crash())).incarnation, incarnation);
});

test("the data directory of another node or cluster is rejected and not changed", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await open(disk);
  const before = disk.bytesOf(FILE);
  assert.is(await codeOf(open(disk, "cluster", "node-2")), "DATA_FOREIGN");
  assert.is(await codeOf(open(disk, "other", "node-1")), "DATA_FOREIGN");
  assert.equal(disk.bytesOf(FILE), before);
});

test("a changed cluster name is rejected with the old name, the new name and the remedy", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await open(disk, "shop");
  const message = await open(disk, "store").then(String, (error: Error) => error.message);
  assert.match(message, /the cluster "shop", but .* name "store"\. To use this data, set `cluster` to "shop"/);
  await open(disk, "shop");
});

test("a damaged identity file is rejected", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await open(disk);
  const sound = disk.bytesOf(FILE);
  const damaged = [
    "",
    "{",
    "null",
    "[]",
    '{"format":2}',
    "garbage",
    '{"format":1,"cluster":"cluster","node":"node-1"}',
  ];
  for (const content of [...damaged.map((one) => new TextEncoder().encode(one)), sound.subarray(0, 40)]) {
    disk.putFile(FILE, content);
    assert.is(await codeOf(open(disk)), "DATA_CORRUPT", new TextDecoder().decode(content));
  }
});

test("an identity file with any bit flipped is rejected", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await (await open(disk)).registerMember("node-2", "two");
  const sound = disk.bytesOf(FILE);
  for (let bit = 0; bit < sound.byteLength * 8; bit++) {
    const damaged = disk.crash();
    damaged.flipBit(FILE, bit);
    const code = await codeOf(open(damaged));
    assert.ok(
      code === "DATA_CORRUPT" || code === "DATA_FOREIGN",
      `bit ${bit % 8} of byte ${Math.floor(bit / 8)}: ${code}`,
    );
  }
});

test("an identity file with random content is rejected", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), async (bytes) => {
      const disk = new MemoryDisk([FOLDER]);
      disk.putFile(FILE, bytes);
      assert.is(await codeOf(open(disk)), "DATA_CORRUPT");
    }),
  );
});

test("a data directory with a log but no identity is rejected, and gets no new identity", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await open(disk);
  await (await openLog(disk)).wal.append(batchOf(1));
  await disk.remove(FILE);
  assert.is(await codeOf(open(disk)), "DATA_CORRUPT");
  assert.not(disk.paths().includes(FILE));
});

test("the incarnation of a member is durable before `registerMember` returns", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await openLog(disk);
  const gate = disk.hold("syncFolder");
  let isRegistered = false;
  const registered = identity.registerMember("node-2", "two").then(() => {
    isRegistered = true;
  });
  await gate.reached;
  const again = identity.registerMember("node-2", "two").then(() => assert.ok(isRegistered));
  assert.not(isRegistered);
  gate.release();
  await Promise.all([registered, again]);
  const after = await open(disk.crash());
  assert.ok(await after.registerMember("node-2", "two"));
  assert.not(await after.registerMember("node-2", "another"));
});

test("another incarnation of a registered member is rejected (rethinkdb#5289)", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await openLog(disk);
  assert.ok(await identity.registerMember("node-2", "two"));
  assert.not(await identity.registerMember("node-2", "wiped"));
  assert.ok(await identity.registerMember("node-2", "two"));
  assert.not(await (await open(disk.crash())).registerMember("node-2", "wiped"));
});

test("of two incarnations that register at the same time, only the first is accepted", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await openLog(disk);
  const responses = await Promise.all([
    identity.registerMember("node-2", "two"),
    identity.registerMember("node-2", "rival"),
    identity.registerMember("node-3", "three"),
    identity.registerMember("node-2", "two"),
  ]);
  assert.equal(responses, [true, false, true, true]);
  const after = await open(disk.crash());
  assert.ok(await after.registerMember("node-2", "two"));
  assert.ok(await after.registerMember("node-3", "three"));
  assert.not(await after.registerMember("node-3", "rival"));
});

test("a member is not accepted if it could not be registered", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await openLog(disk);
  disk.failNext("sync", "EIO");
  assert.is.not(await codeOf(identity.registerMember("node-2", "two")), "resolved");
  assert.is.not(await codeOf(identity.registerMember("node-2", "two")), "resolved");
});

test("a member may have the name of a property that all objects have", async () => {
  for (const name of ["constructor", "prototype", "toString", "hasOwnProperty", "0"]) {
    const disk = new MemoryDisk([FOLDER]);
    const identity = await open(disk);
    await openLog(disk);
    assert.ok(await identity.registerMember(name, "one"), name);
    const after = await open(disk.crash());
    assert.not(await after.registerMember(name, "other"), name);
  }
});

test("a first start on a full disk fails with DISK_FULL and leaves no file", async () => {
  const disk = new MemoryDisk([FOLDER]);
  disk.failNext("write", "ENOSPC", 10);
  assert.is(await codeOf(open(disk)), "DISK_FULL");
  assert.equal(await disk.list(FOLDER), []);
  await open(disk);
});

test("a member that could not be registered on a full disk can be registered once there is space", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await openLog(disk);
  disk.failNext("write", "ENOSPC");
  assert.is(await codeOf(identity.registerMember("node-2", "one")), "DISK_FULL");
  assert.is(identity.incarnationOf("node-2"), null);
  assert.ok(await identity.registerMember("node-2", "two"));
  assert.ok(await (await open(disk.crash())).registerMember("node-2", "two"));
});

test("the data directory contains the last URL of the node", async () => {
  const disk = new MemoryDisk([FOLDER]);
  for (const url of ["ws://127.0.0.1:1", "ws://127.0.0.1:2"]) {
    await IdentityFile.open({ disk, random }, FOLDER, "cluster", "node-1", FOUNDERS, url);
    assert.is((await readIdentity(disk.crash(), FOLDER))?.url, url);
  }
});

test("an error of the disk is reported as DISK_FAILED, not as damage", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await open(disk);
  for (const operation of ["list", "open", "read"] as const) {
    disk.failNext(operation, "EIO");
    assert.is(await codeOf(open(disk)), "DISK_FAILED", operation);
  }
});

test("what a node has observed changes without renaming a file, and a crash leaves the last write or the one before", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await identity.registerMember("n2", "i");
  await (await openLog(disk)).wal.close();
  const observed = (index: number) => [{ id: "n2", incarnation: "i", process: "p", watermark: [1, 1, index] as const }];
  const crashed: MemoryDisk[] = [];
  disk.onOperation = (operation) => {
    assert.not(["rename", "remove"].includes(operation), operation);
    crashed.push(...everyCrash(disk));
  };
  let before: unknown = [];
  for (const index of [1_000, 2_000, 3, 40_000]) {
    await identity.storeObserved(observed(index));
    const allowed = [before, observed(index)].map((one) => JSON.stringify(one));
    for (const after of crashed.splice(0)) assert.ok(allowed.includes(JSON.stringify((await open(after)).observed)));
    assert.equal((await open(disk.crash())).observed, observed(index));
    before = observed(index);
  }
});

test("the position of provisional renewals survives a write of the watermarks, and a crash", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await open(disk);
  await Promise.all([identity.storeProvisional({ term: 2, index: 7 }), identity.storeObserved([])]);
  assert.equal((await open(disk.crash())).provisional, { term: 2, index: 7 });
});

test.run();
