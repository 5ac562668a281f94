/** The default quota follows from the heap limit and the container, as the guide to limits shows. */

// @own-process: it changes NODE_OPTIONS and the memory of the container.

import process from "node:process";
import * as assert from "uvu/assert";
import { getMemoryLimit } from "../../src/os/process/memory-limit.ts";
import { getDefaultQuota } from "../../src/server/quota-keeper.ts";
import { runtime } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("memory limit");

const MiB = 1024 * 1024;

function quotaMiBOf(heapMiB: number, containerMiB: number): number {
  process.env["NODE_OPTIONS"] = `--max-old-space-size=${heapMiB}`;
  process.constrainedMemory = () => containerMiB * MiB;
  return (getDefaultQuota(getMemoryLimit()) ?? 0) / MiB;
}

test.skipIf(runtime === "node" ? null : "it sets the heap limit of Node")(
  "the quota is about a quarter of the heap limit, or of the memory of the container if that is less",
  () => assert.equal([quotaMiBOf(64, 0), quotaMiBOf(1024, 0), quotaMiBOf(1024, 512)], [10, 250, 90]),
);

test.run();
