/**
 * A process that runs a node and its actors, until its parent disconnects: `node node-process.ts JSON`. The argument has
 * the options of `join`, with a `schema` in place of `storage`.
 */

import { postgres } from "../../../src/backends/postgres/index.ts";
import { join } from "../../../src/index.ts";
import { cart } from "./data.ts";

process.once("disconnect", () => process.exit(1));
const { schema, ...options } = JSON.parse(process.argv[2] ?? "");
if (schema !== undefined) options.storage = postgres(process.env["DATABASE_URL"], { schema });
const node = await join({ ...options, actors: [cart] });
await node.client.get("ready"); // No other process has joined yet, so this one runs the node.
process.send?.("ready");
