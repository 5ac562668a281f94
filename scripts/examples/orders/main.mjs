/**
 * Orders with payment, a timeout and shipping, on port 3000: `npm run example scripts/examples/orders/main.mjs`
 * The argument `v2` starts version 2. To deploy it or to roll it back, replace one process after the other.
 *
 * Processes in one folder share a node: give each its own PORT. For several hosts, set HOST to 0.0.0.0, and JOIN to the
 * options of `join`, such as {"discover": "shop.internal:7101"}.
 */

import { join } from "../../../src/index.ts"; // In your program: "conclave".
import { createApp } from "./routes.mjs";

// A real program imports only its own version.
const version = process.argv[2] ?? "v1";
const { order } = await import(`./${version}/order.mjs`);
const { stock } = await import(`./${version}/stock.mjs`);

const { JOIN = "{}", HOST = "127.0.0.1", PORT = "3000" } = process.env;
export const node = await join({ ...JSON.parse(JOIN), actors: [order, stock] });
void node.stopped.then((error) => {
  if (error !== null) throw error; // Ends the process, so that its supervisor restarts it.
});

const app = createApp(node.client, { order, stock });
async function stop() {
  console.log("stopping");
  await app.close(); // First, because requests need the node.
  await node.close(); // Waits for the methods that run, and hands the actors over to other processes.
}
process.on("SIGTERM", stop).on("SIGINT", stop);
console.log(await app.listen({ host: HOST, port: Number(PORT) }));
