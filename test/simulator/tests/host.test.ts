/** A flipped bit in a partially received snapshot matters once the snapshot is complete. */

// @node-only

import * as assert from "uvu/assert";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { suite } from "../../support/suite.ts";
import { checkReceivedSnapshot, type Host } from "../cluster/host.ts";

const test = suite("simulation: host");

const PART = "/n4/snapshot-0000000000000044-1e6bfdfb.part";
const SNAPSHOT = "/n4/snapshot-0000000000000044.snap";

/** Creates a host with a complete snapshot. A bit in its third byte flipped before, and left the value 1. */
async function createHost(snapshot: Uint8Array): Promise<Host> {
  const disk = new MemoryDisk();
  await disk.makeFolder("/n4");
  const file = await disk.open(SNAPSHOT, "create");
  await file.write(0, [snapshot]);
  const corruptPartByte = { path: PART, offset: 2, value: 1 };
  return { disk, dataState: "intact", corruptByte: null, corruptPartByte } as Host;
}

test("a received snapshot with a flipped bit counts as corrupt once it is complete", async () => {
  const host = await createHost(Uint8Array.from([0, 0, 1, 0]));
  checkReceivedSnapshot(host);
  const { dataState, corruptByte, corruptPartByte } = host;
  assert.equal([dataState, corruptByte?.path, corruptByte?.offset], ["latent-corruption", SNAPSHOT, 2]);
  assert.is(corruptPartByte, null);
});

test("a received snapshot counts as intact if the byte with the flipped bit was written again", async () => {
  const host = await createHost(new Uint8Array(4));
  checkReceivedSnapshot(host);
  assert.equal([host.dataState, host.corruptByte], ["intact", null]);
});

test.run();
