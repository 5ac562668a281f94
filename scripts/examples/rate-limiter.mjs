/**
 * An HTTP service whose processes share one rate limit: start `PORT=8080 node scripts/examples/rate-limiter.mjs` several times,
 * each with another PORT. NODES can name the nodes of the cluster.
 */

import { createServer } from "node:http";
import { connect, hasCode } from "../../src/index.ts"; // In your program: "conclave".

const client = await connect({ nodes: (process.env["NODES"] ?? "ws://127.0.0.1:7101").split(",") });
/** Each user can make three requests at once, and three more per minute. */
const limiter = client.rateLimiter("example", { limit: 3, windowMs: 60_000 });

const server = createServer(async (request, response) => {
  const user = request.headers["x-user"]?.toString() ?? request.socket.remoteAddress ?? "";
  try {
    const { allowed, remaining, retryAfterMs } = await limiter.take(user, 1, { timeoutMs: 2_000 });
    response.setHeader("ratelimit-remaining", remaining);
    if (!allowed) response.setHeader("retry-after", Math.ceil(retryAfterMs / 1_000));
    response.writeHead(allowed ? 200 : 429).end(allowed ? "welcome\n" : "too many requests\n");
  } catch (error) {
    // If the cluster is unavailable, this service rejects the request. Your service may prefer to allow it.
    response.writeHead(hasCode(error, "NO_LEADER") ? 503 : 500).end(`${error}\n`);
  }
});
server.listen(Number(process.env["PORT"] ?? 8080), "127.0.0.1", () => console.log("listening"));

process.on("SIGTERM", () => {
  server.closeAllConnections();
  server.close(() => void client.close());
});
