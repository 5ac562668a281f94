/**
 * A shopping cart for each user. Start the program any number of times, each time with another PORT:
 *
 *     NODES=ws://127.0.0.1:7101 PORT=3000 node scripts/examples/cart.mjs
 *     curl -X POST localhost:3000/ann/tea      # {"tea":1}
 *     curl -X POST localhost:3000/ann/tea      # {"tea":2}
 *
 * Each cart is an actor that runs in one of the processes. Every process can serve every cart, even while processes
 * start and stop.
 */

import { createServer } from "node:http";
import { connect, defineActor } from "../../src/client.ts"; // In your program: "conclave/client".

const cart = defineActor({
  name: "cart",
  state: () => ({ items: new Map() }),
  methods: {
    add({ state, schedule, cancel }, item) {
      state.items.set(item, (state.items.get(item) ?? 0) + 1);
      if (state.expiry !== undefined) cancel(state.expiry);
      state.expiry = schedule({ delayMs: 30 * 86_400_000 }, "empty"); // A month after the last change.
      return state.items;
    },
    items: ({ state }) => state.items,
    empty: ({ destroy }) => destroy(),
  },
});

const nodes = (process.env["NODES"] ?? "ws://127.0.0.1:7101").split(",");
const client = await connect({ nodes, actors: [cart] });
const server = createServer(async (request, response) => {
  const [, user = "", item = ""] = (request.url ?? "").split("/").map(decodeURIComponent);
  try {
    const own = client.actor(cart, user, { timeoutMs: 5_000 });
    const items = request.method === "POST" ? await own.add(item) : await own.items();
    response.end(`${JSON.stringify(Object.fromEntries(items))}\n`);
  } catch (error) {
    response.writeHead(error.code === "INVALID_ARGUMENT" ? 400 : 503).end(`${error.message}\n`);
  }
});
const port = Number(process.env["PORT"] ?? 3000);
server.listen(port, "127.0.0.1", () => console.log(`listening on http://127.0.0.1:${port}`));

process.on("SIGTERM", async () => {
  server.close();
  await client.close(); // Other processes continue with the carts.
});
