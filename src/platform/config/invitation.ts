/**
 * An invitation is one text that contains the secret and the settings of a cluster. A new node needs nothing else to
 * join.
 */

import { ConclaveError } from "../errors.ts";
import { INVITATION_PREFIX } from "../security/secret.ts";
import { readSecrets } from "../security/secret-variables.ts";
import { parseConfig } from "./config.ts";
import type { Config } from "./schema.ts";

/** @param config the settings that all nodes need to have in common, and the current members */
export function createInvitation({ $schema, directories, ...config }: Config, secret: string): string {
  const { cluster, nodes } = config;
  const defaults = parseConfig({ cluster, nodes }, "the invitation");
  const settings = { ...changed(config, defaults), limits: changed(config.limits, defaults.limits) };
  return INVITATION_PREFIX + Buffer.from(JSON.stringify({ ...settings, cluster, nodes, secret })).toString("base64url");
}

/** Returns the values that differ from the defaults. */
function changed<T extends object>(values: T, defaults: T): Partial<T> {
  const isChanged = ([name, value]: [string, unknown]): boolean =>
    JSON.stringify(value) !== JSON.stringify(defaults[name as keyof T]);
  return Object.fromEntries(Object.entries(values).filter(isChanged)) as Partial<T>;
}

/**
 * Returns the configuration that an invitation contains, or null if none of the secrets is an invitation.
 *
 * @param secrets default: those in the environment variables
 * @throws ConclaveError `SECRET_INVALID`, `CONFIG_INVALID`
 */
export function configOfInvitation(secrets: readonly string[] = readSecrets()): Config | null {
  const text = secrets.find((secret) => secret.startsWith(INVITATION_PREFIX));
  if (text === undefined) return null;
  try {
    const { secret, ...config } = JSON.parse(Buffer.from(text.slice(INVITATION_PREFIX.length), "base64url").toString());
    return parseConfig(config, "the invitation");
  } catch (cause) {
    if (cause instanceof ConclaveError) throw cause;
    // Do not attach the cause, because errors of `JSON.parse` quote the text, which is a secret.
    throw new ConclaveError("SECRET_INVALID", "The invitation is incomplete. `conclave invite` creates one.");
  }
}
