/** `conclave key`: prints a new key for a cluster, or one with fewer rights that is derived from the cluster's key. */

import { createKey, deriveKey, parseKey } from "../../platform/security/key.ts";
import { readOwnKey } from "../../platform/security/key-variables.ts";
import type { Grant } from "../../platform/security/rights.ts";
import { invalidArgument } from "./console/index.ts";
import { type CommandCall, helpFor, integerOption, parseOptions } from "./processes/command.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["[(--client | --read | --admin) [--subject NAME]", " [--allow MACHINE:PREFIX]... [--days N]]"],
    `Without options: prints a new key for a cluster. Set CONCLAVE_KEY to it on every node, and links are encrypted.

Otherwise prints a key with fewer rights, which is derived from the one in CONCLAVE_KEY:

  --client         may read and write
  --read           may only read
  --admin          may also change the members, and save and restore backups
  --subject NAME   who gets the key, for logs
  --allow MACHINE:PREFIX
                   only allows the keys that begin with PREFIX: "keys:flags/" for the key-value store, "locks:mail" for
                   locks, "queues:" for all queues, or the name of a state machine; can be repeated
  --days N         the key expires after N days; by default never`,
  );

const OPTIONS = {
  client: { type: "boolean" },
  read: { type: "boolean" },
  admin: { type: "boolean" },
  subject: { type: "string" },
  allow: { type: "string", multiple: true },
  days: { type: "string" },
} as const;

const DAY_MS = 86_400_000;
const DAYS_MAX = 36_500;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values } = parseOptions(help(command), args, OPTIONS);
  const { client, read, admin, subject, allow, days } = values;
  const rights = [
    ...(client ? ["write"] : []),
    ...(read ? ["read"] : []),
    ...(admin ? ["admin"] : []),
  ] as Grant["right"][];
  const [right] = rights;
  if (rights.length > 1) throw invalidArgument("Use only one of --client, --read and --admin.");
  if (right === undefined) {
    if (args.length > 0) throw invalidArgument("Add --client, --read or --admin: the key of a cluster has no limits.");
    console.log(createKey());
    return;
  }
  const key = readOwnKey();
  if (key === undefined)
    throw invalidArgument("Set CONCLAVE_KEY to the key of the cluster: others are derived from it.");
  const grant: Grant = {
    right,
    ...(subject === undefined ? {} : { subject }),
    ...(allow === undefined ? {} : { allow: parseAllow(allow) }),
    ...(days === undefined ? {} : { expiresMs: Date.now() + DAY_MS * integerOption("days", days, 1, DAYS_MAX) }),
  };
  const derived = deriveKey(parseKey(key), grant);
  console.log(derived);
  const { id }: Grant = JSON.parse(parseKey(derived).grants.at(-1) ?? "{}");
  console.error(`To revoke this key later: conclave client revoke-key ${id}`);
}

function parseAllow(texts: readonly string[]): Record<string, string[]> {
  const allow: Record<string, string[]> = {};
  for (const text of texts) {
    const [, machine, prefix] = /^([^:]+):(.*)$/.exec(text) ?? [];
    if (machine === undefined || prefix === undefined) {
      throw invalidArgument(`--allow has to look like keys:flags/, not "${text}".`);
    }
    allow[machine] = [...(allow[machine] ?? []), prefix];
  }
  return allow;
}
