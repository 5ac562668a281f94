/** Nodes with additional machines, for tests of the engine that runs the features. Programs can't add such machines. */

import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { type ClusterNode, type JoinOptions, join, type ReplicaOptions } from "../../src/index.ts";
import { joinWithHooks } from "../../src/join/join.ts";
import { type AnyMachine, Machines } from "../../src/machine/index.ts";
import {
  type TestCluster,
  type TestClusterOptions,
  testClusterWithHooks,
} from "../../src/tools/testing/test-cluster.ts";

export type WithMachines<Options> = Options & { readonly machines?: readonly AnyMachine[] | undefined };

export const hooksOf = (machines: readonly AnyMachine[]) => ({
  machine: new Machines(new KeyValueMachine(), [...BUILT_IN_MACHINES, ...machines]),
});

export const joinWithMachines = ({
  machines,
  ...options
}: WithMachines<JoinOptions | ReplicaOptions>): Promise<ClusterNode> =>
  machines === undefined ? join(options) : joinWithHooks({ ...options, thread: false }, hooksOf(machines));

export interface ClusterWithMachines extends TestCluster {
  /** Restarts a node with other machines, as in an upgrade of Conclave. */
  deploy(id: string, machines: readonly AnyMachine[]): Promise<ClusterNode>;
}

export async function clusterWithMachines({
  machines = [],
  ...options
}: WithMachines<TestClusterOptions>): Promise<ClusterWithMachines> {
  const deployed = new Map<string, readonly AnyMachine[]>();
  const cluster = await testClusterWithHooks(options, (id) => hooksOf(deployed.get(id) ?? machines));
  return {
    ...cluster,
    deploy: (id, next) => {
      deployed.set(id, next);
      return cluster.restart(id);
    },
  };
}
