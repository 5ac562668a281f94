/**
 * A program that calls `join` with the options in OPTIONS, and runs until its parent disconnects. It uses the built
 * package, because Node needs more time and memory to load TypeScript.
 */

const { join } = await import(new URL("../../../dist/index.js", import.meta.url));
const { url, ...options } = JSON.parse(process.env.OPTIONS);
if (url !== undefined) {
  const { postgres } = await import(new URL("../../../dist/backends/postgres/index.js", import.meta.url));
  options.storage = postgres(url);
}

process.once("disconnect", () => process.exit(1));
const node = await join(options);
await node.client.get("ready", { timeoutMs: 600_000 });
process.send("ready");
