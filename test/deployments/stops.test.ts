/** The ways in which programs end their process, at the end of a blue/green deployment. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { type Command, PROJECT } from "../end-to-end/cluster.ts";
import { suite } from "../support/suite.ts";
import { deploy, OPTIONS } from "./blue-green.ts";
import { binOf, start } from "./guide.ts";
import { installProject, removeAll, writeFiles } from "./project.ts";

const RUNTIMES = {
  Node: [process.execPath, []],
  Deno: [binOf(PROJECT, "deno"), ["run", "--allow-all"]],
  Bun: [binOf(PROJECT, "bun"), []],
} satisfies Record<string, Command>;
type Runtime = keyof typeof RUNTIMES;

const test = suite("deployments: replicas that stop");
test.after(removeAll);
let installed: Promise<string> | undefined;

function getProject(): Promise<string> {
  installed ??= installProject("stops");
  return installed;
}

const programOf = (after: string, options = ""): string => `
  import { createServer } from "node:http";
  import process from "node:process";
  import { join } from "conclave";

  const server = createServer().listen(0, "127.0.0.1");
  await join({ ...${OPTIONS}, ${options} });
  ${after}
  console.log("joined");`;

async function deployProgram(runtime: Runtime, program: string, count = 1) {
  const project = await getProject();
  writeFiles(project, { "blue.js": program });
  const [command, args] = RUNTIMES[runtime];
  return deploy(project, count, (env) => start(command, [...args, "blue.js"], project, env));
}

/** @param end the exit code, or the signal by which the program has to end */
async function checkStop(runtime: Runtime, program: string, end: number | string, count = 1): Promise<void> {
  const { blue, checkHandOver } = await deployProgram(runtime, program, count);
  await Promise.all(blue.map((running) => running.kill("SIGTERM")));
  for (const { exited, errors } of blue)
    assert.is(await exited.then(({ code, signal }) => signal ?? code), end, errors);
  await checkHandOver();
}

const EXIT = 'process.on("SIGTERM", () => server.close(() => process.exit(7)));';
const SIGNAL = 'process.kill(process.pid, "SIGTERM")';

for (const runtime of ["Node", "Deno", "Bun"] as const) {
  test.slow(`on ${runtime}, three replicas that call process.exit at SIGTERM give their votes away`, () =>
    checkStop(runtime, programOf(EXIT), 7, 3),
  );

  test.slow(`on ${runtime}, a replica without a thread says at process.exit that it keeps its vote`, async () => {
    const program = programOf('process.on("SIGTERM", () => process.exit());', "thread: false");
    for (const running of (await deployProgram(runtime, program)).blue) {
      await running.kill("SIGTERM");
      assert.is(running.errors.match(/without giving its vote away/g)?.length, 1, running.errors);
    }
  });

  test.slow(`on ${runtime}, a second signal ends the process only after the replica has left`, () => {
    const listener = `process.once("SIGTERM", () => server.close(() => ${SIGNAL}));`;
    return checkStop(runtime, programOf(listener, "thread: false"), "SIGTERM");
  });

  test.slow(`on ${runtime}, a replica leaves at repeated signals that begin before join has resolved`, async () => {
    const { startAnother, client } = await deployProgram(runtime, programOf(""));
    const onEvent = `onEvent: ({ type }) => type === "configuration-changed" && ${SIGNAL} && setInterval(() => ${SIGNAL}, 1)`;
    writeFiles(await getProject(), { "blue.js": programOf("", `thread: false, ${onEvent}`) });
    const running = startAnother();
    assert.is((await running.exited).signal, "SIGTERM", running.errors);
    assert.is((await client.cluster.members()).length, 2);
  });
}

for (const runtime of ["Node", "Deno"] as const) {
  test.slow(`on ${runtime}, a listener that ends the process if it is the last one waits for the replica`, () => {
    const listener = `process.on("SIGTERM", function end() {
      if (process.listenerCount("SIGTERM") === 1) process.off("SIGTERM", end), ${SIGNAL};
    });`;
    return checkStop(runtime, programOf(listener, "thread: false"), "SIGTERM");
  });
}

test.slow("a replica gives its vote away at Deno.exit", () =>
  checkStop("Deno", programOf('Deno.addSignalListener("SIGTERM", () => Deno.exit(7));'), 7),
);

test.slow("a replica gives its vote away at an uncaught error", () =>
  checkStop("Node", programOf('process.on("SIGTERM", () => { throw new Error("a bug"); });'), 1),
);

test.run();
