/**
 * The responses of `conclave ui` and `conclave start` to the live page (`src/live-page`), as JSON. Nodes do not serve
 * them.
 */

import type { CommandWords } from "./listing.ts";

/** The response of `GET /ui/access`. */
export interface Access {
  /** Whether the secret of the page allows recordings and changes. Otherwise the page shows only data. */
  readonly isAdmin: boolean;
  /**
   * The processes of the nodes, by id. Null unless `conclave start` serves the page, because only that command controls
   * the processes.
   */
  readonly processes: Readonly<Record<string, ProcessState>> | null;
}

export interface ProcessState {
  readonly isRunning: boolean;
  readonly isPaused: boolean;
  /** Whether the node's links to the other nodes are cut. */
  readonly isIsolated: boolean;
}

/** A page of items, or the reason why they can't be read. */
export type Part<Item> =
  | { readonly items: readonly Item[]; readonly more: boolean }
  | { readonly items: null; readonly more?: undefined; readonly reason: string };

/** The response of `GET /ui/data?prefix=TEXT&after=KEY`. All values are strings for display, and shortened. */
export interface LiveData {
  readonly keys: Part<KeyView>;
  readonly instances: Part<InstanceView>;
}

export interface KeyView {
  readonly key: string;
  readonly value: string;
  readonly revision: number;
  readonly ttlMs?: number;
  readonly isLeased?: true;
}

export interface InstanceView {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  readonly meta: string | null;
}

/** The body of `POST /ui/actions`. */
export type PageAction = NodeAction | { readonly type: "command"; readonly command: CommandWords };

export type NodeAction =
  | { readonly type: "add"; readonly id: string; readonly url: string }
  | { readonly type: (typeof NODE_ACTIONS)[number]; readonly id: string };

/** The actions on a node. The actions after `remove` in this list need `conclave start`. */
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
