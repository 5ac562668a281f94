/** A web server that relays links. It gets its port and the options of `join`, and reports whether it leads. */

import { createServer } from "node:http";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { join } from "../../../src/index.ts";

const { webPort, database, schema, ...options } = JSON.parse(process.argv[2] ?? "{}");
const server = createServer().listen(webPort, "127.0.0.1");
const storage = database && { storage: postgres(database, { schema }) };
const node = await join({ ...options, ...storage, server, onEvent: () => {} });
await node.client.put("key", "value", { timeoutMs: 60_000 });
process.on("message", () => process.send?.(node.isLeader)).on("disconnect", () => process.exit());
process.send?.("ready");
