/** Invalid data on every port of a running cluster. */

// @heavy

import { connect as connectTcp } from "node:net";
import * as assert from "uvu/assert";
import { WebSocket } from "ws";
import { suite } from "../support/suite.ts";
import { type Cluster, withCluster } from "./cluster.ts";

const test = suite("end-to-end: invalid data");

const ROUNDS = 20;

/** Sends a message on a new connection, and returns the close code. */
function closedAfter(url: string, message: Uint8Array | string): Promise<number> {
  return new Promise((resolve) => {
    const socket = new WebSocket(url, { perMessageDeflate: false });
    socket.on("open", () => socket.send(message));
    socket.on("error", () => {});
    socket.on("close", (code) => resolve(code));
  });
}

/** Sends bytes that are not WebSocket, and waits until the connection is closed. */
function sendRawBytes(url: string, bytes: Uint8Array): Promise<void> {
  const { hostname, port } = new URL(url);
  return new Promise((resolve) => {
    const socket = connectTcp(Number(port), hostname, () => socket.write(bytes));
    socket.on("error", () => {});
    socket.on("close", () => resolve());
    socket.resume();
  });
}

const noise = (length: number, seed: number): Uint8Array =>
  Uint8Array.from({ length }, (_, i) => (Math.imul(i + 1, 2654435761) ^ Math.imul(seed + 1, 40503)) >>> 13);

const urlsOf = (cluster: Cluster): string[] => [cluster.directoryUrl, ...cluster.urls.values()];

test.slow(
  "a server closes connections that send invalid, oversized or text frames, and keeps serving its clients",
  () =>
    withCluster(
      3,
      async (cluster) => {
        const client = await cluster.client();
        let isWriting = true;
        const writing = (async () => {
          let written = 0;
          for (; isWriting; written++) await client.put("k", String(written));
          return written;
        })();
        for (const url of urlsOf(cluster)) {
          for (let i = 0; i < ROUNDS; i++) assert.is(await closedAfter(url, noise(1 + i * 7, i)), 1002, "garbage");
          assert.is(await closedAfter(url, "hello"), 1003, "text");
          // The server does not read the rest, so the sender can see the reset before the close code.
          assert.ok([1006, 1009].includes(await closedAfter(url, new Uint8Array(2_000_000))), "oversized");
          await sendRawBytes(url, noise(500, 1));
        }
        isWriting = false;
        const written = await writing;
        assert.ok(written > 0);
        assert.is((await client.get("k"))?.value, String(written - 1));
        const processes = [cluster.directory, ...cluster.nodes.values()];
        for (const running of processes) assert.is(running?.child.exitCode, null, "every process still runs");
        for (const { process: name, type } of processes.flatMap((running) => running?.lines ?? [])) {
          assert.is.not(type, "handler-failed", name);
        }
      },
      { limits: { maxValueBytes: 500_000, maxMessageBytes: 1_500_000 } },
    ),
);

test("a node rejects the connections of web pages, also of an origin that its gateway allows", () =>
  withCluster(
    1,
    async (cluster) => {
      const url = cluster.urls.get("n1") ?? "";
      const open = (origin: string): Promise<string> =>
        new Promise((resolve) => {
          const socket = new WebSocket(url, { origin });
          socket.on("open", () => {
            socket.terminate();
            resolve("open");
          });
          socket.on("error", (error) => resolve(error.message));
        });
      assert.match(await open("http://evil.example"), "403");
      assert.match(await open("http://good.example"), "403");
    },
    { allowedOrigins: ["http://good.example"] },
  ));

test.run();
