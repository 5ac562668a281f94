/** Clients with their own secret or token, in the process of a worker. */

import { Client } from "../../../../src/features/client.ts";
import { SECURITY_DEFAULTS, type Security } from "../../../../src/platform/security/security.ts";
import { TokenAuthenticator } from "../../../../src/platform/security/token-authenticator.ts";
import { createClientSecurity, createSecretWith, type SimulatedGrant } from "../../cluster/secrets.ts";
import { CLUSTER, getUrl } from "../../cluster/settings.ts";
import type { Worker } from "../../workload.ts";

/** Tokens expire by the real clock, which is years ahead of the virtual one. */
const TOKEN_LIFE_MS = 100 * 365 * 24 * 60 * 60 * 1_000;
const TIMEOUT_MS = 3_000;

/** The grant of `conclave secret --client`. */
export const CLIENT_GRANT = { right: "write", allow: "all" } as const;

export const hasSecrets = ({ process }: Worker): boolean => process.environment.security !== undefined;

const createSecretOrToken = ({ client }: Worker, grant: SimulatedGrant): string =>
  grant.allow === "all" ? createSecretWith(grant) : client.accessToken({ ...grant, expiresInMs: TOKEN_LIFE_MS });

/** A function returns the grant of the token for each new connection. */
type Grants = SimulatedGrant | (() => SimulatedGrant);

function createSecurity(worker: Worker, grant: Grants): Security {
  if (typeof grant !== "function") return createClientSecurity(createSecretOrToken(worker, grant));
  return {
    ...SECURITY_DEFAULTS,
    authenticator: new TokenAuthenticator(async () => createSecretOrToken(worker, grant())),
  };
}

/** Returns a new client, with the entrance of the worker. If the run has secrets, the client has a secret or token with the grant. */
export function connectWith(
  worker: Worker,
  grant: Grants,
  timeoutMs = TIMEOUT_MS,
  network = worker.process.environment.network,
): Client {
  const { client, process, entrance } = worker;
  const nodes = [...new Set([client.leader?.url ?? [], worker.nodes.map((id) => getUrl(id))].flat())];
  const security = hasSecrets(worker) ? createSecurity(worker, grant) : undefined;
  const environment = { ...process.environment, network: entrance?.restrict(network) ?? network, security };
  return new Client({ nodes, ...entrance?.seeds, cluster: CLUSTER, timeoutMs }, environment);
}
