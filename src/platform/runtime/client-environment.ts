/** The environment of a client on Node, Deno and Bun. The browser's is in `browser-environment.ts`. */

import { authorityCertificate } from "../security/certificate.ts";
import { createSecurity, loadSecurityFiles, type SecurityOptions } from "../security/create-security.ts";
import { ownFields } from "../security/own-fields.ts";
import { hasSecretPrefix, isAccessSecret, parseSecret } from "../security/secret.ts";
import { SECURITY_DEFAULTS, type Security } from "../security/security.ts";
import { type Credentials, checkToken, TokenAuthenticator } from "../security/token-authenticator.ts";
import { standardClock, standardRandom } from "./clock.ts";
import type { ClientEnvironment } from "./environment.ts";
import { network } from "./network/network.ts";
import { PROCESS_NAME } from "./process/process-name.ts";

export { startJobThread } from "./thread/job-thread.ts";

interface ClientSecurityOptions extends Pick<SecurityOptions, "insecure" | "tls">, Credentials {}

/** @throws ConclaveError `SECRET_INVALID`, `INVALID_ARGUMENT`, and the errors of `accessToken` */
export async function createClientEnvironment(options: ClientSecurityOptions): Promise<ClientEnvironment> {
  const security = await securityOf(ownFields(options));
  return { clock: standardClock, random: standardRandom, network, security, processName: PROCESS_NAME };
}

const loadSecurity = async (options: SecurityOptions): Promise<Security | undefined> =>
  createSecurity(options, await loadSecurityFiles(options));

async function securityOf({
  secret,
  accessToken,
  tls,
  insecure,
}: ClientSecurityOptions): Promise<Security | undefined> {
  if (accessToken === undefined) return loadSecurity({ secret, tls, insecure });
  if (typeof accessToken === "function") return withTokens(accessToken, { tls, insecure });
  const token = checkToken(accessToken);
  if (hasSecretPrefix(token)) return loadSecurity({ secret: token, tls, insecure });
  return {
    ...SECURITY_DEFAULTS,
    ...(await loadSecurity({ secret: [], tls, insecure })),
    authenticator: new TokenAuthenticator(token),
  };
}

/**
 * Returns the security for a function that fetches tokens. Each token of Conclave names the certificate authority to
 * trust, and that authority changes when the cluster's secret is replaced.
 */
async function withTokens(fetchToken: () => Promise<string>, options: SecurityOptions): Promise<Security> {
  /** The certificates of authorities, by the id of the cluster's secret. */
  const authorities = new Map<string, string>();
  const getToken = async (): Promise<string> => {
    const token = checkToken(await fetchToken());
    const authority = hasSecretPrefix(token) ? parseSecret(token, "`accessToken`").authority : null;
    if (authority !== null && !authorities.has(authority.id)) {
      authorities.set(authority.id, authorityCertificate(authority));
    }
    return token;
  };
  const first = await getToken();
  const security = await loadSecurity({ ...options, secret: isAccessSecret(first) ? [first] : [] });
  return {
    ...SECURITY_DEFAULTS,
    ...security,
    authenticator: new TokenAuthenticator(getToken),
    get encryption() {
      const own = security?.encryption;
      if (authorities.size === 0) return own;
      const all = [...(own?.authorities ?? []), ...authorities.values()];
      return {
        certificate: null,
        clientCertificate: null,
        requestsCertificates: false,
        allowsPlainText: options.insecure === true,
        ...own,
        authorities: all,
      };
    },
  };
}
