/**
 * Chooses free ports for processes that are stopped and started again on the same port.
 *
 * Listening on port 0 would not work for that. The system would choose a port from the range for outgoing connections,
 * and such a connection could take the port while the process is down.
 */

import { createServer } from "node:net";

/** The range ends below 32,768, because systems use ports from 32,768 or 49,152 on for outgoing connections. */
const FIRST_PORT = 12_000;
const END_PORT = 32_000;
const BLOCK_SIZE = 32;

/** The ports of this process's newest block that were not handed out yet. */
const reserved: number[] = [];

/**
 * Returns ports on which no process listens. No port is returned twice, not even to another process that uses this
 * function.
 */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  while (ports.length < count) {
    if (reserved.length === 0) await reserveBlock();
    const port = reserved.shift();
    if (port !== undefined && (await canListen(port))) ports.push(port);
  }
  return ports;
}

/** Reserves a block of ports, by listening on the first port of the block until this process ends. */
async function reserveBlock(): Promise<void> {
  const blocks = Math.floor((END_PORT - FIRST_PORT) / BLOCK_SIZE);
  const start = Math.floor(Math.random() * blocks);
  for (let i = 0; i < blocks; i++) {
    const first = FIRST_PORT + ((start + i) % blocks) * BLOCK_SIZE;
    if (!(await canListen(first, { keepOpen: true }))) continue;
    for (let port = first + 1; port < first + BLOCK_SIZE; port++) reserved.push(port);
    return;
  }
  throw new Error("no free ports");
}

function canListen(port: number, { keepOpen = false }: { readonly keepOpen?: boolean } = {}): Promise<boolean> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(false));
    server.listen({ port, host: "127.0.0.1", exclusive: true }, () => {
      if (!keepOpen) server.close(() => resolve(true));
      else {
        server.unref();
        resolve(true);
      }
    });
  });
}
