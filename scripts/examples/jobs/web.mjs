/**
 * The role `web`: adds jobs, and reports their state. It stores nothing, so each web process can report on any job.
 *
 *     curl localhost:3000/jobs --json '{"tenant": "Acme", "name": "book", "title": "Sales", "pages": 20}'  # {"id":"ID"}
 *     curl localhost:3000/jobs/ID                                                      # {"state":"waiting-children",...}
 *
 * Ids are random, and each request that has one can read its job. With logins, take the tenant from the login and not
 * from the request, because a user who chooses it gets any number of turns. Also check that `job.group` is that tenant.
 */

import { readFileSync } from "node:fs";
import Fastify from "fastify";
import { ConclaveError } from "../../../src/index.ts"; // In your program: "conclave".
import { tasks } from "./tasks.mjs";

const PAGE = readFileSync(new URL("page.html", import.meta.url));
const TEXT = { type: "string", minLength: 1, maxLength: 100 };
const schema = {
  headers: { type: "object", properties: { "idempotency-key": TEXT } },
  body: {
    type: "object",
    required: ["tenant", "name", "title", "pages"],
    properties: {
      tenant: TEXT,
      name: { enum: Object.keys(tasks) },
      title: TEXT,
      pages: { type: "integer", minimum: 1, maximum: 100 },
    },
  },
};

export async function start(queue) {
  const app = Fastify();
  app.get("/", (_request, reply) => reply.type("text/html").send(PAGE));

  app.post("/jobs", { schema }, async (request, reply) => {
    const { tenant, name, title, pages } = request.body;
    // A request that got no response, or 503, may still have added its job. Repeating it with the same key adds no
    // second job.
    const key = request.headers["idempotency-key"];
    const deduplication = key === undefined ? undefined : { id: JSON.stringify([tenant, key]), ttlMs: 600_000 };
    const chapter = (number) => ({ name: "report", data: { title: `${title} ${number}`, pages } });
    const children = name === "book" ? [1, 2, 3].map(chapter) : [];
    const id = await queue.push({ title, pages }, { name, group: tenant, children, deduplication });
    return reply.code(202).header("location", `/jobs/${id}`).send({ id });
  });

  app.get("/jobs/:id", async (request, reply) => {
    const job = await queue.getJob(request.params.id);
    if (job === null) return reply.code(404).send({ message: "There is no such job, or it has expired." });
    const flow = job.children === null ? null : await queue.getFlow(job.id);
    const { data, state, progress = 0, result } = job; // Not `failedReason`: error messages are not for users.
    return { title: data.title, state, progress, result, children: flow?.children.map(({ id }) => id) };
  });

  app.setErrorHandler((error, _request, reply) => {
    if (error.statusCode < 500) return reply.code(error.statusCode).send({ message: error.message });
    console.error(error);
    // For example, the cluster has no leader, or the queue is full.
    if (error instanceof ConclaveError) return reply.code(503).send({ message: "Try again later." });
    return reply.code(500).send({ message: "The server has failed." });
  });

  const { PORT = "3000", HOST = "127.0.0.1" } = process.env;
  console.log(await app.listen({ port: Number(PORT), host: HOST }));
  return {
    async stop() {
      // `close` waits for the requests in progress, but also for connections that browsers open in advance.
      setTimeout(() => app.server.closeAllConnections(), 3_000).unref();
      await app.close();
    },
  };
}
