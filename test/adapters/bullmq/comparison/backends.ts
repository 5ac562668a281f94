/** A real Redis and one node of Conclave. Starting fails if Redis is not installed: `.ci/install` installs it. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { Redis } from "ioredis";
import { RedisProcess } from "../../../../scripts/bench/redis/redis.ts";
import { createBackend } from "../../../../src/adapters/bullmq.ts";
import { join } from "../../../../src/index.ts";
import { realEnvironment } from "../../../../src/os/real-environment.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { freePort } from "../../../support/systems.ts";
import type { Backend } from "./side.ts";

export interface Backends {
  readonly redis: Redis;
  readonly conclave: Backend;
  close(): Promise<void>;
}

export async function startBackends(): Promise<Backends> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bullmq-"));
  const server = new RedisProcess(folder, await freePort(), ['save ""']);
  await server.start();
  const redis = new Redis({
    host: "127.0.0.1",
    port: server.port,
    maxRetriesPerRequest: null,
    enableAutoPipelining: true,
  });
  const environment = { ...realEnvironment, disk: new MemoryDisk() };
  const peers = { a: `ws://127.0.0.1:${await freePort()}` };
  const node = await join({ id: "a", peers, dataDir: folder, environment, thread: false });
  return {
    redis,
    conclave: { connection: {}, factory: createBackend(node.client, { fakeTimers: true }) },
    async close() {
      redis.disconnect();
      await Promise.all([node.close(), server.kill()]);
      rmSync(folder, { recursive: true, force: true });
    },
  };
}
