/** All that etcd lacks, compared with a Conclave cluster. */

import { ConclaveError } from "../../base/errors.ts";
import type { LeaseGuarantees } from "../../client/lease.ts";
import type { ReadOptions } from "../../client/options.ts";
import type { BaseClient } from "../../features/base-client.ts";
import type { Client } from "../../features/client.ts";

/** etcd can only end a lease as a whole. It has no sessions, which would order a client's calls and deduplicate them. */
export const LEASE_GUARANTEES: LeaseGuarantees = { canShare: false, isOrdered: false, retriesWrites: false };

/** The members of `Client` that need state machines or nodes of Conclave. */
export const UNSUPPORTED: {
  readonly [_ in Exclude<keyof Client, keyof BaseClient | keyof AsyncDisposable | "close">]: string;
} = {
  machine: "machines of features",
  command: "replicated state machines",
  query: "replicated state machines",
  queue: "work queues",
  actor: "actors",
  actors: "actors",
  messenger: "actors",
  publish: "messages that are not stored",
  subscribe: "messages that are not stored",
  presence: "members of topics",
  cluster: "administration by this client, only by etcdctl",
  leader: "information about its leader for this client",
  on: "information about its leader for this client",
  accessToken: "secrets and access tokens of Conclave, only users of its own",
};

export const notOnEtcd = (what: string, feature: string): ConclaveError =>
  new ConclaveError(
    "NOT_SUPPORTED",
    `${what}: etcd has no ${feature}. For that, run embedded nodes with \`join\`. ` +
      "Without disks, use `join({ storage: postgres(url) })`.",
  );

/** @throws ConclaveError `NOT_SUPPORTED` */
export function rejectNode({ node }: Pick<ReadOptions, "node">): void {
  if (node !== undefined)
    throw new ConclaveError("NOT_SUPPORTED", "With etcd, a call can't choose the node that serves it.");
}
