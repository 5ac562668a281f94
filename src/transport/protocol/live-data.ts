/** The answers of `conclave ui` and `conclave start` to the live page (`src/server/ui`), as JSON. Nodes do not serve them. */

import type { MachineDescription } from "./machine-calls.ts";

/** The answer of `GET /ui/access`. */
export interface Access {
  /** Whether the key of the page allows recordings and changes. Otherwise the page shows only data. */
  readonly isAdmin: boolean;
  /** The processes of the nodes, by id; null if only `conclave start` can control them. */
  readonly processes: Readonly<Record<string, ProcessState>> | null;
}

export interface ProcessState {
  readonly isRunning: boolean;
  readonly isPaused: boolean;
  /** It has no links to the other nodes. */
  readonly isIsolated: boolean;
}

/** A page of items, or the reason why they can't be read. */
export type Part<Item> =
  | { readonly items: readonly Item[]; readonly more: boolean }
  | { readonly items: null; readonly more?: undefined; readonly reason: string };

/** The answer of `GET /ui/data?prefix=TEXT&after=KEY`. All values are texts for display, and shortened. */
export interface LiveData {
  readonly keys: Part<KeyView>;
  readonly locks: Part<LockView>;
  readonly queues: Part<QueueView>;
  readonly instances: Part<InstanceView>;
  readonly machines: Part<MachineDescription>;
  readonly actors: Part<ActorProcessView>;
}

export interface KeyView {
  readonly key: string;
  readonly value: string;
  readonly revision: number;
  readonly ttlMs?: number;
  readonly isLeased?: true;
}

export interface LockView {
  /** The name with the kind, such as `invoices:lock` or `reporter:election`. */
  readonly name: string;
  readonly permits: number;
  readonly held: number;
  /** The first holders. */
  readonly holders: readonly { readonly token: number; readonly value: string | null }[];
  readonly waiting: number;
}

export interface QueueView {
  readonly name: string;
  readonly ready: number;
  readonly taken: number;
  readonly delayed: number;
  readonly dead: number;
  /** The first dead letters. */
  readonly deadJobs: readonly { readonly id: string; readonly item: string; readonly attempts: number }[];
}

export interface InstanceView {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  readonly meta: string | null;
}

/** A process that runs virtual actors. */
export interface ActorProcessView {
  readonly name: string | null;
  readonly id: string;
  readonly zone: string | null;
  readonly types: readonly string[];
  /** The number of actors in its memory; null if it does not answer. */
  readonly awake: number | null;
  readonly busiest: readonly {
    readonly name: string;
    readonly running: string | null;
    readonly waiting: number;
    readonly calls: number;
    readonly lastError: string | null;
  }[];
}

/** The body of `POST /ui/actions`. */
export type PageAction =
  | { readonly type: "add"; readonly id: string; readonly url: string }
  | { readonly type: (typeof NODE_ACTIONS)[number]; readonly id: string };

/** The actions on a node. Those after `remove` need `conclave start`. */
export const NODE_ACTIONS = [
  "transfer",
  "remove",
  "kill",
  "restart",
  "pause",
  "resume",
  "isolate",
  "reconnect",
] as const;
