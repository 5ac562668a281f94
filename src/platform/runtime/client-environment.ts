/** The environment of a client on Node, Deno and Bun. The browser's is in `browser-environment.ts`. */

import { authorityCertificate } from "../security/certificate.ts";
import { createSecurity, loadSecurityFiles, type SecurityOptions } from "../security/create-security.ts";
import { hasKeyPrefix, isAccessKey, parseKey } from "../security/key.ts";
import { NO_KEY, splitKeys } from "../security/key-variables.ts";
import type { Security } from "../security/security.ts";
import { checkToken, TokenAuthenticator } from "../security/token-authenticator.ts";
import { standardClock, standardRandom } from "./clock.ts";
import type { ClientEnvironment } from "./environment.ts";
import { network } from "./network.ts";
import { PROCESS_NAME } from "./process-name.ts";

export { startJobThread } from "./thread/job-thread.ts";

interface ClientSecurityOptions extends Pick<SecurityOptions, "insecure" | "tls"> {
  readonly key?: string | (() => Promise<string>);
}

/** @throws ConclaveError `KEY_INVALID`, `INVALID_ARGUMENT`, and the errors of `key` */
export async function createClientEnvironment(options: ClientSecurityOptions): Promise<ClientEnvironment> {
  const security = await securityOf(options);
  return { clock: standardClock, random: standardRandom, network, security, processName: PROCESS_NAME };
}

const loadSecurity = async (options: SecurityOptions): Promise<Security | undefined> =>
  createSecurity(options, await loadSecurityFiles(options));

async function securityOf({ key, tls, insecure }: ClientSecurityOptions): Promise<Security | undefined> {
  if (key === undefined) return loadSecurity({ tls, insecure });
  if (typeof key === "function") return withTokens(key, { tls, insecure });
  if (key === NO_KEY || hasKeyPrefix(key)) return loadSecurity({ tls, insecure, keys: splitKeys(key, "`key`") });
  return { ...(await loadSecurity({ tls, insecure, keys: [] })), authenticator: new TokenAuthenticator(key) };
}

/** A token of the cluster names the authority to trust. That changes when the key of the cluster is replaced. */
async function withTokens(fetchToken: () => Promise<string>, options: SecurityOptions): Promise<Security> {
  /** The certificates of authorities, by the id of the cluster's key. */
  const authorities = new Map<string, string>();
  const getToken = async (): Promise<string> => {
    const token = checkToken(await fetchToken());
    const authority = hasKeyPrefix(token) ? parseKey(token, "The token in `key`").authority : null;
    if (authority !== null && !authorities.has(authority.id)) {
      authorities.set(authority.id, authorityCertificate(authority));
    }
    return token;
  };
  const first = await getToken();
  const security = await loadSecurity({ ...options, keys: isAccessKey(first) ? [first] : [] });
  return {
    ...security,
    authenticator: new TokenAuthenticator(getToken),
    get encryption() {
      const own = security?.encryption;
      if (authorities.size === 0) return own;
      const all = [...(own?.authorities ?? []), ...authorities.values()];
      return { certificate: null, allowsPlainText: options.insecure === true, ...own, authorities: all };
    },
  };
}
