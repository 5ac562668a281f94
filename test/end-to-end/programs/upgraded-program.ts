/** An application that keeps running while its release of Conclave changes. */

import { setTimeout as sleep } from "node:timers/promises";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { join, saveBackup } from "../../../src/index.ts";
import { fail, readSettings, report, serveCalls } from "./common.ts";

export type Settings = { readonly restore?: string | undefined } & (
  | { readonly oneHost: true; readonly dataDir: string }
  | { readonly database: string; readonly schema: string }
  | { readonly discover: string[]; readonly url: string; readonly dataDir: string; readonly isFounder: boolean }
);

const LONG_TIMEOUT = { timeoutMs: 60_000 };

function start(settings: Settings) {
  if ("oneHost" in settings) return join(settings);
  if ("database" in settings) {
    const { database, schema, restore } = settings;
    return join({ storage: postgres(database, { schema }), restore });
  }
  const { isFounder, ...options } = settings;
  return join({ ...options, claim: () => isFounder });
}

serveCalls({
  /** Fails a job until it has no attempts left, then completes a mail. Returns the number of attempts. */
  async work(): Promise<number> {
    await hooks.push("flaky", LONG_TIMEOUT);
    let attempts = 0;
    for (; (await hooks.getJobCounts(LONG_TIMEOUT)).waiting > 0; attempts++)
      await (await hooks.take()).nack({ delayMs: 0 });
    await mails.push("hello", { removeOnComplete: false });
    await (await mails.take()).ack();
    return attempts;
  },
  countMails: async () => (await mails.getJobCounts(LONG_TIMEOUT)).completed,
  getVersions: async () => (await client.cluster.status()).map((one) => ("error" in one ? null : one.clusterVersion)),
  backUp: (file: string) => saveBackup(client, file),
  async close(): Promise<void> {
    isClosing = true;
    await writing;
    await node.close();
  },
});

const node = await start(readSettings()).catch(fail);
void node.stopped.then((error) => error !== null && fail(error));
const { client } = node;
const [hooks, mails] = [client.queue("hooks"), client.queue("mails")];
let isClosing = false;

/** Ends the process if a call fails, or does not take effect exactly once. */
async function keepWriting(): Promise<void> {
  for (let count = 1; !isClosing; count++) {
    const sum = await client.counter(`writes of ${process.pid}`).add(1, LONG_TIMEOUT);
    if (sum !== count) throw new Error(`${count} writes have counted to ${sum}`);
    await sleep(50);
  }
}

const writing = keepWriting().catch(fail);
report("started");
