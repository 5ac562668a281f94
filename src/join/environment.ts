/** The environment of a node that `join` starts, with the secrets and certificates that its options name. */

import { standardClock } from "../base/async/clock.ts";
import type { Environment } from "../base/environment.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { ownField, ownFields } from "../base/own-fields.ts";
import { realEnvironment } from "../os/real-environment.ts";
import { createSecurity, type SecurityOptions } from "../security/create-security.ts";
import type { SecretReader } from "../security/secret-files.ts";
import { readSecretVariables } from "../security/secret-variables.ts";
import { hasSecurityOptions } from "../security/security.ts";

export interface EnvironmentOptions extends SecurityOptions {
  readonly environment?: Environment;
}

/**
 * @param read the result of `loadSecurityFiles`. Without it, files of secrets and certificates are read with blocking
 * calls
 * @throws ConclaveError `SECRET_INVALID`, `SECRET_REQUIRED`, `INVALID_ARGUMENT` if a security option can't take effect
 */
export function environmentOf(options: EnvironmentOptions, read?: SecretReader): Environment {
  const { secret, tls, insecure, proxies = [], environment = realEnvironment } = ownFields(options);
  if (Array.isArray(secret) && secret.length === 0 && readSecretVariables().some((value) => value !== undefined)) {
    throw new ConclaveError("SECRET_INVALID", EMPTY_SECRETS);
  }
  const security = securityOf(options, read);
  const checksPeers = security?.deriveSecret !== undefined || security?.encryption?.requestsCertificates === true;
  if (tls !== undefined && !checksPeers && !insecure) {
    throw new ConclaveError("SECRET_REQUIRED", TLS_WITHOUT_SECRET);
  }
  if (proxies.length > 0) throw invalidArgument(UNUSED_PROXIES);
  // Do not spread the environment: the `security` getter of the real one reads CONCLAVE_SECRET, even if `secret`
  // overrides it.
  const { clock, random, network, disk, memoryBytes, resolver, processName } = environment;
  const { warn, wrapHandler, getThreadCpuMs, beginMoment } = environment;
  const internal = { warn, wrapHandler, getThreadCpuMs, beginMoment };
  return { clock, random, network, disk, memoryBytes, resolver, processName, security, ...internal };
}

/** @throws ConclaveError `SECRET_INVALID`, `SECRET_REQUIRED`, `INVALID_ARGUMENT` */
export function securityOf(options: EnvironmentOptions, read?: SecretReader): Environment["security"] {
  const { environment } = ownFields(options);
  const existing = environment && ownField(environment, "security");
  if (!hasSecurityOptions(options, existing) && existing) return existing;
  return createSecurity(options, environment?.clock ?? standardClock, read);
}

const EMPTY_SECRETS =
  "`secret` is empty, and would replace the secret in CONCLAVE_SECRET or CONCLAVE_SECRET_FILE. Leave it out to use that secret, or " +
  'pass ["none"] to run without one.';

const TLS_WITHOUT_SECRET =
  "A certificate encrypts connections, but does not keep unauthenticated clients out. Set CONCLAVE_SECRET, or `requestCertificates` for " +
  "mutual TLS.";

const UNUSED_PROXIES = "`proxies` only has an effect with a `server`. Pass your HTTP server, or leave `proxies` out.";
