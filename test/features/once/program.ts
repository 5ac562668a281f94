/** Starts a job that never ends, for `client.test.ts`, which kills this process. */

import { connect } from "../../../src/index.ts";

const client = await connect({ nodes: [process.argv.at(-1) ?? ""], timeoutMs: 60_000 });
await client.runOnce("report", () => new Promise(() => console.log("started")), {
  rememberMs: 86_400_000,
  ttlMs: 1_000,
});
