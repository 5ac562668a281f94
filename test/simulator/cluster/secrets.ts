/** The secrets of simulated clusters. There is no TLS: the network is simulated, too. */

import { RevokedIds } from "../../../src/security/revoked-ids.ts";
import type { Grant, SecretGrant } from "../../../src/security/rights.ts";
import { deriveSecret, parseSecret, type Secret, verifyAccessSecret } from "../../../src/security/secret.ts";
import { SecretAuthenticator } from "../../../src/security/secret-authenticator.ts";
import { SECURITY_DEFAULTS, type Security } from "../../../src/security/security.ts";

/** Every run has the same secret, because a run must be repeatable. */
const SECRET = parseSecret("conclave-secret-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");

const forTokens = (secret: Secret): Pick<Security, "deriveSecret" | "verifyToken"> => ({
  deriveSecret: (grant) => deriveSecret(secret, grant),
  verifyToken: (token) => verifyAccessSecret(token, [secret]),
});

/** Each process has its own list of revoked secrets. It needs no clock, because each revocation here is permanent. */
export function createNodeSecurity(): Security {
  const revokedSecrets = new RevokedIds(() => 0);
  const authenticator = new SecretAuthenticator({ secrets: [SECRET], revokedSecrets });
  return {
    ...SECURITY_DEFAULTS,
    authenticator,
    verifier: authenticator,
    revokedSecrets,
    ...forTokens(SECRET),
  };
}

export function createClientSecurity(text: string): Security {
  const secret = parseSecret(text);
  return {
    ...SECURITY_DEFAULTS,
    authenticator: new SecretAuthenticator({ secrets: [secret] }),
    ...forTokens(secret),
  };
}

/** The grant of a secret or token. It must have an `id`, because a random default would make the run unrepeatable. */
export type SimulatedGrant = (Grant | SecretGrant) & { readonly id: string };

export const createSecretWith = (grant: SimulatedGrant): string => deriveSecret(SECRET, grant);

const CLIENT_SECRET = createSecretWith({ right: "admin", id: "clients", allow: "all" });
const PARSED_CLIENT_SECRET = parseSecret(CLIENT_SECRET);

export const CLIENT_SECURITY: Security = createClientSecurity(CLIENT_SECRET);

/** Returns a token that the gateways of all nodes and clients accept. */
export const createToken = (grant: SimulatedGrant): string => deriveSecret(PARSED_CLIENT_SECRET, grant);
