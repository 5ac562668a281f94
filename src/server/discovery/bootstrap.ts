/**
 * The client side of `conclave bootstrap --discover`: finds the running replicas, and asks one of them to start a
 * cluster.
 */

import { sleep } from "../../base/async/wait.ts";
import type { ClientEnvironment, Resolver } from "../../base/environment.ts";
import { ConclaveError, invalidArgument } from "../../base/errors.ts";
import { ANY_CLUSTER } from "../../transport/link/index.ts";
import type { ReplicaDescription } from "../../transport/protocol/discovery.ts";
import { SingleRequests } from "../membership/single-requests.ts";
import { describeFailures, describeReplicaAt, findNewest, isVacant, resolveAll } from "./search.ts";

/** The longest wait for the replica's response. The replica first searches for other replicas. */
const MAX_RESPONSE_MS = 20_000;
/** The longest wait until the replica leads. It may have to restore a large backup. */
const MAX_START_MS = 300_000;
/**
 * How long to keep waiting while nothing listens at the replica's address. The replica does not listen while it
 * restarts.
 */
const MAX_SILENT_MS = 20_000;
const POLL_MS = 100;

export interface StartClusterOptions {
  readonly environment: ClientEnvironment;
  readonly resolver: Pick<Resolver, "lookup">;
  readonly urls: readonly string[];
  /** The id of the replica from whose data a new cluster is forced. */
  readonly forceNewCluster?: string | undefined;
}

/**
 * Resolves with the id of the replica once it leads.
 *
 * @throws ConclaveError `UNREACHABLE`, `INVALID_ARGUMENT` if there is a cluster already, `UNKNOWN_OUTCOME`
 */
export async function startClusterOfReplicas(options: StartClusterOptions): Promise<string> {
  const { environment, resolver, urls, forceNewCluster } = options;
  const { clock } = environment;
  const requests = new SingleRequests({ environment, cluster: ANY_CLUSTER, name: "bootstrap" });
  try {
    const { resolved: addresses, failure } = await resolveAll(resolver, clock, urls);
    if (failure !== null) throw new ConclaveError("UNREACHABLE", `${urls.join(", ")} can't be resolved: ${failure}`);
    const findings = await Promise.all(addresses.map((address) => describeReplicaAt(requests, address)));
    const replicas = findings.flatMap(({ replica }) => replica ?? []);
    const id = forceNewCluster ?? replicas[0]?.id;
    const { address, replica } = findings.find((one) => one.replica !== null && one.replica.id === id) ?? {};
    if (replicas.length === 0) {
      const tried =
        addresses.length === 0 ? `${urls.join(", ")} has no address` : `Tried ${describeFailures(findings)}`;
      throw new ConclaveError("UNREACHABLE", `No replica responds. ${tried}. Start the replicas first.`);
    }
    if (address === undefined || replica == null) throw unknownReplica(id, replicas);
    await requests.ask(address, { type: "start-cluster", isForced: forceNewCluster !== undefined }, MAX_RESPONSE_MS);
    const startMs = clock.nowMs();
    for (let seenMs = startMs; clock.nowMs() < Math.min(startMs + MAX_START_MS, seenMs + MAX_SILENT_MS);) {
      await sleep(clock, POLL_MS);
      const finding = await describeReplicaAt(requests, address);
      const { replica: now } = finding;
      if (now?.hasLeader && now.clusterId !== replica.clusterId) return replica.id;
      if (!isVacant(finding)) seenMs = clock.nowMs();
    }
    const advice = "It may still load its data. Read its log before you repeat the command.";
    throw new ConclaveError("UNKNOWN_OUTCOME", `${id} at ${address} does not lead yet. ${advice}`);
  } finally {
    await requests.close();
  }
}

function unknownReplica(id: string | undefined, replicas: readonly ReplicaDescription[]): ConclaveError {
  const newest = findNewest(replicas);
  const hint = newest === undefined ? "No reachable replica has data." : `${newest.id} has the newest data.`;
  return invalidArgument(`No replica "${id}" responds. ${hint}`);
}
