/** Bootstraps a cluster whose nodes run within programs. */

import { withAsyncStack } from "../base/api/async-stacks.ts";
import { checkOptions, type OptionTypes } from "../base/api/options.ts";
import { readSettings } from "../base/api/settings.ts";
import type { Environment } from "../base/environment.ts";
import { invalidArgument } from "../base/errors.ts";
import { machineOf } from "../features/machines.ts";
import { resolver as realResolver } from "../os/network/resolver.ts";
import { realEnvironment } from "../os/real-environment.ts";
import { loadSecurityFiles } from "../security/create-security.ts";
import { startClusterOfReplicas } from "../server/discovery/bootstrap.ts";
import { parseDiscover } from "../server/discovery/search.ts";
import { bootstrapNode } from "../server/index.ts";
import { ignoreErrors } from "../transport/actor-system/index.ts";
import { readDataDir, resolveDataDir } from "./data-dir.ts";
import { securityOf } from "./environment.ts";
import { checkNodeStart } from "./left-behind.ts";
import { configOf, FIXED_HOSTS_OPTIONS, type FixedHostsOptions } from "./options.ts";
import { isReplica, REPLICA_OPTIONS, type ReplicaOptions } from "./replica.ts";
import { resolveBackup } from "./start.ts";
import { listenerOf, withLogEvents } from "./warnings.ts";

/** The options of `bootstrap` for replicas, which must already be running. */
export interface BootstrapReplicasOptions extends Pick<ReplicaOptions, "discover" | "secret" | "tls" | "insecure"> {
  /** @internal */
  readonly environment?: Environment;
  /**
   * The id of the replica from whose data a new cluster starts. Use it only when a majority of the voters is lost
   * permanently, because writes that this replica lacks are lost.
   */
  readonly forceNewCluster?: string | undefined;
}

/** The options of `bootstrap` for a node on a fixed host, which must not be running. */
export interface BootstrapOptions extends Omit<FixedHostsOptions, "joinUrls" | "forceNewCluster"> {}

const BOOTSTRAP_REPLICAS_OPTIONS: OptionTypes<BootstrapReplicasOptions> = {
  discover: REPLICA_OPTIONS.discover,
  forceNewCluster: "string?",
  secret: REPLICA_OPTIONS.secret,
  tls: REPLICA_OPTIONS.tls,
  insecure: REPLICA_OPTIONS.insecure,
  environment: REPLICA_OPTIONS.environment,
};

/**
 * Lets a new cluster start as soon as a majority of its nodes runs. Otherwise the first start needs all of them. With
 * `restore`, the new cluster starts with the state of that backup, and `onEvent` gets the progress.
 *
 * Call it once in the life of a cluster, for one node that is not running. Do not call it at every start of your
 * program, because it could start a second cluster after a disk was lost.
 *
 * With `discover`, the replicas must already be running. One replica starts the cluster, and the call resolves when
 * this replica is the leader.
 *
 * @example
 * ```ts
 * import { bootstrap } from "conclave";
 *
 * await bootstrap({ id: "a", peers: { a: url, b: "ws://10.0.0.2:7101" }, dataDir: folder });
 * ```
 *
 * @param options the options with which the node calls `join` afterwards
 * @throws ConclaveError `INVALID_ARGUMENT` if the node has data already, `CONFIG_INVALID`, `DATA_LOCKED`,
 * `DATA_FOREIGN`, `DATA_CORRUPT`, `DISK_FULL`, `DISK_FAILED`, `MACHINE_MISSING` if the backup needs the option
 * `machine`; with `discover` also `UNREACHABLE` and `UNKNOWN_OUTCOME`
 */
export async function bootstrap(options: BootstrapOptions | BootstrapReplicasOptions): Promise<void> {
  const settings = readSettings(options);
  if (isReplica<BootstrapReplicasOptions>(settings)) return void (await withAsyncStack(bootstrapReplicas(settings)));
  checkOptions<FixedHostsOptions>("bootstrap", settings, FIXED_HOSTS_OPTIONS);
  if ("joinUrls" in settings && settings.joinUrls !== undefined) {
    const message = 'bootstrap starts a new cluster, and "joinUrls" names an existing one. To join it, call only join.';
    throw invalidArgument(message);
  }
  if ("forceNewCluster" in settings && settings.forceNewCluster !== undefined) {
    throw invalidArgument('bootstrap needs a node without data. Pass "forceNewCluster" to join.');
  }
  const { id, environment = realEnvironment } = settings;
  const { cluster, nodes } = await configOf(settings);
  const dataDir = await readDataDir(settings.dataDir, id);
  await checkNodeStart({ ...settings, dataDir });
  const bootstrapping = bootstrapNode({
    environment,
    cluster,
    id,
    members: nodes,
    dataDir: resolveDataDir(dataDir, id),
    machine: machineOf(settings),
    restore: resolveBackup(settings.restore),
    clockOffsetMs: settings.clockOffsetMs,
    onEvent: ignoreErrors(listenerOf(withLogEvents(settings), () => {})),
  });
  await withAsyncStack(bootstrapping);
}

/** Returns the id of the replica that leads the new cluster. */
export async function bootstrapReplicas(options: BootstrapReplicasOptions): Promise<string> {
  checkOptions("bootstrap", options, BOOTSTRAP_REPLICAS_OPTIONS);
  const { clock, random, network, resolver = realResolver } = options.environment ?? realEnvironment;
  return startClusterOfReplicas({
    environment: { clock, random, network, security: securityOf(options, await loadSecurityFiles(options)) },
    resolver,
    urls: parseDiscover(options.discover),
    forceNewCluster: options.forceNewCluster,
  });
}
