/** Clients with limited secrets, in the process of a worker. */

import { Client } from "../../../../features/client.ts";
import type { AccessTokenOptions } from "../../../../features/options.ts";
import { createClientSecurity } from "../../cluster/secrets.ts";
import { CLUSTER, getUrl } from "../../cluster/settings.ts";
import type { Worker } from "../../workload.ts";

/** Secrets expire by the real clock, which is years ahead of the virtual one. */
const SECRET_LIFE_MS = 100 * 365 * 24 * 60 * 60 * 1_000;
const TIMEOUT_MS = 3_000;

/** The options of a token. They must have an `id`, because a random default would make the run unrepeatable. */
export type SimulatedGrant = Omit<AccessTokenOptions, "expiresInMs"> & { readonly id: string };

export const hasSecrets = ({ process }: Worker): boolean => process.environment.security !== undefined;

export const createToken = ({ client }: Pick<Worker, "client">, grant: SimulatedGrant): string =>
  client.accessToken({ ...grant, expiresInMs: SECRET_LIFE_MS });

/** Returns a new client. If the run has secrets, it has a token with the grant. */
export function connectWith(
  worker: Worker,
  grant: SimulatedGrant,
  timeoutMs = TIMEOUT_MS,
  network = worker.process.environment.network,
): Client {
  const { client, process } = worker;
  const nodes = [...new Set([client.leader?.url ?? [], worker.nodes.map((id) => getUrl(id))].flat())];
  const security = hasSecrets(worker) ? createClientSecurity(createToken(worker, grant)) : undefined;
  return new Client({ nodes, cluster: CLUSTER, timeoutMs }, { ...process.environment, network, security });
}
