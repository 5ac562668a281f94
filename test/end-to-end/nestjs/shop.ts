/** Starts processes of the application in `programs/nest-shop.ts`. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { Queue } from "bullmq";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import type { Client } from "../../../src/index.ts";
import { Program } from "../program.ts";
import type { ShopSettings } from "../programs/nest-main.ts";

/** Runs a test that starts applications, and kills them afterwards. By default, they share a node in `dataDir`. */
export async function withShops(
  body: (start: (settings?: ShopSettings) => Promise<Program>, dataDir: string) => Promise<void>,
): Promise<void> {
  const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-nestjs-"));
  const shops: Program[] = [];
  const start = async (settings: ShopSettings = { dataDir }): Promise<Program> => {
    const shop = new Program(`shop ${shops.length + 1}`, "nest-main.ts", settings);
    shops.push(shop);
    await shop.event("ready");
    return shop;
  };
  try {
    await body(start, dataDir);
  } finally {
    await Promise.all(shops.map((shop) => shop.kill("SIGKILL")));
    rmSync(dataDir, { recursive: true, force: true });
  }
}

/** Returns the errors that BullMQ has emitted or NestJS has logged. It omits warnings, which a busy host causes. */
export const errorsOf = (shop: Program): string[] => [
  ...shop.events("error").map(({ message }) => String(message)),
  ...(shop.errors.match(/^.*error.*$/gim) ?? []),
];

/** Opens a queue of the application in the process of the test. It ends with the client. */
export const openQueue = (client: Client, name: string) => new Queue(name, { connection: {} }, createBackend(client));
