/** `join` for identical replicas, which find each other by a name, and choose their own ids and addresses. */

import { checkOptions, type OptionTypes } from "../base/api/options.ts";
import { sleep } from "../base/async/wait.ts";
import type { Environment, Random, Resolver } from "../base/environment.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { redact } from "../base/redact.ts";
import type { Config } from "../config/index.ts";
import { resolver as realResolver } from "../os/network/resolver.ts";
import { requirePermissions } from "../os/process/permissions.ts";
import { realEnvironment } from "../os/real-environment.ts";
import {
  hostIn,
  ipVersionOf,
  isLocalAddress,
  isWildcard,
  parseDiscover,
  resolveAll,
  withHost,
} from "../server/discovery/search.ts";
import type { DiscoveryOptions } from "../server/options.ts";
import { findIdentity } from "../storage/index.ts";
import { isUrl } from "../transport/actor-system/index.ts";
import { DEFAULT_DATA_DIR, readDataDir, resolveDataDir } from "./data-dir.ts";
import { checkFixedHostsOptions, configOfSettings, FIXED_HOSTS_OPTIONS, type FixedHostsOptions } from "./options.ts";
import { REPLICA_FOLDER } from "./start.ts";

/** The options of `join` for identical replicas that come and go. */
export interface ReplicaOptions
  extends Omit<FixedHostsOptions, "id" | "dataDir" | "config" | "peers" | "joinUrls" | "forceNewCluster"> {
  /**
   * A host name with a port, such as `app.internal:7101`. The name must resolve to the addresses of all replicas,
   * including replicas that are not ready. Each replica listens on that port. Can also be a list of names or addresses.
   */
  readonly discover: string | readonly string[];
  /**
   * Chooses the replica that starts the cluster, in place of the command `conclave bootstrap`. A replica that has no
   * data and finds no cluster calls this function with its id, and retries until it gets a response. The function must
   * return true for only one id in the life of the cluster, for example for the first id that was inserted into a
   * table.
   */
  readonly claim?: ((id: string) => boolean | Promise<boolean>) | undefined;
  /** The replica keeps its id and its data here. Default: ".conclave" in the working directory. */
  readonly dataDir?: string | undefined;
  /** The settings of `cluster.config.json`, such as timeouts and limits, without `nodes` and `directories`. */
  readonly config?: object | undefined;
}

const FIXED_OPTIONS = ["id", "peers", "joinUrls", "forceNewCluster"] as const;

export const REPLICA_OPTIONS: OptionTypes<ReplicaOptions & { id?: string }> = {
  ...FIXED_HOSTS_OPTIONS,
  id: "string?", // `prepareReplica` rejects it, with a remedy.
  discover: "string or string[]",
  claim: "function?",
  dataDir: "string?",
  config: "object?",
};

/** The longest wait until DNS lists the address of a new container. */
const MAX_LISTED_MS = 30_000;
const LOOKUP_RETRY_MS = 500;
/** The length is limited, because the first message (hello) on each connection between nodes contains the zone. */
const MAX_ZONE_CHARS = 255;

export const isReplica = <Options extends object = ReplicaOptions>(options: object | null): options is Options =>
  (options as Partial<ReplicaOptions> | null)?.discover !== undefined;

export interface PreparedReplica {
  readonly options: FixedHostsOptions & Pick<ReplicaOptions, "claim">;
  readonly config: Config;
  readonly discovery: Pick<DiscoveryOptions, "urls" | "place">;
}

/** @throws ConclaveError `INVALID_ARGUMENT`, `CONFIG_INVALID`, `LISTEN_FAILED`, `DATA_CORRUPT`, `DISK_FAILED` */
export async function prepareReplica(given: ReplicaOptions): Promise<PreparedReplica> {
  checkOptions("join", given, REPLICA_OPTIONS);
  const fixed = FIXED_OPTIONS.find((name) => (given as Partial<FixedHostsOptions>)[name] !== undefined);
  if (fixed !== undefined) {
    const remedy = fixed === "forceNewCluster" ? 'Pass it to "bootstrap", while the replica runs.' : "Leave it out.";
    throw invalidArgument(`The option "${fixed}" of join has no effect beside "discover". ${remedy}`);
  }
  const { discover, claim, config: settings, ...common } = given;
  const dataDir = await readDataDir(given.dataDir ?? DEFAULT_DATA_DIR, REPLICA_FOLDER);
  checkFixedHostsOptions({ ...common, id: "", dataDir });
  if ((given.zone ?? "").length > MAX_ZONE_CHARS) {
    throw invalidArgument(`The option "zone" of join can have at most ${MAX_ZONE_CHARS} characters.`);
  }
  const urls = parseDiscover(discover);
  const environment = given.environment ?? realEnvironment;
  const { resolver = realResolver, random, disk } = environment;
  const config = configOfSettings(given);
  const url = given.url ?? withHost(urls[0], await findOwnAddress(given, urls, resolver, environment));
  const folder = resolveDataDir(dataDir, REPLICA_FOLDER);
  if (disk === realEnvironment.disk) requirePermissions("use a folder", [{ name: "read", path: folder }]);
  const stored = await findIdentity(disk, folder);
  const id = stored?.node ?? createId(resolver.getHostName(), random);
  const place = { zone: given.zone ?? "", host: (await resolver.getHostId()) ?? hostIn(url) };
  return { options: { ...common, id, url, dataDir, claim }, config, discovery: { urls, place } };
}

/** Returns a random id that begins with the host name, so that operators can recognize the host or pod. */
function createId(hostName: string | null, random: Random): string {
  const [name = "replica"] = /^[a-z0-9][a-z0-9-]{0,47}/.exec(hostName?.toLowerCase() ?? "") ?? [];
  return `${name}-${random
    .id()
    .toLowerCase()
    .replace(/[^a-z0-9]/g, "")
    .slice(0, 8)}`;
}

/** Returns the address at which the other replicas reach this one. */
async function findOwnAddress(
  { host }: ReplicaOptions,
  urls: readonly string[],
  resolver: Resolver,
  { clock }: Pick<Environment, "clock">,
): Promise<string> {
  if (host !== undefined && !isWildcard(host)) {
    const bare = host.replace(/^\[|\]$/g, "");
    if (isUrl(`ws://${ipVersionOf(bare) === 6 ? `[${bare}]` : bare}:1`)) return bare;
    throw invalidArgument(
      `"${redact(host)}" in the option "host" of join is not an address such as 10.0.0.5, without a port.`,
    );
  }
  const endMs = clock.nowMs() + MAX_LISTED_MS;
  for (;;) {
    const { resolved: listed, failure } = await resolveAll(resolver, clock, urls);
    const problem = failure === null ? "has no address yet" : `can't be resolved (${failure})`;
    const own = resolver.getOwnAddresses();
    const address = chooseOwnAddress(own, listed.map(hostIn));
    if (address !== undefined) return address;
    if (clock.nowMs() >= endMs) {
      const why = listed.length === 0 ? problem : "has no address in their networks";
      const message = `This host has the addresses ${own.join(", ")}, and ${urls.join(", ")} ${why}.`;
      throw new ConclaveError("LISTEN_FAILED", `${message} Correct the name, or pass the right address as "host".`);
    }
    await sleep(clock, LOOKUP_RETRY_MS);
  }
}

/**
 * Chooses the address at which other replicas reach this host. Prefers an address in `own` that DNS lists. Otherwise
 * chooses the address in `own` that shares the longest prefix with a listed address, or the only non-local address if
 * DNS lists nothing. Returns undefined if the choice is ambiguous.
 */
export function chooseOwnAddress(own: readonly string[], listed: readonly string[]): string | undefined {
  const byVersion = own.toSorted((a, b) => ipVersionOf(a) - ipVersionOf(b));
  const exact = byVersion.find((address) => listed.includes(address));
  if (exact !== undefined) return exact;
  const reachable = byVersion.filter((address) => !isLocalAddress(address));
  const alike = reachable.filter((address) => listed.some((other) => ipVersionOf(other) === ipVersionOf(address)));
  const countShared = (address: string): number => Math.max(...listed.map((other) => countSharedParts(address, other)));
  const [best, next] = listed.length === 0 ? reachable : alike.sort((a, b) => countShared(b) - countShared(a));
  if (best === undefined || next === undefined) return best;
  return listed.length > 0 && countShared(best) > countShared(next) ? best : undefined;
}

function countSharedParts(a: string, b: string): number {
  const parts = b.split(/[.:]/);
  return a.split(/[.:]/).findIndex((part, i) => part !== parts[i]);
}
