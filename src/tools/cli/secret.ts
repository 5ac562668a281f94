/**
 * `conclave secret`: prints a new secret for a cluster, or one with fewer rights that is derived from the cluster's
 * secret.
 */

import { type Command, Option } from "commander";
import { readText } from "../../base/api/settings.ts";
import { invalidArgument } from "../../base/errors.ts";
import type { SecretGrant } from "../../security/rights.ts";
import { createSecret, deriveSecret, idOfSecret, parseSecret } from "../../security/secret.ts";
import { readOwnSecret } from "../../security/secret-variables.ts";
import { integerOption } from "./processes/command.ts";

const DAY_MS = 86_400_000;
const MAX_DAYS = 36_500;

export const define = (command: Command) =>
  command
    .description(
      "Without options, prints a new secret for a cluster. Set CONCLAVE_SECRET to it on every node, and links are " +
        "encrypted.\n\n" +
        "With --client, --read or --admin, prints a secret with fewer rights, which is derived from the one in " +
        "CONCLAVE_SECRET.",
    )
    .addOption(new Option("--client", "may read and write").conflicts(["read", "admin"]))
    .addOption(new Option("--read", "may only read").conflicts("admin"))
    .option("--admin", "may also change the members, and save backups")
    .option(
      "--subject <name>",
      "the name of its program, for logs and as `caller`; its tokens can't have another one",
      readText,
    )
    .option("--days <n>", "the secret expires after N days; by default never", integerOption(1, MAX_DAYS));

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { client, read, admin, subject, days } = values;
  const right = client ? "write" : read ? "read" : admin ? "admin" : undefined;
  if (right === undefined) {
    if (Object.keys(values).length > 0)
      throw invalidArgument("Add --client, --read or --admin: the secret of a cluster has no limits.");
    console.log(createSecret());
    return;
  }
  const secret = readOwnSecret();
  if (secret === undefined)
    throw invalidArgument("Set CONCLAVE_SECRET to the secret of the cluster: the new secret is derived from it.");
  const grant: SecretGrant = {
    right,
    ...(subject === undefined ? {} : { subject }),
    allow: "all",
    ...(days === undefined ? {} : { expiresAt: Date.now() + DAY_MS * days }),
  };
  const derived = deriveSecret(parseSecret(secret), grant);
  console.log(derived);
  console.error(`Keep its id, to revoke this secret later: conclave client revoke-secret ${idOfSecret(derived)}`);
}
