/** A program that runs the node of a data directory or of a PostgreSQL schema. */

import { postgres } from "../../../src/backends/postgres/index.ts";
import { join, type NodeEvent } from "../../../src/index.ts";
import { fail, readSettings, report, serveCalls } from "./common.ts";

export interface SharedNodeSettings {
  readonly place: { readonly dataDir: string } | { readonly url: string; readonly schema: string };
  readonly quotaBytes?: number;
  readonly restore?: string;
}

const { place, ...settings } = readSettings<SharedNodeSettings>();
const options = { ...settings, onEvent: (event: NodeEvent) => report(event.type, event) };
serveCalls({});
const node = await ("url" in place
  ? join({ ...options, storage: postgres(place.url, { schema: place.schema }) })
  : join({ ...options, ...place, oneHost: true })
).catch(fail);
void node.stopped.then((error) => error !== null && fail(error));
await node.client.get("ready", { timeoutMs: 600_000 }).catch(fail);
report("started");
