/** The workloads by name. */

import type { Callers, LoadOperation } from "./job.ts";

/** Calls of one kind, as fast as possible. */
export interface Throughput extends Callers {
  readonly name: string;
  readonly operation: LoadOperation;
  readonly keys: number;
  /** Overrides `--value`. */
  readonly valueBytes?: number;
  /** Overrides `--nodes`. */
  readonly nodes?: number;
  /** The workload of the ceiling to which this workload is compared. */
  readonly counterpart?: Counterpart;
}

export type Counterpart = keyof typeof CALLERS;

/** The workloads of the ceiling. */
const CALLERS = {
  latency: { connections: 1, outstanding: 1 },
  callers: { connections: 64, outstanding: 1 },
  pipelined: { connections: 10, outstanding: 100 },
} as const satisfies Readonly<Record<string, Callers>>;

/** The callers that put the highest load on a cluster. */
export const PIPELINED: Callers = CALLERS.pipelined;

const WRITTEN_KEYS = 100_000;
const READ_KEYS = 10_000;
const LARGE_VALUE_BYTES = 1_024;
const CLUSTER_SIZES = [3, 5, 7];

export const COUNTERPARTS = Object.keys(CALLERS) as readonly Counterpart[];

const callersByName = COUNTERPARTS.map((name) => [name, CALLERS[name]] as const);

/** In the order in which they run. */
export const THROUGHPUTS: readonly Throughput[] = [
  ...callersByName.map(
    ([name, callers]): Throughput => ({ name, operation: "put", keys: WRITTEN_KEYS, counterpart: name, ...callers }),
  ),
  ...callersByName.map(
    ([name, callers]): Throughput => ({ name: `gets-${name}`, operation: "get", keys: READ_KEYS, ...callers }),
  ),
  ...callersByName.map(
    ([name, callers]): Throughput => ({ name: `stale-${name}`, operation: "stale-get", keys: READ_KEYS, ...callers }),
  ),
  {
    name: "large",
    operation: "put",
    keys: READ_KEYS,
    valueBytes: LARGE_VALUE_BYTES,
    counterpart: "pipelined",
    ...PIPELINED,
  },
  ...CLUSTER_SIZES.map(
    (nodes): Throughput => ({
      name: `nodes-${nodes}`,
      operation: "put",
      keys: WRITTEN_KEYS,
      nodes,
      counterpart: "pipelined",
      ...PIPELINED,
    }),
  ),
];

/** The names of the workloads that `--ceiling` compares. */
export const COMPARED: readonly string[] = THROUGHPUTS.flatMap(({ name, counterpart }) =>
  counterpart === undefined ? [] : [name],
);

/** Workloads with clients that make no calls. */
export const IDLE_CLIENTS: readonly { readonly name: string; readonly clients: number }[] = [1_000, 10_000].map(
  (clients) => ({
    name: `clients-${clients}`,
    clients,
  }),
);

/** Workloads that take minutes or much memory. They run only with `--only`. */
const ON_REQUEST: readonly string[] = ["clients-10000", "growth"];

/** All names, in the order in which they run. */
export const WORKLOADS: readonly string[] = [
  ...THROUGHPUTS.map(({ name }) => name),
  "transfer",
  "failover",
  "idle",
  ...IDLE_CLIENTS.map(({ name }) => name),
  "growth",
];

export const DEFAULT_WORKLOADS: readonly string[] = WORKLOADS.filter((name) => !ON_REQUEST.includes(name));

/** The workload of this name, or those of a group, such as `gets` for `gets-latency` and others. */
export const workloadsNamed = (name: string): readonly string[] =>
  WORKLOADS.filter((workload) => workload === name || workload.startsWith(`${name}-`));
