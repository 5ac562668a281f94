/** Unix domain sockets in a folder, whose path can have any length. On Windows, they are named pipes. */

import { Buffer } from "node:buffer";
import * as fsp from "node:fs/promises";
import * as net from "node:net";
import * as path from "node:path";
import { nanoid } from "nanoid";

/** The longest address of a Unix socket. The system would truncate a longer path. */
const MAX_ADDRESS_BYTES = process.platform === "linux" ? 107 : 103;

type Accept = (connection: net.Socket) => void;

/**
 * Listens under another name, and then renames the socket. Otherwise the runtime would delete the file when the process
 * or worker thread ends, and the file of a lock's socket is the proof of that end.
 *
 * @param name ends with ".socket"
 */
export async function createSocket(folder: string, name: string, accept: Accept): Promise<net.Server> {
  // Both names have the same length, so either both fit into an address, or neither.
  const draft = process.platform === "win32" ? name : name.replace(/socket$/, "listen");
  const server = await withSocketAddress(folder, draft, (address) => listen(address, accept));
  try {
    if (draft !== name) await fsp.rename(path.join(folder, draft), path.join(folder, name));
    return server;
  } catch (error) {
    server.close();
    throw error;
  }
}

/**
 * Calls `use` with the address of a socket in a folder. If the path is too long for an address, uses a shorter path to
 * the same file.
 */
export async function withSocketAddress<T>(
  folder: string,
  name: string,
  use: (address: string) => Promise<T>,
): Promise<T> {
  if (process.platform === "win32") return use(`\\\\.\\pipe\\conclave-${name}`);
  const file = path.join(folder, name);
  if (Buffer.byteLength(file) <= MAX_ADDRESS_BYTES) return use(file);
  if ("Deno" in globalThis) {
    // Try a relative path first, because the methods below need far more permissions on Deno.
    const relative = path.relative(process.cwd(), file);
    if (Buffer.byteLength(relative) <= MAX_ADDRESS_BYTES) return use(relative);
  }
  if (process.platform !== "linux") {
    // The path of `os.tmpdir` is long on macOS. With a template here, @vercel/nft would deploy all files that match it.
    const link = ["/tmp/conclave", nanoid()].join("-");
    await fsp.symlink(path.resolve(folder), link);
    try {
      return await use(`${link}/${name}`);
    } finally {
      await fsp.unlink(link).catch(() => {});
    }
  }
  // Deno permits this only with --allow-all.
  const handle = await fsp.open(folder, "r");
  try {
    return await use(`/proc/self/fd/${handle.fd}/${name}`);
  } finally {
    await handle.close();
  }
}

const listen = (address: string, accept: Accept): Promise<net.Server> =>
  new Promise((resolve, reject) => {
    const server = net.createServer(accept);
    server.once("error", reject);
    // Without `exclusive`, a worker of `node:cluster` would let the primary process listen, which might outlive the
    // worker.
    server.listen({ path: address, exclusive: true }, () => {
      server.off("error", reject);
      // A failure to accept one connection must not end the process.
      server.on("error", () => {});
      server.unref();
      resolve(server);
    });
  });
