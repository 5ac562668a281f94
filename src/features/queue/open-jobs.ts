/** The jobs that a client has, or may have. No lease holds them, so the client returns them when it is closed. */

import { waitAtMost } from "../../client/lease.ts";
import { MAX_CLOSE_MS } from "../../client/leases.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import { ShortLivedSet } from "../../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import type { queues } from "./machine.ts";
import type { OfTaker } from "./records.ts";

const RELEASE_TIMEOUT_MS = 5_000;

export class OpenJobs {
  /** Tells the cluster which takers belong to this client. */
  readonly clientId: string;
  readonly #environment: ClientEnvironment;
  readonly #machine: () => ClientOf<typeof queues>;
  /** The jobs, and the takers that ask for some. */
  readonly holders = new ShortLivedSet<{ release(): unknown }>();
  /** The takers to which further calls can be added, by queue and options. */
  readonly takers = new Map<string, { add(signal: AbortSignal | undefined): Promise<unknown> }>();
  /** The returns that the cluster has not confirmed yet. */
  readonly #releases = new Set<Promise<unknown>>();

  constructor(environment: ClientEnvironment, machine: () => ClientOf<typeof queues>) {
    this.clientId = environment.random.id();
    this.#environment = environment;
    this.#machine = machine;
  }

  /** Returns the job of a taker; the attempt does not count. Never rejects: the job also returns at its deadline. */
  async leave(taker: OfTaker): Promise<void> {
    const released = this.#machine()
      .leave(taker, { timeoutMs: RELEASE_TIMEOUT_MS })
      .catch(() => {});
    this.#releases.add(released);
    await released;
    this.#releases.delete(released);
  }

  /** Returns all jobs. Returns null if there is nothing to wait for. */
  close(): Promise<void> | null {
    for (const holder of [...this.holders]) holder.release();
    return this.#releases.size === 0 ? null : waitAtMost(this.#environment, MAX_CLOSE_MS, Promise.all(this.#releases));
  }
}
