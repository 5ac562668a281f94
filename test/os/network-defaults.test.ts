/** Threads reach and trust the same servers as their program. `backends/postgres/settings.test.ts` has the node's thread. */

// @slow

import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { createServer } from "node:tls";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import * as assert from "uvu/assert";
import { createAuthority, folder, hasOpenSsl } from "../support/authority.ts";
import { runtime } from "../support/network.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("os: the network defaults of threads");

const SOURCES = new URL("../../src/", import.meta.url).href;
const JOB_FILE = path.join(folder, "job.mjs");

/** Runs as a job in a thread, and returns what that thread makes of a server. */
const JOB = `
  import dns from "node:dns";
  import net from "node:net";
  import tls from "node:tls";
  export default async ({ data: port }) => {
    const result = await new Promise((resolve) => {
      const socket = tls.connect({ host: "127.0.0.1", port }, () => resolve("trusted"));
      socket.on("error", () => resolve("distrusted"));
    });
    return [result, dns.getDefaultResultOrder(), net.getDefaultAutoSelectFamily()].join();
  };`;

const programOf = (setUp: string, port: number): string => `
  import dns from "node:dns";
  import net from "node:net";
  import tls from "node:tls";
  import { testCluster } from "${SOURCES}tools/testing/index.ts";
  ${setUp};
  dns.setDefaultResultOrder("ipv6first");
  net.setDefaultAutoSelectFamily(false);
  const queue = (await testCluster({ nodes: 1 })).client.queue("checks");
  queue.work(new URL("${pathToFileURL(JOB_FILE)}"));
  console.log(await queue.result(await queue.push(${port})));
  process.exit();`;

for (const way of runtime === "node" ? ["a call", "--use-openssl-ca"] : ["a call"]) {
  test
    .skipIf(hasOpenSsl ? null : "openssl is missing")
    .slow(
      `a job's thread has the program's order of addresses, and trusts an authority that was added by ${way}`,
      async () => {
        const { cert = "", key = "", ca = "" } = createAuthority("private")("server");
        const server = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (socket) =>
          socket.on("error", () => {}),
        );
        afterTest(() => void server.close());
        await once(server.listen(0, "127.0.0.1"), "listening");
        const isCall = way === "a call";
        const setUp = isCall ? `tls.setDefaultCACertificates([${JSON.stringify(readFileSync(ca, "utf8"))}])` : "";
        writeFileSync(JOB_FILE, JOB);
        const program = programOf(setUp, (server.address() as AddressInfo).port);
        const flags = { node: [...(isCall ? [] : [way]), "--input-type=module", "-e"], deno: ["eval"], bun: ["-e"] }[
          runtime
        ];
        const env = { ...process.env, ...(!isCall && { SSL_CERT_FILE: ca }) };
        const { stdout } = await promisify(execFile)(process.execPath, [...flags, program], { env });
        assert.is(stdout, "trusted,ipv6first,false\n");
      },
    );
}

test.run();
