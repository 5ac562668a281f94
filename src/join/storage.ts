/**
 * The options of `join` for replicas that keep their data in a database. `backends/postgres` implements this kind of
 * deployment.
 */

import { checkOptions, type OptionTypes } from "../base/api/options.ts";
import { invalidArgument } from "../base/errors.ts";
import type { Client } from "../client.ts";
import type { ClusterNode } from "./cluster-node.ts";
import { checkFixedHostsOptions, type FixedHostsOptions, type FollowOptions, rejectStateMachine } from "./options.ts";
import { REPLICA_OPTIONS, type ReplicaOptions } from "./replica.ts";
import type { CliJoinOptions } from "./takeover/node.ts";

/** A database for the log and the snapshots: the result of `postgres` in `conclave/postgres`. */
export interface NodeStorage {
  readonly type: "postgres";
  /** @internal */
  join(options: StorageOptions & CliJoinOptions): Promise<ClusterNode>;
  /** @internal */
  connect(options: FollowOptions): Promise<Client>;
}

/** The options of other kinds of deployment, which have no effect together with `storage`. */
const OTHER_OPTIONS = [
  "oneHost",
  "id",
  "peers",
  "discover",
  "claim",
  "joinUrls",
  "dataDir",
  "forceNewCluster",
] as const;

/** The options of `join` for any number of replicas without disks. */
export interface StorageOptions
  extends Omit<ReplicaOptions, (typeof OTHER_OPTIONS)[number] | "host" | "url" | "machine"> {
  readonly storage: NodeStorage;
  /**
   * A port on which this process listens while it runs the node. `/metrics` and direct connections from other replicas
   * use it. A port requires a secret. Default: the port of `url`. Without either option, all messages go
   * through the database.
   */
  readonly port?: number | undefined;
  /** The address on which the process listens at `port`. Default: all addresses. */
  readonly host?: string | undefined;
  /**
   * The URL at which other replicas reach `port`, such as `ws://10.0.0.5:7101`. By default, the URL is built from
   * `host` and `port`. Without `url` and `host`, replicas do not connect to each other directly.
   */
  readonly url?: string | undefined;
}

const STORAGE_OPTIONS = { ...REPLICA_OPTIONS, discover: "unknown?", storage: "unknown", port: "number?" };
const MAX_PORT = 65_535;

export const hasStorage = (options: object | null): options is StorageOptions =>
  (options as Partial<StorageOptions> | null)?.storage !== undefined;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkStorage(owner: string, storage: NodeStorage): void {
  if (typeof storage?.join === "function" && storage.type === "postgres") return;
  throw invalidArgument(`The option "storage" of ${owner} must be the result of \`postgres\` in "conclave/postgres".`);
}

/** @throws ConclaveError as `join` */
export async function joinStorage(options: StorageOptions): Promise<ClusterNode> {
  rejectStateMachine(options, 'beside "storage"');
  checkOptions("join", options, STORAGE_OPTIONS as OptionTypes<StorageOptions>);
  const { storage, port = 0, ...common } = options;
  checkStorage("join", storage);
  const other = OTHER_OPTIONS.find((name) => Reflect.get(options, name) !== undefined);
  if (other !== undefined) {
    throw invalidArgument(`The option "${other}" of join has no effect beside "storage". Leave it out.`);
  }
  if (!Number.isInteger(port) || port < 0 || port > MAX_PORT) {
    throw invalidArgument(`The option "port" of join must be a whole number up to ${MAX_PORT}, not ${port}.`);
  }
  checkFixedHostsOptions({ ...common, id: "", dataDir: "" } as FixedHostsOptions);
  return storage.join(options);
}
