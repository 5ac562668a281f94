/** A client in a process of its own, which the tests of topics and presence pause or kill. */

import { connect } from "../../src/client.ts";

const client = await connect({ nodes: [process.argv.at(-1) ?? ""], timeoutMs: 60_000 });
const print = (message: unknown): void => console.log(typeof message === "string" ? message : "data");
await client.subscribe("rooms/7", print, { onGap: () => print("gap") });
await client.presence("rooms/7", { value: "other process" });
print("joined");
