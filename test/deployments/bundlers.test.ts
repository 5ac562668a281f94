/** A bundle of a program with a node runs without node_modules, and needs no options of the bundler. */

// @full-tier @node-only

import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { createProject, PROJECT } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { binOf } from "./guide.ts";
import { installProject, removeAll, run } from "./project.ts";

/** Uses sockets with TLS, and the parts that are loaded late. */
const PROGRAM = `
import { ConclaveError, connect, createSecret, join, defineActor, Rejection } from "conclave";

const shop = defineActor({
  name: "shop",
  state: () => ({}),
  methods: { buy() { throw new Rejection("SOLD_OUT"); } },
});

async function main() {
  const [url, secureUrl] = process.argv.slice(2);
  const plain = await join({ id: "a", peers: { a: url }, dataDir: "plain" });
  await plain.close();

  const secret = createSecret();
  const node = await join({ id: "a", peers: { a: secureUrl }, dataDir: "secure", secret, actors: [shop] });
  const client = await connect({ nodes: [secureUrl], secret });
  await client.put("large", "x".repeat(100_000));
  await client.queue("reports").schedule("daily", {}, { cron: "0 2 * * *" });
  console.log(JSON.stringify({
    length: (await client.get("large")).value.length,
    isConclaveError: await client.increment("large").catch((error) => error instanceof ConclaveError),
    isRejection: await client.actor(shop, "a").buy().catch((error) => error instanceof Rejection),
  }));
  await client.close();
  await node.close();

  const alone = await join({ oneHost: true });
  await alone.client.put("greeting", "hello");
  await alone.close();
}
main();
`;
const EXPECTED = { length: 100_000, isConclaveError: true, isRejection: true };

const NODE = [process.execPath];
const BUNDLES = [
  { file: "esm.mjs", flags: ["--format=esm"], runtime: NODE },
  { file: "minified.mjs", flags: ["--format=esm", "--minify"], runtime: NODE },
  // With conditions of its own, esbuild no longer sets the condition "module".
  { file: "conditions.mjs", flags: ["--format=esm", "--conditions=production"], runtime: NODE },
  { file: "common.cjs", flags: ["--format=cjs"], runtime: NODE },
  { file: "deno.mjs", flags: ["--format=esm"], runtime: [binOf(PROJECT, "deno"), "run", "--allow-all"] },
  { file: "bun.mjs", flags: ["--format=esm"], runtime: [binOf(PROJECT, "bun"), "--no-install"] },
];

const test = suite("deployments: bundlers");
test.after(removeAll);
let installed: Promise<string> | undefined;

for (const { file, flags, runtime } of BUNDLES) {
  const [command = "", ...args] = runtime;
  test.slow(`a bundle of esbuild with ${flags.join(" ")} runs on ${path.basename(command)}`, async () => {
    installed ??= installProject("bundled", { packages: pinned("esbuild"), files: { "main.js": PROGRAM } });
    const project = await installed;
    const target = createProject(file);
    const bundle = path.join(target, file);
    const options = ["--bundle", "--platform=node", ...flags, `--outfile=${bundle}`];
    const build = ["main.js", ...options];
    await run(binOf(project, "esbuild"), build, project);
    const urls = (await freePorts(2)).map((port) => `ws://127.0.0.1:${port}`);
    assert.equal(JSON.parse(await run(command, [...args, bundle, ...urls], target)), EXPECTED);
  });
}

// This bundler has the same conditions as Node, so it takes the installed dependencies instead of the copies.
test.slow("a bundle of `bun build --target=node` runs on node", async () => {
  const project = await installProject("bundled-by-bun", { files: { "main.js": PROGRAM } });
  const target = createProject("bun-build");
  const bundle = path.join(target, "main.mjs");
  await run(binOf(PROJECT, "bun"), ["build", "main.js", "--target=node", `--outfile=${bundle}`], project);
  const urls = (await freePorts(2)).map((port) => `ws://127.0.0.1:${port}`);
  assert.equal(JSON.parse(await run(process.execPath, [bundle, ...urls], target)), EXPECTED);
});

test.run();
