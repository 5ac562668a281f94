/** A process that runs the node of a schema, until its parent disconnects: `node node-process.ts SCHEMA`. */

import { postgres } from "../../../src/backends/postgres/index.ts";
import { join } from "../../../src/index.ts";

const [schema = ""] = process.argv.slice(2);
const options = JSON.parse(process.env["OPTIONS"] ?? "{}");
const node = await join({ storage: postgres(process.env["DATABASE_URL"], { schema }), ...options });
await node.client.get("ready"); // No other process has joined yet, so this one runs the node.
process.once("disconnect", () => void node.close());
process.send?.("ready");
