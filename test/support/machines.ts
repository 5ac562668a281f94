/** Nodes with additional machines, for tests of the engine that runs the features. Programs can't add such machines. */

import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { type ClusterNode, type FixedHostsOptions, join, type ReplicaOptions } from "../../src/index.ts";
import { joinWithHooks } from "../../src/join/join.ts";
import { type AnyMachine, Machines, type RawMachine } from "../../src/machine/index.ts";
import {
  type TestCluster,
  type TestClusterOptions,
  testClusterWithHooks,
} from "../../src/tools/testing/test-cluster.ts";

export type WithMachines<Options> = Options & { readonly machines?: readonly AnyMachine[] | undefined };

export const hooksOf = (machines: readonly AnyMachine[], highestVersion?: number) => ({
  machine: new Machines(new KeyValueMachine(), [...BUILT_IN_MACHINES, ...machines], highestVersion),
});

/** Reads `stopped`, so that the failure of a node does not end the process of the test. */
export function allowFailure(node: ClusterNode): ClusterNode {
  void node.stopped;
  return node;
}

export function joinWithMachines({
  machines,
  ...options
}: WithMachines<FixedHostsOptions | ReplicaOptions>): Promise<ClusterNode> {
  const joined =
    machines === undefined ? join(options) : joinWithHooks({ ...options, thread: false }, hooksOf(machines));
  return joined.then(allowFailure);
}

export const clusterWithMachines = ({
  machines = [],
  ...options
}: WithMachines<TestClusterOptions>): Promise<TestCluster> => testClusterWithHooks(options, () => hooksOf(machines));

/** Returns a machine that has no state and does nothing, except for the given members. */
export const stubMachine = (overrides: Partial<RawMachine> = {}): RawMachine => ({
  bytes: 0,
  payloadBytes: 0,
  evictableBytes: () => 0,
  evictablePayloadBytes: 0,
  trim() {},
  hasHistory: false,
  ageHistory() {},
  apply: () => new Uint8Array(),
  checkCommand() {},
  query: () => new Uint8Array(),
  poll: () => new Uint8Array(),
  topicOf: () => null,
  onChange() {},
  snapshot: () => [],
  async restore(pieces) {
    for await (const _ of pieces);
  },
  skipNumbers() {},
  fire() {},
  describeDeferred: () => undefined,
  metrics: () => [],
  ...overrides,
});
