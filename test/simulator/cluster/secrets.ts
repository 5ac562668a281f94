/** The secrets of simulated clusters. There is no TLS: the network is simulated, too. */

import { RevokedIds } from "../../../src/platform/security/revoked-ids.ts";
import type { Grant, SecretGrant } from "../../../src/platform/security/rights.ts";
import { deriveSecret, parseSecret } from "../../../src/platform/security/secret.ts";
import { SecretAuthenticator } from "../../../src/platform/security/secret-authenticator.ts";
import { SECURITY_DEFAULTS, type Security } from "../../../src/platform/security/security.ts";

/** Every run has the same secret, because a run must be repeatable. */
const SECRET = parseSecret("conclave-secret-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");

/** Each process has its own list of revoked secrets. It needs no clock, because each revocation here is permanent. */
export function createNodeSecurity(): Security {
  const revokedSecrets = new RevokedIds(() => 0);
  const authenticator = new SecretAuthenticator({ secrets: [SECRET], revokedSecrets });
  return {
    ...SECURITY_DEFAULTS,
    authenticator,
    verifier: authenticator,
    revokedSecrets,
    deriveSecret: (grant) => deriveSecret(SECRET, grant),
  };
}

export function createClientSecurity(text: string): Security {
  const secret = parseSecret(text);
  return {
    ...SECURITY_DEFAULTS,
    authenticator: new SecretAuthenticator({ secrets: [secret] }),
    deriveSecret: (grant) => deriveSecret(secret, grant),
  };
}

/** The grant of a secret or token. It must have an `id`, because a random default would make the run unrepeatable. */
export type SimulatedGrant = (Grant | SecretGrant) & { readonly id: string };

export const createSecretWith = (grant: SimulatedGrant): string => deriveSecret(SECRET, grant);

export const CLIENT_SECURITY: Security = createClientSecurity(
  createSecretWith({ right: "admin", id: "clients", allow: "all" }),
);
