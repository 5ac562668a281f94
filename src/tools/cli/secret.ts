/**
 * `conclave secret`: prints a new secret for a cluster, or one with fewer rights that is derived from the cluster's
 * secret.
 */

import { type Command, Option } from "commander";
import { invalidArgument } from "../../platform/errors.ts";
import type { Grant } from "../../platform/security/rights.ts";
import { createSecret, deriveSecret, idOfSecret, parseSecret } from "../../platform/security/secret.ts";
import { readOwnSecret } from "../../platform/security/secret-variables.ts";
import { integer, repeated } from "./processes/command.ts";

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
    .option("--subject <name>", "the user of the secret, for logs and as `caller`; its tokens can't have another one")
    .option(
      "--allow <machine[.verb]:name>",
      'only allows these names: "keys:flags/" for all keys that begin with flags/, "locks:mail" for one lock, ' +
        '"queues.take:" to take the jobs of all queues; without a verb, to read and write; can be repeated',
      repeated,
    )
    .option("--days <n>", "the secret expires after N days; by default never", integer(1, MAX_DAYS));

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { client, read, admin, subject, allow, days } = values;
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
  const grant: Grant = {
    right,
    ...(subject === undefined ? {} : { subject }),
    allow: allow === undefined ? "all" : parseAllow(allow),
    ...(days === undefined ? {} : { expiresAt: Date.now() + DAY_MS * days }),
  };
  const derived = deriveSecret(parseSecret(secret), grant);
  console.log(derived);
  console.error(`Keep its id, to revoke this secret later: conclave client revoke-secret ${idOfSecret(derived)}`);
}

function parseAllow(texts: readonly string[]): NonNullable<Grant["allow"]> {
  const allow = new Map<string, Map<string, readonly string[]>>();
  for (const text of texts) {
    const [, machine, verb, name] = /^([^:.]+)(?:\.([^:]+))?:(.*)$/.exec(text) ?? [];
    if (machine === undefined || name === undefined) {
      throw invalidArgument(`--allow has to look like keys:flags/ or queues.take:mail, not "${text}".`);
    }
    const byVerb = allow.get(machine) ?? new Map();
    for (const one of verb === undefined ? ["read", "write"] : [verb])
      byVerb.set(one, [...(byVerb.get(one) ?? []), name]);
    allow.set(machine, byVerb);
  }
  return Object.fromEntries([...allow].map(([machine, byVerb]) => [machine, Object.fromEntries(byVerb)]));
}
