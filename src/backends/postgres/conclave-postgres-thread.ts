/** The file of the thread of a node that keeps its data in PostgreSQL. */

import { serveNode } from "../../join/thread/serve.ts";
import { reopenDriver } from "./driver.ts";
import { type HolderOptions, startHolder } from "./holder.ts";
import { PostgresTables } from "./tables.ts";

serveNode<HolderOptions>(async (given, loopback, onTurn) => {
  const tables = new PostgresTables(await reopenDriver(given.options.driver), given.options.schema, given.environment);
  const node = await startHolder(tables, given, loopback, onTurn);
  return { ...node, close: () => node.close().finally(() => tables.connection.close()) };
});
