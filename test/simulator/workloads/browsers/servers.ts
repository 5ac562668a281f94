/** Web servers: each is a real client with a secret and a real gateway, in the process of a worker. */

import type { AnyActor } from "../../../../src/features/actors/definition.ts";
import { Client } from "../../../../src/features/client.ts";
import type { BrowserGateway } from "../../../../src/gateway/gateway.ts";
import { CLIENT_SECURITY } from "../../cluster/secrets.ts";
import { getVirtualClock } from "../../engine/process.ts";
import type { Worker } from "../../workload.ts";
import type { FeatureContext } from "../features/feature.ts";
import { GATEWAY_PORT, getConnection, startGateway } from "../features/tokens.ts";

export interface WebServer {
  readonly worker: Worker;
  readonly client: Client;
  readonly gateway: BrowserGateway;
  readonly url: string;
  readonly runsActors: boolean;
}

export class WebServers {
  readonly #context: FeatureContext;
  #servers: WebServer[] = [];
  #port = GATEWAY_PORT;

  constructor(context: FeatureContext) {
    this.#context = context;
  }

  get running(): readonly WebServer[] {
    this.#servers = this.#servers.filter(({ worker }) => worker.process.isAlive);
    return this.#servers;
  }

  /** The newest term that any server knows. */
  get term(): number {
    return Math.max(0, ...this.running.map(({ client }) => client.leader?.term ?? 0));
  }

  start(worker: Worker, actors: readonly AnyActor[]): void {
    const [options, environment] = getConnection(worker, CLIENT_SECURITY);
    // The servers agree on the time of day, because each of them has to accept the tokens of the others.
    const timeMs = (): number => getVirtualClock({ nowMs: this.#context.nowMs() }).timeMs();
    const client = new Client({ ...options, actors }, { ...environment, clock: { ...environment.clock, timeMs } });
    this.#servers.push({
      worker,
      client,
      runsActors: actors.length > 0,
      ...startGateway(worker, client, this.#port++),
    });
  }

  /** Shuts a server down, as a deployment does. */
  async stop(server: WebServer): Promise<void> {
    this.#servers = this.#servers.filter((other) => other !== server);
    await server.gateway.close();
    await server.client.close();
  }
}
