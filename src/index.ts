/**
 * Conclave: Raft for Node, Deno and Bun. This entry holds what a server needs; programs that only talk to a cluster
 * import `conclave/client`.
 *
 * In the examples, `client` is what `connect` gave, `cluster` what `testCluster` gave, `url` where this machine can be
 * reached, such as "ws://10.0.0.1:7101", and `folder` a folder.
 *
 * @example
 * ```ts
 * import { join } from "conclave";
 *
 * await using node = await join({ id: "n1", peers: { n1: url }, dataDir: folder });
 * await node.client.put("greeting", "hello");
 * ```
 */

export { saveBackup } from "./backup.ts";
export * from "./client.ts";
export {
  bootstrap,
  type ClusterNode,
  connect,
  type JoinOptions,
  join,
  type OneHostOptions,
  type ReplicaOptions,
  type ScriptOptions,
  type StorageOptions,
} from "./join/index.ts";
export {
  type AnyMachine,
  type ApplyContext,
  type CommandContext,
  defineChanges,
  defineMachine,
  type Machine,
  type MachineOptions,
  type QueryContext,
  Rejection,
  type StandardSchema,
  type StateMachine,
} from "./machine/index.ts";
export type { Environment } from "./platform/runtime/environment.ts";
export { realEnvironment } from "./platform/runtime/real-environment.ts";
export type { TlsFiles } from "./platform/security/encryption.ts";
export { createSecret } from "./platform/security/secret.ts";
export type { NodeEvent } from "./server/index.ts";
