/**
 * The HTTP requests. The caller chooses the id of an order, so each request is idempotent, and can be retried at any
 * process.
 *
 *     curl -X PUT localhost:3000/orders/7 --json '{"tea": 2, "teapot": 1}'    # {"status":"reserved",...}
 *     curl -X PUT localhost:3000/orders/7/payment                             # 409 after the timeout
 *     curl localhost:3000/orders/7                                            # {"status":"shipped",...}
 *     curl localhost:3000/stock
 *
 * In a real shop, only the payment provider may report a payment, and only its customer may see an order.
 */

import Fastify from "fastify";
import { Rejection } from "../../../src/index.ts"; // In your program: "conclave".

const COUNT = { type: "integer", minimum: 1, maximum: 100 };
const ITEMS = { type: "object", minProperties: 1, maxProperties: 20, additionalProperties: COUNT };

export function createApp(client, { order, stock }) {
  const app = Fastify({ bodyLimit: 10_000 });

  app.put("/orders/:id", { schema: { body: ITEMS } }, async ({ params, body }) => {
    const one = client.actor(order, params.id);
    await one.place(body);
    await one.reserve();
    return one.read();
  });

  // Status 200 means that the order will be shipped. After 409, refund the payment. After other responses, try again.
  app.put("/orders/:id/payment", async ({ params }) => {
    const one = client.actor(order, params.id);
    await one.pay();
    return one.read();
  });

  app.get("/orders/:id", async ({ params }, reply) => {
    const found = await client.actor(order, params.id).read();
    return reply.code(found.status === "new" ? 404 : 200).send(found);
  });

  app.get("/stock", () => client.actor(stock, "main").list());

  app.setErrorHandler((error, _request, reply) => {
    if (error instanceof Rejection) return reply.code(409).send({ code: error.code, details: error.details });
    if (error.statusCode < 500) return reply.code(error.statusCode).send({ message: error.message });
    console.error(error);
    return reply.code(503).send({ message: "The request may have taken effect. Repeat it." });
  });
  return app;
}
