/** `npm run bench -- redis`: measures locks and jobs beside redlock and BullMQ on Redis. */

import { startConclave, startOnOneHost } from "./compare/conclave.ts";
import { measureWith, runComparison } from "./compare/run.ts";
import { JOBS, LOCKS } from "./compare/works.ts";
import { DEFAULTS, LOG_ALWAYS, REDIS_CLIENTS, startServers } from "./redis/redis.ts";
import { nextFolder, serverVersion } from "./systems.ts";

const conclave = () => startConclave(nextFolder());
const oneHost = () => startOnOneHost(nextFolder());
const redis = (name: string, count: number, settings: readonly string[]) => () =>
  startServers(count, { name, folder: nextFolder(), settings });

await runComparison({
  name: "redis",
  description:
    'Compares locks and jobs with redlock and BullMQ, in about ten minutes. It needs "redis-server" on the PATH.',
  getVersions: () => [serverVersion("redis-server"), REDIS_CLIENTS],
  works: {
    locks: measureWith(LOCKS, [
      conclave,
      redis("redlock, 3 Redis with fsync", 3, LOG_ALWAYS),
      redis("redlock, 1 Redis without fsync", 1, DEFAULTS),
    ]),
    jobs: measureWith(JOBS, [
      conclave,
      redis("BullMQ, 1 Redis with fsync", 1, LOG_ALWAYS),
      redis("BullMQ, 1 Redis without fsync", 1, DEFAULTS),
    ]),
    "one-host-locks": measureWith(LOCKS, [oneHost, redis("redlock, 1 Redis with fsync", 1, LOG_ALWAYS)]),
    "one-host-jobs": measureWith(JOBS, [oneHost, redis("BullMQ, 1 Redis with fsync", 1, LOG_ALWAYS)]),
  },
});
