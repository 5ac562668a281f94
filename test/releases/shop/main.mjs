// A program that runs with the package of each release, so it may use only what all releases have.
// It executes the calls that test/end-to-end/program.ts sends to its standard input.

import { createInterface } from "node:readline";
import { setDefaultBackendFactory } from "bullmq";
import { join, saveBackup } from "conclave";
import { createBackend } from "conclave/adapters/bullmq";
import { postgres } from "conclave/postgres";
import { cart, describe, finish, store } from "./data.mjs";
import { startLoad } from "./load.mjs";

const { database, schema, ...options } = JSON.parse(process.argv.at(-1));
const report = (type, fields) => console.log(JSON.stringify({ type, ...fields }));

function fail(error) {
  console.error(`${error.code} ${error.stack}`);
  process.exit(1);
}

/** A `StateMachine` that concatenates its commands. Only nodes with a disk of their own can have one. */
function machine() {
  let all = new Uint8Array();
  const apply = (command) => {
    all = Uint8Array.of(...all, ...command);
    return all;
  };
  const restore = (snapshot) => {
    all = snapshot;
  };
  return { apply, query: () => all, snapshot: () => all, restore };
}

const node = await join({
  ...options,
  ...(database && { storage: postgres(database, { schema }) }),
  ...(options.peers && { machine }),
  actors: [cart],
  ttlMs: 4_000,
  timeoutMs: 120_000,
}).catch(fail);
void node.stopped.then((error) => error && fail(error));
const { client } = node;
setDefaultBackendFactory(createBackend(client));
const shop = { client, database, hasMachine: options.peers !== undefined };
const ownName = crypto.randomUUID();
let stopLoad;

const functions = {
  store: (args) => store(shop, args),
  describe: (name) => describe(shop, name),
  finish: (name) => finish(shop, name),
  startLoad() {
    stopLoad = startLoad(client, ownName, fail);
  },
  stopLoad: () => stopLoad(),
  countRounds: () => client.counter(`rounds/${ownName}`).get(),
  compareStates: () => client.cluster.compareStates(),
  status: () => client.cluster.status(),
  backUp: (file) => saveBackup(client, file),
  close: () => node.close(),
};

createInterface({ input: process.stdin })
  .on("line", async (line) => {
    const { call, name, args } = JSON.parse(line);
    try {
      report("result", { call, value: await functions[name](args) });
    } catch (error) {
      report("result", { call, error: error.stack });
    }
  })
  .on("close", () => process.exit(1));
report("started");
