/** Starts the application of `nest-shop.ts` on Conclave. */

import { NestFactory } from "@nestjs/core";
import { type Job, setDefaultBackendFactory } from "bullmq";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { connect, join } from "../../../src/index.ts";
import { codeOf, readSettings, report, serveCalls } from "./common.ts";
import { type Order, OrderService, ShopModule } from "./nest-shop.ts";

/** The application runs a node itself, or connects to a cluster. */
export type ShopSettings = { readonly dataDir: string } | { readonly nodes: readonly string[] };

const settings = readSettings<ShopSettings>();
const node = "dataDir" in settings ? await join({ ...settings, oneHost: true }) : undefined;
const client = node?.client ?? (await connect(settings));
setDefaultBackendFactory(createBackend(client));
const app = await NestFactory.create(ShopModule, { logger: ["error", "warn"] });
app.enableShutdownHooks();
await app.listen(0, "127.0.0.1");

const orders = app.get(OrderService);
let isBuying = false;
let buyers: Promise<unknown> = Promise.resolve();

/** Adds one job after the other, and waits for each result. */
async function buy(add: (price: number) => Promise<Job>): Promise<void> {
  for (let price = 1; isBuying; price++) {
    const job = await add(price).catch((error: unknown) => report("unacknowledged", { code: codeOf(error) }));
    if (job === undefined) continue;
    report("acknowledged", { id: job.id, price });
    const result = await orders.resultOf(job).catch(String);
    report("finished", { id: job.id, result });
  }
}

serveCalls({
  add: async (order: Order) => (await orders.add(order)).id,
  addFlow: async (prices: number[]) => (await orders.addFlow(prices)).id,
  schedule: (every: number) => orders.schedule(every),
  startBuying() {
    isBuying = true;
    buyers = Promise.all([
      buy((price) => orders.add({ price })),
      buy((price) => orders.add({ price, durationMs: 500 })),
      buy((price) => orders.add({ price, error: "Try again" }, { attempts: 2, backoff: 100 })),
      buy((price) => orders.addFlow([price - 3, 1, 2])),
    ]);
  },
  stopBuying() {
    isBuying = false;
    return buyers;
  },
  async close() {
    await app.close();
    await (node ?? client).close();
    process.stdin.unref();
  },
});
report("ready", { url: await app.getUrl() });
