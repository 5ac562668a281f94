/** The environment of a node that `join` starts, with the keys and certificates that its options name. */

import type { Server } from "node:http";
import type { Config } from "../platform/config/index.ts";
import { ConclaveError, invalidArgument } from "../platform/errors.ts";
import type { Environment } from "../platform/runtime/environment.ts";
import { usesTls } from "../platform/runtime/exposure.ts";
import { realEnvironment } from "../platform/runtime/real-environment.ts";
import { createSecurity, type SecurityOptions } from "../platform/security/create-security.ts";
import { readKeyVariables } from "../platform/security/key-variables.ts";
import type { SecretReader } from "../platform/security/secret-files.ts";
import { hasSecurityOptions } from "../platform/security/security.ts";

interface EnvironmentOptions extends SecurityOptions {
  readonly id: string;
  readonly server?: Server;
  readonly environment?: Environment;
}

/**
 * @param read from `loadSecurityFiles`. Without it, files of keys and certificates are read with blocking calls
 * @throws ConclaveError `KEY_INVALID`, `KEY_REQUIRED`, `INVALID_ARGUMENT` if a security option can't take effect
 */
export function environmentOf(options: EnvironmentOptions, config: Config, read?: SecretReader): Environment {
  const { id, server, tls, proxies = [] } = options;
  if (options.keys?.length === 0 && readKeyVariables().some((value) => value !== undefined)) {
    throw new ConclaveError("KEY_INVALID", EMPTY_KEYS);
  }
  const security = securityOf(options, read);
  if (tls !== undefined && security?.deriveKey === undefined && !tls.requestCertificates && !options.insecure) {
    throw new ConclaveError("KEY_REQUIRED", TLS_WITHOUT_KEY);
  }
  if (proxies.length > 0 && (server === undefined || usesTls(server))) {
    throw invalidArgument(UNUSED_PROXIES);
  }
  const hasOwnPort = server === undefined || config.directories.some(({ node }) => node === id);
  if (tls?.cert !== undefined && !hasOwnPort) throw invalidArgument(UNUSED_CERTIFICATE);
  // Not a copy of all properties: `security` of the real environment reads variables that `keys` replaces.
  const { clock, random, network, disk, memoryBytes, resolver, processName, warn } =
    options.environment ?? realEnvironment;
  return { clock, random, network, disk, memoryBytes, resolver, processName, security, warn };
}

/** @throws ConclaveError `KEY_INVALID`, `KEY_REQUIRED`, `INVALID_ARGUMENT` */
export function securityOf(options: Omit<EnvironmentOptions, "id">, read?: SecretReader): Environment["security"] {
  const existing = options.environment?.security;
  return hasSecurityOptions(options, existing) || !existing ? createSecurity(options, read) : existing;
}

const EMPTY_KEYS =
  "`keys` is empty, and would replace the key in CONCLAVE_KEY or CONCLAVE_KEY_FILE. Leave it out to use that key, or " +
  'pass ["none"] to run without one.';

const TLS_WITHOUT_KEY =
  "A certificate encrypts connections, but everyone could connect. Set CONCLAVE_KEY, or `requestCertificates` for " +
  "mutual TLS.";

const UNUSED_PROXIES =
  "`proxies` only has an effect with a `server` that does not use TLS. Pass such a server, or leave `proxies` out.";

const UNUSED_CERTIFICATE =
  "`tls.cert` has no effect, because `server` has its own TLS, or none. Give the certificate to an HTTPS server, or " +
  "leave `server` out.";
