/** The programs of the guide for `Deno.serve` and `Bun.serve`, and the least permissions of Deno. */

// @full-tier @node-only

import { mkdirSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { createSecret } from "../../src/index.ts";
import type { Running } from "../end-to-end/cluster.ts";
import { hasTerminal } from "../end-to-end/terminal.ts";
import { PROJECT } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { argumentsOf, binOf, DENO_REPLICA, post, programOf, start } from "./guide.ts";
import { installProject, removeAll, writeFiles } from "./project.ts";

const DENO = binOf(PROJECT, "deno");
const BUN = binOf(PROJECT, "bun");
const READY = '\nconsole.log("ready");';
const ONE_HOST = argumentsOf("deno run --allow-net --allow-read=.conclave");
const REPLICA = argumentsOf(DENO_REPLICA);
const PEERS = argumentsOf("deno run --allow-net --allow-read=data");
const CLIENT = argumentsOf("deno run --allow-net=");

const test = suite("deployments: Deno and Bun");
test.after(removeAll);
let installed: Promise<string> | undefined;

/** Returns a new folder in the project. */
async function createFolder(name: string): Promise<string> {
  installed ??= installProject("runtimes");
  const folder = path.join(await installed, name);
  mkdirSync(folder);
  return folder;
}

async function ready(running: Running): Promise<Running> {
  await running.text(/^ready/m);
  return running;
}

/** Starts a program of the guide on a free port. */
async function serve(folder: string, command: string, args: readonly string[], env = {}) {
  const [port = 0] = await freePorts(1);
  const file = args.at(-1) ?? "";
  writeFiles(folder, { [file]: programOf(file).replace("3000", `${port}`) + READY });
  return { port, running: await ready(start(command, args, folder, env)) };
}

const SERVERS = [
  { name: "Deno.serve", command: DENO, args: ONE_HOST },
  { name: "Bun.serve", command: BUN, args: ["bun-server.js"] },
];

for (const { name, command, args } of SERVERS) {
  test.slow(`processes with ${name} share a node, take over after a kill, and stop in order`, async () => {
    // Its absolute path is too long for a socket.
    const folder = await createFolder(name.padEnd(100, "-"));
    const first = await serve(folder, command, args);
    const second = await serve(folder, command, args);
    assert.equal([await post(first.port), await post(second.port)], [1, 2]);
    await first.running.kill("SIGKILL");
    assert.is(await post(second.port), 3);
    await second.running.kill("SIGTERM");
    assert.is((await second.running.exited).code, 0);
    assert.not.match(second.running.errors, /Error|permi/);
  });
}

test.slow("join and createGateway reject the server of Deno.serve or Bun.serve, and name the remedy", async () => {
  const folder = await createFolder("shared-server");
  writeFiles(folder, {
    "main.js": `
      import { connect, createGateway, join } from "conclave";
      const fetch = () => new Response();
      const server = globalThis.Deno?.serve({ port: 0 }, fetch) ?? Bun.serve({ port: 0, fetch });
      await createGateway(await connect({ nodes: ["ws://127.0.0.1:1"] }), { server }).catch(console.error);
      await join({ id: "a", peers: { a: "ws://127.0.0.1:1" }, dataDir: "data", server });`,
  });
  for (const running of [start(DENO, PEERS, folder), start(BUN, ["main.js"], folder)]) {
    await running.exited;
    for (const name of ["createGateway", "join"]) {
      assert.match(running.errors, new RegExp(`"server" of ${name} .* Deno.serve or Bun.serve, .*@hono/node-server`));
    }
  }
});

test.slow("each permission in the guide is needed, and the error without it names its flag", async () => {
  const folder = await createFolder("missing");
  const programs = [
    { args: ONE_HOST, options: "" },
    { args: REPLICA, options: `{ discover: "127.0.0.1:${await freePorts(1)}" }` },
    { args: PEERS, options: `{ id: "a", peers: { a: "ws://127.0.0.1:${await freePorts(1)}" }, dataDir: "data" }` },
  ];
  for (const { args, options } of programs) {
    const print = "(error) => console.log(error.code, error.message)";
    const text = `import { join } from "conclave"; await join(${options}).then((node) => node.close(), ${print});`;
    writeFiles(folder, { [args.at(-1) ?? ""]: text });
    for (const flag of args.filter((one) => one.startsWith("--allow-"))) {
      const running = start(
        DENO,
        args.filter((one) => one !== flag),
        folder,
      );
      await running.exited;
      const expected = new RegExp(`^(CONFIG_INVALID|SECRET_INVALID) .*Run it with .*${flag.split("=")[0]}`);
      assert.match(running.output + running.errors, expected);
    }
  }
});

test.slow("nodes with peers and a secret, and their client, run with the permissions in the guide", async () => {
  const folder = await createFolder("peers");
  const ports = await freePorts(2);
  const [a, b] = ports.map((port) => `ws://127.0.0.1:${port}`);
  writeFiles(folder, {
    "main.js": `
      import { join } from "conclave";
      await join({ id: Deno.args[0], peers: ${JSON.stringify({ a, b })}, dataDir: "data" });${READY}`,
    "client.js": `
      import { connect } from "conclave/client";
      await using client = await connect({ nodes: ["${a}", "${b}"], timeoutMs: 60_000 });
      await client.queue("reports").schedule("daily", {}, { cron: "0 2 * * *" });
      console.log(String(await client.counter("visits").add()));`,
  });
  const env = { CONCLAVE_SECRET: createSecret() };
  const hosts = `--allow-net=${ports.map((port) => `127.0.0.1:${port}`)}`;
  for (const count of [1, 2]) {
    const nodes = await Promise.all(["a", "b"].map((id) => ready(start(DENO, [...PEERS, id], folder, env))));
    const client = start(DENO, CLIENT.with(1, hosts), folder, env);
    await client.exited;
    assert.is(client.output + client.errors, `${count}\n`);
    assert.equal(
      nodes.map(({ errors }) => errors).filter((text) => /permi|NotCapable/i.test(text)),
      [],
    );
    await Promise.all(nodes.map((node) => node.kill("SIGKILL")));
  }
});

if (!hasTerminal) test.skipSlow("Deno asks for no other permission", "this host has no `script` command");
else {
  test.slow("at a terminal, Deno asks for no permission beside those in the guide", async () => {
    const folder = await createFolder("terminal");
    const programs = [
      { args: ONE_HOST, options: "" },
      { args: PEERS, options: `{ id: "a", peers: { a: "ws://127.0.0.1:${await freePorts(1)}" }, dataDir: "data" }` },
    ];
    for (const { args, options } of programs) {
      const text = `import { join } from "conclave"; await using node = await join(${options});`;
      writeFiles(folder, { [args.at(-1) ?? ""]: `${text} await node.client.put("a", "b");${READY}` });
      const running = start("script", ["-qec", [DENO, ...args].join(" "), "/dev/null"], folder);
      await running.text(/ready|Deno requests/);
      assert.not(running.output.includes("Deno requests"), running.output);
      assert.is((await running.exited).code, 0);
    }
  });
}

test.run();
