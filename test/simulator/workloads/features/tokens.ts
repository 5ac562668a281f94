/** Clients with their own secret, and pages with tokens, in the process of a worker. */

import type { Network } from "../../../../src/base/environment.ts";
import { BrowserClient } from "../../../../src/browser/client.ts";
import { Client } from "../../../../src/features/client.ts";
import { BrowserGateway, type BrowserGatewayOptions } from "../../../../src/gateway/gateway.ts";
import type { Grant, SecretGrant } from "../../../../src/security/rights.ts";
import type { Security } from "../../../../src/security/security.ts";
import { createClientSecurity, createSecretWith, createToken, type SimulatedGrant } from "../../cluster/secrets.ts";
import { CLUSTER, getUrl } from "../../cluster/settings.ts";
import { listen } from "../../engine/process.ts";
import type { Worker } from "../../workload.ts";

const TIMEOUT_MS = 3_000;
export const GATEWAY_PORT = 8000;
const gatewayUrls = new WeakMap<Client, string>();

/** The grant of `conclave secret --client`. */
export const CLIENT_GRANT = { right: "write", allow: "all" } as const;

export const hasSecrets = ({ process }: Worker): boolean => process.environment.security !== undefined;

/** Returns the options and the environment for a new client with the entrance of the worker. */
export function getConnection(
  worker: Worker,
  security: Security | undefined,
  timeoutMs = TIMEOUT_MS,
  network = worker.process.environment.network,
) {
  const { client, process, entrance } = worker;
  const nodes = [...new Set([client.leader?.url ?? [], worker.nodes.map((id) => getUrl(id))].flat())];
  const environment = { ...process.environment, network: entrance?.restrict(network) ?? network, security };
  return [{ nodes, ...entrance?.seeds, cluster: CLUSTER, timeoutMs }, environment] as const;
}

/** Returns a new client. If the run has secrets, the client has a secret with the grant. */
export function connectWith(
  worker: Worker,
  grant: SimulatedGrant & SecretGrant,
  timeoutMs?: number,
  network?: Network,
): Client {
  const security = hasSecrets(worker) ? createClientSecurity(createSecretWith(grant)) : undefined;
  return new Client(...getConnection(worker, security, timeoutMs, network));
}

/** Starts a gateway in the process of a worker. */
export function startGateway(
  { process }: Worker,
  client: Client,
  port: number,
  options?: BrowserGatewayOptions,
): { readonly gateway: BrowserGateway; readonly url: string } {
  const gateway = new BrowserGateway(client, options);
  void listen(process, port, (socket) => gateway.acceptSocket(socket));
  return { gateway, url: getUrl(process.name, port) };
}

/** Returns the URL of the gateway that uses the client of a worker. The run must have secrets. */
export function getGatewayUrl(worker: Worker): string {
  const url = gatewayUrls.get(worker.client) ?? startGateway(worker, worker.client, GATEWAY_PORT).url;
  gatewayUrls.set(worker.client, url);
  return url;
}

/** Returns a page in the process of a worker. By default, it connects to the gateway of that worker. */
export function connectBrowser(
  worker: Worker,
  grant: SimulatedGrant & Grant,
  timeoutMs = TIMEOUT_MS,
  url = getGatewayUrl(worker),
): BrowserClient {
  const token = createToken(grant);
  return new BrowserClient({ environment: worker.process.environment, urls: [url], getToken: () => token, timeoutMs });
}
