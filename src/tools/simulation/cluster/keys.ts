/** The keys of simulated clusters. There is no TLS: the network is simulated, too. */

import { deriveKey, parseKey } from "../../../platform/security/key.ts";
import { KeyAuthenticator } from "../../../platform/security/key-authenticator.ts";
import type { Security } from "../../../platform/security/security.ts";

/** Every run has the same key, because a run must be repeatable. */
const KEY = parseKey("conclave-key-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");

/** Each process has its own list of revoked keys. */
export function createNodeSecurity(): Security {
  const revokedKeys = new Set<string>();
  const authenticator = new KeyAuthenticator({ keys: [KEY], revokedKeys });
  return { authenticator, verifier: authenticator, revokedKeys, deriveKey: (grant) => deriveKey(KEY, grant) };
}

export function createClientSecurity(text: string): Security {
  const key = parseKey(text);
  return { authenticator: new KeyAuthenticator({ keys: [key] }), deriveKey: (grant) => deriveKey(key, grant) };
}

export const CLIENT_SECURITY: Security = createClientSecurity(
  deriveKey(KEY, { right: "admin", id: "clients", allow: "all" }),
);
