/** A disk that stalls stops neither the event loop of a program nor its own use of the thread pool. */

import { execFileSync } from "node:child_process";
import { lookup } from "node:dns/promises";
import * as fs from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { connect, join } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecret } from "../../src/security/secret.ts";
import { NO_SHELL } from "../support/platform.ts";
import { suite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";

const tests = suite("join: stalled disk");
const test = tests.skipIf(NO_SHELL);
const folder = await fs.mkdtemp(path.join(os.tmpdir(), "conclave-stalled-"));
tests.after(() => fs.rm(folder, { recursive: true }));

/** A named pipe stalls its readers until it has a writer. */
function createPipe(name: string): string {
  execFileSync("mkfifo", [path.join(folder, name)]);
  return path.join(folder, name);
}

test("any number of stalled operations leave threads for the files and DNS lookups of the program", async () => {
  const pipe = createPipe("data");
  const stalled = Array.from({ length: 8 }, () => realEnvironment.disk.open(pipe, "reading"));
  await Promise.all([fs.stat(folder), lookup("localhost")]);
  const writer = await fs.open(pipe, "w");
  for (const file of await Promise.all(stalled)) await file.close();
  await writer.close();
});

test("the program runs on while join and connect wait for the file with their secret", async () => {
  const [port] = await choosePorts(1);
  const url = `ws://127.0.0.1:${port}`;
  const secret = createSecret();
  const withSecretFile = async <T>(name: string, start: () => Promise<T>): Promise<T> => {
    const pipe = createPipe(name);
    process.env["CONCLAVE_SECRET_FILE"] = pipe;
    try {
      return (await Promise.all([start(), fs.writeFile(pipe, secret)]))[0];
    } finally {
      delete process.env["CONCLAVE_SECRET_FILE"];
    }
  };
  await using node = await withSecretFile("node", () => join({ id: "a", peers: { a: url }, dataDir: folder }));
  await using client = await withSecretFile("client", () => connect({ nodes: [url] }));
  await client.put("a", node.id, { timeoutMs: 60_000 });
});

tests.run();
