/** The project of a user, and the commands that the guide and the files of `conclave init` tell that user to type. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { createProject, PROJECT, pack } from "../../package/packed.ts";
import { suite } from "../../support/suite.ts";
import { removeAll, run } from "../project.ts";
import { baseSystem } from "./downloads.ts";
import { findSkipReason, Sandbox } from "./sandbox.ts";

/** Includes the downloads of a first run. */
const TIMEOUT_MS = 30 * 60_000;

/** Runs the only test of a file in a sandbox, with a project that has installed the tarball as the README says. */
export function testDeployment(
  name: string,
  programs: readonly string[],
  body: (sandbox: Sandbox, project: string) => Promise<void>,
  otherSkipReason: string | null = null,
): void {
  const test = suite("conclave init");
  const reason = findSkipReason(programs) ?? otherSkipReason;
  const inSandbox = async (): Promise<void> => {
    const project = createProject("shop");
    await run("npm", ["install", "--no-audit", "--no-fund", "--prefer-offline", await pack()], project);
    await Sandbox.use((sandbox) => {
      sandbox.profile = `cd ${project}; export NO_COLOR=1`;
      return body(sandbox, project);
    });
  };
  if (reason === null) test.slow(name, inSandbox, { timeoutMs: TIMEOUT_MS });
  else test.skipSlow(name, reason);
  test.after(removeAll);
  test.run();
}

/** Returns the first block of code in the guides for operators that contains a text. */
export function guideBlock(text: string): string {
  const guide = ["run-standalone-nodes", "deploy-with-containers", "monitor-a-cluster", "recover-from-a-failure"]
    .map((name) => readFileSync(path.join(PROJECT, "src/guides/how-to", `${name}.md`), "utf8"))
    .join("");
  const blocks = [...guide.matchAll(/^```\w+\n([\s\S]*?)^```$/gm)].map(([, code = ""]) => code);
  const block = blocks.find((code) => code.includes(text));
  assert.ok(block, `the guide has no block with "${text}"`);
  return block;
}

/** Runs `conclave init`. @returns the commands that it prints */
export async function init(sandbox: Sandbox, target: string): Promise<string[]> {
  const output = await sandbox.run(guideBlock("conclave init").replace("kubernetes", target));
  return [...output.matchAll(/^ {2}(.+)$/gm)].map(([, command = ""]) => command);
}

/** Returns the commands of the paragraph with this start, in the comment at the top of a generated file. */
export function commandsOf(project: string, file: string, start: string): string {
  const text = readFileSync(path.join(project, file), "utf8");
  const [, commands] = new RegExp(`^# ${start}.*\\n(?:# \\S.*\\n)*((?:# {3}.*\\n)+)`, "m").exec(text) ?? [];
  assert.ok(commands, `${file} has no commands after "${start}"`);
  // `set -e` would ignore a failure before `&&`.
  return commands.replaceAll(/^# +/gm, "").replaceAll(" && ", "\n");
}

/** Returns the name of the last backup that a text mentions. */
export function lastBackupIn(text: string): string {
  const name = text.match(/shop-\S+\.backup/g)?.at(-1);
  assert.ok(name, text);
  return name;
}

/** Lets podman stand in for the command `docker`, and gives it the image with which the Dockerfile starts. */
export async function installPodman(sandbox: Sandbox, project: string): Promise<void> {
  const [, image] =
    /^FROM (.*)$/m.exec(readFileSync(path.join(project, "node_modules/conclave/dist/cli/init/Dockerfile"), "utf8")) ??
    [];
  // The host may not allow higher limits than the test has.
  const settings = `[containers]
    default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
    [engine]
    runtime = "runc"
    cgroup_manager = "cgroupfs"
    events_logger = "file"
    [network]
    network_backend = "netavark"`;
  await sandbox.write("/etc/containers/containers.conf", settings);
  await sandbox.write(
    "/etc/containers/storage.conf",
    '[storage]\ndriver = "overlay"\ngraphroot = "/var/lib/containers"\nrunroot = "/run/containers"',
  );
  const docker = 'if [ "$1" = compose ]; then shift; exec docker-compose "$@"; fi; exec podman "$@"';
  await sandbox.write("/run/bin/docker", `#!/bin/sh\n${docker}\n`);
  sandbox.profile += "; PATH=/run/bin:$PATH";
  await sandbox.run(`chmod +x /run/bin/docker
    tar --create --directory ${await baseSystem()} . |
      podman import --change ENV=PATH=/usr/local/bin:/usr/bin:/bin - docker.io/library/${image}`);
}
