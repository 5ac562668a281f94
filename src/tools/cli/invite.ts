/** `conclave invite`: prints one string with which a new node can join a running cluster. */

import type { Command } from "commander";
import { createInvitation, portOf } from "../../platform/config/index.ts";
import { invalidArgument } from "../../platform/errors.ts";
import { isAccessSecret } from "../../platform/security/secret.ts";
import { readOwnSecret } from "../../platform/security/secret-variables.ts";
import { CONFIG_OPTION, configOf } from "./processes/cluster.ts";
import { connectToCluster } from "./processes/connect.ts";

export const define = (command: Command) =>
  command
    .description(
      "Prints an invitation for a new node: the secret, the settings and the addresses of the cluster. Keep it " +
        "secret.",
    )
    .addOption(CONFIG_OPTION)
    .addHelpText(
      "after",
      `
On the new host, set CONCLAVE_SECRET to it, and start the node with an id and the URL at which others reach it:

  CONCLAVE_SECRET=... npx --no-install conclave node --id n4 --url ws://10.0.0.4:7101`,
    );

/** Adds the default port to a URL without a port. The log omits that port, but a configuration has to name it. */
const withPort = (url: string): string => url.replace(/^(wss?:\/\/(?:\[[^\]]*\]|[^/:]+))(?=\/|$)/, `$1:${portOf(url)}`);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const secret = readOwnSecret();
  if (secret === undefined || isAccessSecret(secret))
    throw invalidArgument("Set CONCLAVE_SECRET to the secret of the cluster. Without a secret, use --join.");
  const config = await configOf(values.config);
  const client = await connectToCluster(config);
  try {
    const members = await client.cluster.members();
    console.log(
      createInvitation({ ...config, nodes: members.map(({ id, url }) => ({ id, url: withPort(url) })) }, secret),
    );
  } finally {
    await client.close();
  }
}
