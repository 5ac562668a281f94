/** The adapters from the sources work with the clients of other copies of the package: its two builds. */

// @slow @full-tier @node-only @own-process: it loads the package three times.

import "reflect-metadata";
import { createRequire } from "node:module";
import * as path from "node:path";
import { Interval } from "@nestjs/schedule";
import type * as nestjs from "../../src/adapters/nestjs-schedule.ts";
import type * as testing from "../../src/tools/testing/index.ts";
import type { OpenStore } from "../backends/feature.ts";
import { bullmq } from "../backends/features/bullmq.ts";
import { croner, nestjsSchedule, nodeCron } from "../backends/features/cron-adapters.ts";
import { commandSpans, keyv, lockSpans, redlock } from "../backends/features/other-adapters.ts";
import { expressRateLimit, fastifyRateLimit, rateLimiterFlexible } from "../backends/features/rate-limit-adapters.ts";
import { socketIo } from "../backends/features/socket.io.ts";
import { build, removeAll } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { decorate, withApplications } from "./nest-applications.ts";

const ADAPTERS = [
  bullmq,
  croner,
  nodeCron,
  nestjsSchedule,
  keyv,
  expressRateLimit,
  fastifyRateLimit,
  rateLimiterFlexible,
  redlock,
  socketIo,
  lockSpans,
  commandSpans,
];

const test = suite("adapters: copies of the package");
test.after(removeAll);

for (const [format, folder] of Object.entries({ "ES modules": ".", CommonJS: "require" })) {
  const load = async <T>(file: string): Promise<T> =>
    createRequire(import.meta.url)(path.join(await build(), folder, file));

  const open: OpenStore = async ({ secret: _, ...setup }) => {
    const cluster = await (await load<typeof testing>("tools/testing/index.js")).testCluster(setup);
    return {
      clients: [await cluster.connect(), await cluster.connect(), await cluster.connect()],
      repeatsWrites: true,
      killLeader: async () => cluster.kill((await cluster.leader()).id),
      connectUser: () => Promise.reject(new Error("a test cluster has no secret")),
      [Symbol.asyncDispose]: cluster.close,
    };
  };

  test.slow(`${format}: @InOneProcess finds the oneProcessModule of another copy`, async () => {
    const { InOneProcess } = await load<typeof nestjs>("adapters/nestjs-schedule.js");
    await using store = await open({});
    const sent = Promise.withResolvers<void>();
    class Reports {
      send(): void {
        sent.resolve();
      }
    }
    decorate(Reports, "send", InOneProcess(), Interval(100));
    await withApplications(Reports, store.clients, () => sent.promise);
  });

  for (const adapter of ADAPTERS) {
    adapter.addTests((name, body, { setup = {} } = {}) =>
      test.slow(`${format}: ${adapter.title}: ${name}`, async () => {
        await using store = await open(setup);
        await body(store.clients, store, open);
      }),
    );
  }
}

test.run();
