/**
 * A program that calls `join` with the options in its argument, and runs until its parent disconnects:
 * `node node-process.ts JSON`. The secret is in its environment.
 */

import { join } from "../../../src/index.ts";

process.once("disconnect", () => process.exit(1));
await join(JSON.parse(process.argv[2] ?? ""));
process.send?.("ready");
