/** Creates the secrets and certificates of a process from the options of its program. */

import type { Clock } from "../base/environment.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import { WITHOUT_SECRETS } from "./authenticator.ts";
import { authorityCertificate, type CertificateAuthority, createServerCertificate } from "./certificate.ts";
import { CertificateFiles } from "./certificate-files.ts";
import type { Encryption, TlsFiles } from "./encryption.ts";
import { identityOf, isToken, parseGrant } from "./grant.ts";
import { parseProxies } from "./proxies.ts";
import { RevokedIds } from "./revoked-ids.ts";
import { deriveSecret, parseSecret, verifyAccessSecret } from "./secret.ts";
import { SecretAuthenticator } from "./secret-authenticator.ts";
import { loadSecretFiles, readSecretFile, type SecretReader } from "./secret-files.ts";
import { NO_SECRET, readSecrets, readSecretVariables, splitSecrets } from "./secret-variables.ts";
import { SECURITY_DEFAULTS, type Security } from "./security.ts";

/** The options for authentication and encryption. An option that can't take effect causes an error. */
export interface SecurityOptions {
  /**
   * The secret of the cluster, from `conclave secret`. It encrypts and authenticates all connections. To replace it,
   * restart every node with `[old, new]`, then with `[new, old]`, and then with `[new]`. To add the first secret or
   * remove the last one in the same way, use "none" in place of the missing secret.
   *
   * Default: the environment variable CONCLAVE_SECRET, which can list several secrets with commas, or the content of
   * the file that CONCLAVE_SECRET_FILE names. Without a secret, or with "none" in the list, every connection has all
   * rights, so the process only accepts connections from its own host, unless `insecure` or `tls.requestCertificates`
   * is set.
   */
  readonly secret?: string | readonly string[] | undefined;
  /**
   * Your own certificate, in place of the certificate that is created from the secret. Renewed files are used without a
   * restart.
   */
  readonly tls?: TlsFiles | undefined;
  /**
   * The IP addresses or ranges of the proxies in front of `server`, such as `["10.0.0.5", "10.1.0.0/16"]`. Conclave
   * accepts unencrypted connections from them, and logs the visitor's address from their header `X-Forwarded-For`.
   */
  readonly proxies?: readonly string[] | undefined;
  /**
   * Accepts unencrypted connections, and accepts other hosts even without a secret. Use it only in a network that is
   * secure by other means. Beside `server`, the option applies only to that server, and the links between nodes stay
   * encrypted.
   */
  readonly insecure?: boolean | undefined;
}

/** Returns the options without inherited fields, also within `tls`. */
function ownOptions(options: SecurityOptions): SecurityOptions {
  const { tls } = ownFields(options);
  return ownFields({ ...options, tls: tls && ownFields(tls) });
}

/** Returns the paths of the files that `createSecurity` needs. @throws ConclaveError `SECRET_INVALID` */
export function listSecurityFiles(options: SecurityOptions): string[] {
  const { secret, tls } = ownOptions(options);
  const secretFile = secret === undefined ? readSecretVariables()[1] : undefined;
  return [secretFile, tls?.cert, tls?.key, tls?.ca].filter((path) => path !== undefined);
}

/** Reads the files of secrets and certificates without blocking the thread. @throws ConclaveError `SECRET_INVALID` */
export async function loadSecurityFiles(options: SecurityOptions): Promise<SecretReader> {
  return loadSecretFiles(listSecurityFiles(options));
}

/**
 * Returns undefined if there is no secret, and no other option.
 *
 * @param clock tells when secrets and their revocations expire
 * @throws ConclaveError `SECRET_INVALID`, `SECRET_REQUIRED`, `INVALID_ARGUMENT`
 */
export function createSecurity(
  given: SecurityOptions,
  clock: Pick<Clock, "timeMs">,
  read = readSecretFile,
): Security | undefined {
  const options = ownOptions(given);
  const { insecure: isInsecure = false, tls, proxies = [] } = options;
  const isProxy = proxies.length === 0 ? undefined : parseProxies(proxies);
  if (isInsecure && tls?.requestCertificates) throw invalidArgument(INSECURE_CERTIFICATES);
  const strings =
    options.secret === undefined
      ? readSecrets(read)
      : [options.secret].flat().flatMap((text) => splitSecrets(text, "`secret`"));
  const secrets = strings.filter((text) => text !== NO_SECRET).map((text) => parseSecret(text));
  const [newest] = secrets;
  if (newest === undefined) {
    if (proxies.length > 0) throw new ConclaveError("SECRET_REQUIRED", PROXIES_NEED_SECRET);
    if (tls === undefined && !isInsecure) return undefined;
    const encryption = tls === undefined ? undefined : encryptionWith(tls, [], isInsecure, read);
    return { ...SECURITY_DEFAULTS, authenticator: WITHOUT_SECRETS, allowsNoSecret: true, isInsecure, encryption };
  }
  if (secrets.some(({ grants }) => isToken(grants.map(parseGrant))))
    throw new ConclaveError("SECRET_INVALID", IS_TOKEN);
  const authorities = secrets.map(({ authority }) => authority);
  const allowsNoSecret = strings.includes(NO_SECRET);
  if (allowsNoSecret && proxies.length > 0) throw invalidArgument(PROXIES_WITHOUT_SECRET);
  const timeMs = (): number => clock.timeMs();
  const revokedSecrets = new RevokedIds(timeMs);
  const authenticator = new SecretAuthenticator({ secrets, allowsNoSecret, revokedSecrets, timeMs });
  // Only the cluster's own secret can verify peers. With a derived secret, this process would treat every other holder
  // of that secret as a node.
  const isNode = secrets.every(({ grants }) => grants.length === 0);
  return {
    authenticator,
    verifier: isNode ? authenticator : undefined,
    allowsNoSecret: isNode && allowsNoSecret,
    isInsecure,
    revokedSecrets,
    isProxy,
    caller: identityOf(newest.grants.map(parseGrant)).caller,
    deriveSecret: (grant) => deriveSecret(newest, grant),
    verifyToken: (token) => verifyAccessSecret(token, secrets),
    encryption: encryptionWith(tls, authorities, allowsNoSecret || isInsecure, read),
  };
}

const IS_TOKEN =
  'This is an access token, and not a secret. Pass it as `accessToken` to `connect` of "conclave/browser", or create a ' +
  'secret for a program with "npx --no-install conclave secret --client".';

const PROXIES_NEED_SECRET =
  'Without a secret, `proxies` has no effect. Set CONCLAVE_SECRET to the output of "npx --no-install conclave secret".';

const PROXIES_WITHOUT_SECRET =
  '`proxies` has no effect while "none" is among the secrets: everyone who can connect may do everything. Leave out one of them.';

const INSECURE_CERTIFICATES =
  "`tls.requestCertificates` has no effect, because `insecure` accepts plain text from all hosts. Leave out one of them.";

function encryptionWith(
  tls: TlsFiles | undefined,
  secretAuthorities: readonly CertificateAuthority[],
  allowsPlainText: boolean,
  read: SecretReader,
): Encryption {
  const authorities = secretAuthorities.map(authorityCertificate);
  const created = createServerCertificate(secretAuthorities);
  if (tls === undefined)
    return { certificate: created, clientCertificate: null, requestsCertificates: false, authorities, allowsPlainText };
  const files = new CertificateFiles(tls, read);
  const requestsCertificates = tls.requestCertificates === true;
  return {
    get certificate() {
      return files.certificate ?? created;
    },
    get clientCertificate() {
      return files.certificate;
    },
    get authorities() {
      return [...authorities, ...files.authorities];
    },
    requestsCertificates,
    allowsPlainText: allowsPlainText && !requestsCertificates,
  };
}
