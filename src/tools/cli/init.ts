/** `conclave init`: writes files that run a cluster with Docker, Kubernetes or systemd. */

import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import type { Command } from "commander";
import { readPath, readText } from "../../base/api/settings.ts";
import { invalidArgument } from "../../base/errors.ts";
import { TEMPLATES, TYPED_COMMAND } from "./processes/child.ts";

export const define = (command: Command) =>
  command
    .description("Writes files that run a cluster of three nodes, with regular backups.")
    .argument("<target>", "docker, kubernetes or systemd")
    .option("--name <name>", "the name of the cluster", readText, "shop")
    .option("--out <dir>", "the folder for the files; existing files are never replaced", readPath, ".")
    .addHelpText(
      "after",
      `
Targets:
  docker      a Dockerfile, and a compose file for one host
  kubernetes  a StatefulSet, and a CronJob for backups; "docker" writes the Dockerfile for their image
  systemd     a hardened unit for nodes, and a timer for backups`,
    );

interface Target {
  readonly files: readonly string[];
  /** A command to run before `next`, in the folder of the project. */
  readonly first?: string;
  /** The commands that start the cluster. */
  readonly next: readonly string[];
}

const TARGETS: Readonly<Record<string, Target>> = {
  docker: {
    files: ["Dockerfile", "Dockerfile.dockerignore", "compose.yaml"],
    next: [
      `echo "CONCLAVE_SECRET=$(${TYPED_COMMAND} secret)" >> .env`,
      "docker compose up --build --detach",
      "docker compose exec n1 node_modules/.bin/conclave client status",
    ],
  },
  kubernetes: {
    files: ["kubernetes.yaml", "kubernetes-backup.yaml", "kubernetes-restore.yaml"],
    first: `${TYPED_COMMAND} init docker --name shop && docker build --tag shop .  # Push the image, and write its name into all files.`,
    next: [
      // The secret goes through a pipe, because other users of the host can read the arguments of a command.
      `${TYPED_COMMAND} secret | kubectl create secret generic shop --from-file=secret=/dev/stdin`,
      "kubectl apply -f kubernetes.yaml -f kubernetes-backup.yaml",
    ],
  },
  systemd: {
    files: ["conclave@.service", "conclave-backup.service", "conclave-backup.timer"],
    next: [
      `${TYPED_COMMAND} secret | sudo install -m 600 /dev/stdin /etc/conclave.secret  # Copy this file to the other hosts.`,
      "sudo cp conclave@.service conclave-backup.* /etc/systemd/system",
      "sudo systemctl enable --now conclave@n1  # On each host, with the id of its node.",
      "sudo systemctl enable --now conclave-backup.timer  # On one host.",
    ],
  },
};

/** The name of the cluster in the templates. */
const TEMPLATE_NAME = /\bshop\b/g;
/** A name that Kubernetes accepts for a service, and that leaves space for a pod's number. */
const NAME = /^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$/;

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const { name, out } = command.opts();
  const [word] = command.processedArgs;
  const target = Object.hasOwn(TARGETS, word) ? TARGETS[word] : undefined;
  if (target === undefined) throw invalidArgument(`Use ${Object.keys(TARGETS).join(", ")}, not "${word}".`);
  if (!NAME.test(name))
    throw invalidArgument(`--name has to have lowercase letters, digits and dashes, not "${name}".`);
  const existing = target.files.find((file) => existsSync(path.join(out, file)));
  if (existing !== undefined) {
    throw invalidArgument(`${path.join(out, existing)} exists. Remove it, or choose another folder with --out.`);
  }
  mkdirSync(out, { recursive: true });
  const isProject = path.resolve(out) === path.resolve();
  // The build context is the folder of the project, because the image contains the project's packages.
  const project = path.relative(out, ".").replaceAll(path.sep, "/");
  const dockerfile = path.join(path.relative(".", out), "Dockerfile").replaceAll(path.sep, "/");
  const build = isProject ? "." : `{ context: "${project}", dockerfile: "${dockerfile}" }`;
  for (const file of target.files) {
    const template = readFileSync(path.join(TEMPLATES, file), "utf8");
    const text = template.replaceAll(TEMPLATE_NAME, name).replace("build: .", () => `build: ${build}`);
    writeFileSync(path.join(out, file), text, { flag: "wx" });
  }
  const { first, next: others } = target;
  const commands = [...(first === undefined ? [] : [first]), ...(isProject ? [] : [`cd ${out}`]), ...others];
  const next = commands.map((line) => line.replaceAll(TEMPLATE_NAME, name));
  console.log(`Created ${target.files.join(", ")}. To start the cluster:\n\n  ${next.join("\n  ")}`);
}
