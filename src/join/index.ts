/** Runs nodes within a program. */

export { type BootstrapOptions, type BootstrapReplicasOptions, bootstrap } from "./bootstrap.ts";
export type { ClusterNode } from "./cluster-node.ts";
export { connect, type ScriptOptions } from "./connect.ts";
export { type JoinOptions, join } from "./join.ts";
export type { OneHostOptions } from "./one-host/options.ts";
export type { FixedHostsOptions } from "./options.ts";
export type { ReplicaOptions } from "./replica.ts";
export type { NodeStorage, StorageOptions } from "./storage.ts";
