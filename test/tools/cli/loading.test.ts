/** Each process of the demo loads only the code that it runs, because loading takes most of the time of its start. */

// @slow @node-only

import { execFile } from "node:child_process";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: loading");

/** Prints the files that the process loads, and at its exit the modules of Node. */
const HOOK = `import { registerHooks } from "node:module";
  registerHooks({ load: (url, context, next) => (console.error(url), next(url, context)) });
  process.on("exit", () => console.error(process.moduleLoadList.join("\\n")));`;

/** The library behind `fetch`, and the code that only a command with `--data-dir` or `--postgres` runs. */
const UNUSED = /deps\/undici|src\/(join\/(one-host|takeover|thread)|backends\/.*\/(index|tables)|adapters)/;
const CLIENT = /src\/(client|features\/client|tools\/cli\/(page\/|repl\/(commands|repl)))/;
const NODE = /src\/(raft\/step|storage\/wal|server\/node)/;

const PROCESSES = [
  { command: "start", forbidden: [CLIENT, NODE, /src\/(features|transport\/link)\//, /\/ws\//], maxFiles: 65 },
  { command: "directory", forbidden: [CLIENT, NODE, /src\/(features|storage)\//], maxFiles: 125 },
  { command: "node", forbidden: [CLIENT, /src\/.*\/(caller|worker|host)\//], maxFiles: 418 },
  { command: "client", forbidden: [NODE, /src\/storage\//], maxFiles: 449 },
];

for (const { command, forbidden, maxFiles } of PROCESSES) {
  test(`\`${command}\` starts with only its own code`, async () => {
    const script = path.join(PROJECT, "scripts", "conclave.ts");
    const args = ["--import", `data:text/javascript,${encodeURIComponent(HOOK)}`, script, command, "--help"];
    const { stderr } = await promisify(execFile)(process.execPath, args);
    const loaded = stderr.split("\n").map((line) => line.replace(pathToFileURL(PROJECT).href, ""));
    const commands = loaded.flatMap(
      (file) => /^\/src\/tools\/cli\/(start|directory|node|client)\.ts/.exec(file)?.[1] ?? [],
    );
    assert.equal(commands, [command]);
    assert.equal(
      loaded.filter((file) => [UNUSED, ...forbidden].some((pattern) => pattern.test(file))),
      [],
    );
    const { length } = loaded.filter((file) => file.startsWith("/src/"));
    assert.ok(length <= maxFiles, `it loads ${length} source files`);
  });
}

test.run();
