/** The interface between the features that all clients have and their backend: a cluster of Conclave, or etcd. */

import type { Leases } from "../client/leases.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { KeySpace, KeyValueStore } from "./key-value/client.ts";
import type { LockBackend } from "./lock/backend.ts";
import type { RunBackend } from "./schedule/backend.ts";

/** The parts that a backend has to implement. */
export interface Backend {
  readonly environment: ClientEnvironment;
  readonly store: KeyValueStore;
  readonly locks: LockBackend;
  readonly leases: Leases;
  readonly runs: RunBackend;
  /** Returns the key space of a feature, see `key-value/spaces.ts`. */
  space(name: string): KeySpace;
}
