/** The environment of a client in a browser. */

import { invalidArgument } from "../errors.ts";
import { TokenAuthenticator } from "../security/token-authenticator.ts";
import { network } from "./browser-network.ts";
import { standardClock, standardRandom } from "./clock.ts";
import type { ClientEnvironment } from "./environment.ts";

/** A constant, so that the bundle for browsers leaves out the code for threads. */
export const startJobThread = null;

interface ClientSecurityOptions {
  readonly key?: string | (() => Promise<string>);
  readonly tls?: unknown;
  readonly insecure?: unknown;
}

/** @throws ConclaveError `KEY_INVALID`, `INVALID_ARGUMENT` */
export async function createClientEnvironment(options: ClientSecurityOptions): Promise<ClientEnvironment> {
  const { key, tls, insecure = false } = options;
  if (tls !== undefined || insecure !== false) {
    const problem = "`tls` and `insecure` have no effect in a browser, which chooses the certificates that it trusts.";
    throw invalidArgument(`${problem} Leave them out.`);
  }
  const environment = { clock: standardClock, random: standardRandom, network };
  if (key === undefined || key === "none") return environment;
  return { ...environment, security: { authenticator: new TokenAuthenticator(key) } };
}
