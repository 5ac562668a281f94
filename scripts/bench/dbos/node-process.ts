/** A process that runs the node of a schema, until its parent disconnects: `node node-process.ts '{"schema":"name"}'`. */

import { postgres } from "../../../src/backends/postgres/index.ts";
import { join } from "../../../src/index.ts";

process.once("disconnect", () => process.exit(1));
const node = await join({ storage: postgres(process.env["DATABASE_URL"], JSON.parse(process.argv[2] ?? "")) });
await node.client.get("ready"); // No other process has joined yet, so this one runs the node.
process.send?.("ready");
