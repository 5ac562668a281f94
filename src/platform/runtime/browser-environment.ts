/** The environment of a client in a browser. */

import { invalidArgument } from "../errors.ts";
import { ownFields } from "../security/own-fields.ts";
import { SECURITY_DEFAULTS } from "../security/security.ts";
import { type Credentials, TokenAuthenticator } from "../security/token-authenticator.ts";
import { standardClock, standardRandom } from "./clock.ts";
import type { ClientEnvironment } from "./environment.ts";
import { network } from "./network/browser-network.ts";

/** A constant, so that the bundle for browsers leaves out the code for threads. */
export const startJobThread = null;

interface ClientSecurityOptions extends Credentials {
  readonly tls?: unknown;
  readonly insecure?: unknown;
}

/** @throws ConclaveError `SECRET_INVALID`, `INVALID_ARGUMENT` */
export async function createClientEnvironment(options: ClientSecurityOptions): Promise<ClientEnvironment> {
  const { secret = "none", accessToken, tls, insecure = false } = ownFields(options);
  if (tls !== undefined || insecure !== false) {
    const problem = "`tls` and `insecure` have no effect in a browser, which chooses the certificates that it trusts.";
    throw invalidArgument(`${problem} Leave them out.`);
  }
  const environment = { clock: standardClock, random: standardRandom, network, security: undefined };
  if (secret !== "none") throw invalidArgument("A browser can't keep a `secret`. Give it an `accessToken`.");
  if (accessToken === undefined) return environment;
  return { ...environment, security: { ...SECURITY_DEFAULTS, authenticator: new TokenAuthenticator(accessToken) } };
}
