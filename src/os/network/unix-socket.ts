/**
 * WebSockets over a Unix socket, for processes that share a folder but no loopback interface, as containers on one host
 * do. The connections are not encrypted, so the folder must be closed to other users.
 */

import * as fsp from "node:fs/promises";
import * as net from "node:net";
import * as path from "node:path";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";
import type { Network } from "../../base/environment.ts";
import { createSocket, withSocketAddress } from "../disk/socket-file.ts";
import { exists } from "../process/host.ts";
import { connectWebSocket } from "./connect.ts";
import { listen } from "./network.ts";

const SCHEME = "unix:";
/** The interval at which a listener checks that the file of its socket exists. */
const CHECK_MS = 1_000;

export const toUnixSocketUrl = (file: string): string => SCHEME + file;

/** Like `Network.connect`, but also takes the result of `toUnixSocketUrl`. */
export const connectToPortOrSocket: Network["connect"] = (url, options, handlers) => {
  if (!url.startsWith(SCHEME)) return connectWebSocket(url, options, handlers);
  const { dir, base } = path.parse(url.slice(SCHEME.length));
  const open = (address: string): Promise<net.Socket> =>
    new Promise((resolve, reject) => {
      const connection = net.connect({ path: address }, () => resolve(connection)).on("error", reject);
    });
  return connectWebSocket("ws://localhost", options, handlers, (_options, done) => {
    withSocketAddress(dir, base, open).then((connection) => done(null, connection), done);
  });
};

/**
 * Returns a `Network.listen` whose listener also has a socket. It creates the socket again if the file is deleted. A
 * failure to create the socket, as on a full disk, is retried, and does not affect the port.
 */
export const listenOnPortAndSocket =
  (file: string): Network["listen"] =>
  async (options, accept) => {
    const { port, serveLocal, close } = await listen(options, accept);
    const create = (): Promise<net.Server | null> =>
      createSocket(path.dirname(file), path.basename(file), serveLocal).catch(() => null);
    const closing = new AbortController();
    const keep = async (server: net.Server | null): Promise<void> => {
      while (!closing.signal.aborted) {
        await sleep(standardClock, CHECK_MS, closing.signal);
        if (closing.signal.aborted || (await exists(file))) continue;
        server?.close(); // Its connections stay open.
        server = await create();
      }
      server?.close();
      await fsp.rm(file, { force: true }).catch(() => {});
    };
    const kept = keep(await create());
    return {
      port,
      close: () => {
        closing.abort();
        return kept.then(close);
      },
    };
  };
