/** The role `web`: adds tickets, and forwards their streams. It stores nothing, so any process can serve any page. */

import { createHash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

const PAGE = readFileSync(new URL("page.html", import.meta.url));
const KEPT = { removeOnComplete: { ageMs: 86_400_000 }, removeOnFail: { ageMs: 86_400_000 } };

/** Replace this by your login. Here each browser is a user. Jobs have only a hash, because operators can read them. */
function findUser({ headers }) {
  const cookie = /(?:^|; )visitor=([\w-]{36})/.exec(headers.cookie ?? "")?.[1];
  return cookie && createHash("sha256").update(cookie).digest("hex");
}

async function addTicket(tickets, user, request, response) {
  const { "content-length": length, "idempotency-key": key = randomUUID() } = request.headers;
  if (!(Number(length) <= 4_000) || key.length > 100) return response.writeHead(413).end();
  // A request that got no response may still have added its job. Repeating it with the same key adds no second job.
  const deduplication = { id: `${user} ${key}`, ttlMs: 600_000 };
  const id = await tickets.push({ user, question: await text(request) }, { deduplication, ...KEPT });
  response.writeHead(202, { "content-type": "text/plain" }).end(id);
}

/** Sends server-sent events. The last one has the outcome, because `EventSource` hides the status of a response. */
async function sendStreams(tickets, user, query, response, signal) {
  const id = query.get("ticket") ?? "";
  const job = await tickets.getJob(id, { signal });
  const end = (outcome) => response.end(`event: end\ndata: ${outcome}\n\n`);
  const headers = { "content-type": "text/event-stream", "cache-control": "no-store", "x-accel-buffering": "no" };
  response.writeHead(200, headers).flushHeaders();
  if (!user || job?.data?.user !== user) return end("missing");
  // Proxies close a silent connection, and the page takes it for lost.
  const pings = setInterval(() => response.write("event: ping\ndata:\n\n"), 15_000);
  try {
    for await (const chunk of tickets.readStreams(id, { after: query.get("after"), signal })) {
      if (!response.write(`data: ${JSON.stringify(chunk)}\n\n`)) await once(response, "drain", { signal });
    }
    end((await tickets.getJob(id, { signal }))?.state ?? "missing"); // Not `failedReason`, which is not for users.
  } catch (error) {
    if (error.code !== "JOB_NOT_FOUND") throw error;
    end("missing");
  } finally {
    clearInterval(pings);
  }
}

async function respond(tickets, request, response, signal) {
  const [path, query] = request.url.split("?");
  const route = `${request.method} ${path}`;
  const user = findUser(request);
  if (route === "GET /") {
    // Behind TLS, add "Secure". With SameSite, another site can't add a ticket for this user.
    if (!user) response.setHeader("set-cookie", `visitor=${randomUUID()}; HttpOnly; SameSite=Lax; Max-Age=2592000`);
    return response.writeHead(200, { "content-type": "text/html", "cache-control": "no-store" }).end(PAGE);
  }
  if (route === "GET /streams") return sendStreams(tickets, user, new URLSearchParams(query), response, signal);
  if (route === "POST /tickets" && user) return addTicket(tickets, user, request, response);
  response.writeHead(route === "POST /tickets" ? 403 : 404).end();
}

export function serve(tickets) {
  const server = createServer((request, response) => {
    const closed = new AbortController();
    response.on("close", () => closed.abort());
    respond(tickets, request, response, closed.signal).catch((error) => {
      if (!closed.signal.aborted && server.listening) console.error(error);
      if (response.headersSent) response.destroy();
      else response.writeHead(503).end(); // The page tries again in both cases.
    });
  });
  const { PORT = "3000", HOST = "127.0.0.1" } = process.env;
  return server.listen(Number(PORT), HOST, () => console.log(`Open http://${HOST}:${server.address().port}`));
}
