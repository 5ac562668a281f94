/**
 * A program that joins a cluster with the default options, until its parent disconnects:
 * `node node-process.ts ID PEERS DATA_DIR`. The secret is in its environment.
 */

import { join } from "../../../src/index.ts";

process.once("disconnect", () => process.exit(1));
const [id = "", peers = "", dataDir = ""] = process.argv.slice(2);
await join({ id, peers: JSON.parse(peers), dataDir });
process.send?.("ready");
