/** The options of a node. */

import type { ReplayOptions, Replica, StateMachine } from "../machine/index.ts";
import { ConclaveError } from "../platform/errors.ts";
import type { Limits } from "../platform/limits.ts";
import type { Disk, Environment } from "../platform/runtime/environment.ts";
import type { Raft } from "../raft/index.ts";
import type { InitialMember } from "../storage/index.ts";
import type { Place } from "../transport/link/index.ts";
import { normalUrl } from "../transport/mailbox/index.ts";
import type { Downtime } from "../transport/protocol/entry.ts";
import type { Hosting } from "../transport/protocol/hosting.ts";
import type { Member } from "../transport/protocol/node.ts";
import type { NodeEvent } from "./events.ts";
import type { Recorder } from "./monitoring/recorder.ts";

/**
 * How often the leader sends heartbeats, and how long the others wait for them before they elect another leader.
 * `electionTimeoutMinMs` must be longer than a round trip between the nodes, or each leader steps down at once.
 */
export interface Timing {
  readonly heartbeatMs: number;
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
}

/** Makes a node a replica, which finds the others by name. See `discovery/discovery.ts`. */
export interface DiscoveryOptions {
  /** URLs whose host names have the addresses of all replicas. */
  readonly urls: readonly string[];
  readonly place: Place;
  /** Returns true for the one replica that founds the cluster. */
  readonly claim?: ((id: string) => boolean | Promise<boolean>) | undefined;
}

/**
 * Storage that another process may take over at any time, such as a database. The node is the only member of its
 * cluster. After a takeover, its writes fail.
 */
export interface SharedStorage {
  /** Has the data of the node. Backups remain on the disk of the environment. */
  readonly disk: Disk;
  /** The folder of the node on that disk. */
  readonly folder: string;
  /** The storage has lost writes, so the node has to start a new generation. */
  readonly needsNewGeneration: boolean;
  /**
   * Resolves if no other process had taken over at some time after the call. For linearizable reads, this replaces the
   * round of heartbeats (thesis, section 6.4).
   */
  confirm(): Promise<void>;
}

/** Finds the processes of clients that have provably ended. A paused or disconnected process has not. */
export interface ProcessWatch {
  /** The `Environment.processId` of each, until it is forgotten. */
  readonly ended: ReadonlySet<string>;
  /** Called after a process was added to `ended`. */
  onEnd: () => void;
  /** Resolves when all present processes are in `ended`, or are watched until they end. Never rejects. */
  look(): Promise<void>;
  /** The log has the end of this process. */
  forget(id: string): void;
  close(): void;
}

/** The options of `startNode`. */
export interface NodeOptions extends ReplayOptions {
  readonly environment: Environment;
  /** The name of the cluster. */
  readonly cluster: string;
  /** The name of this node. */
  readonly id: string;
  /**
   * The nodes in the configuration, the same on all of them. A new cluster starts with these members. After that the log says
   * who the members are, and these URLs are used only if no leader is found, for example after a move to another subnet.
   */
  readonly members: readonly (Member & { readonly priority?: number | undefined })[];
  /** The URL of this node, if it is not the one in `members`. */
  readonly url?: string | undefined;
  /** URLs of running members through which a new node joins the cluster. Later starts need none. */
  readonly joinUrls?: readonly string[] | undefined;
  /** In place of `members` and `joinUrls`. */
  readonly discovery?: DiscoveryOptions | undefined;
  /**
   * Forces a new cluster from the data of this node alone, after the majority was lost for good. The value is the id of the
   * node, as a confirmation. Entries that this node does not have are lost, and all that it has count as committed. The other
   * nodes have to delete their data, and join the new cluster with `joinUrls`. Remove the option after the start:
   * a second one is rejected.
   */
  readonly forceNewCluster?: string | undefined;
  /** A backup from which the cluster starts if none of the `members` has data, see `membership/restore.ts`. */
  readonly restore?: string | undefined;
  /** Added to the clock when a forced or restored cluster gets its numbers, see `membership/generation.ts`. */
  readonly clockOffsetMs?: number | undefined;
  /** The URLs of the directories. */
  readonly directories: readonly string[];
  readonly host: string;
  readonly port: number;
  /** The origins of web pages that may connect. */
  readonly allowedOrigins: readonly string[];
  /** The data directory of this node. No other node may use it. */
  readonly dataDir: string;
  /** In place of the disk of the environment. */
  readonly shared?: SharedStorage | undefined;
  /** @internal For the only node of a cluster, if processes take turns to run it. Leases then age while none does. */
  readonly downtime?: Downtime | undefined;
  /** @internal For such a node: with this, it frees at once what a process has held at its end. */
  readonly processes?: ProcessWatch | undefined;
  /** @internal For such a node: the names that its status shows. */
  readonly hosting?: Pick<Hosting, "storage" | "holder"> | undefined;
  readonly machine: StateMachine;
  readonly timing: Timing;
  readonly limits: Limits;
  /**
   * Allows reads with `consistency: "lease"`. The value is the most by which one clock of the cluster may run faster than
   * another, as a share below 1, and must be the same on all nodes. Leases make failovers slower. By default there are none.
   */
  readonly maxClockDrift?: number | null | undefined;
  /** The largest quota that this node accepts. By default it follows from the memory of the environment. */
  readonly quotaBytes?: number | null | undefined;
  readonly onEvent: (event: NodeEvent) => void;
  /**
   * Called after a turn in which the status may have changed, before its answers are sent. Entries that are only
   * appended or flushed do not count.
   */
  readonly onTurn?: (() => void) | undefined;
  /** @internal Receives the core and the replica before the first step, for checkers and test clusters. */
  readonly onStart?: ((raft: Raft, replica: Replica) => void) | undefined;
  /** @internal Called when the node has locked its data, before it reads it. An error ends the start. */
  readonly checkData?: ((disk: Disk, folder: string) => Promise<void>) | undefined;
  /** @internal False if no client of an earlier generation can exist, so that new leases need not wait for theirs. */
  readonly hasGracePeriod?: boolean | undefined;
  /** @internal Records the node for the live page. The simulator's has the virtual time, and not the node's own. */
  readonly recorder?: Recorder | undefined;
  /** The node has stopped by itself: its disk has failed, or it was removed from its cluster. The process should end. */
  readonly onFatal: (error: ConclaveError) => void;
}

/** A node that joins an existing cluster learns the members from the log. */
export const getInitialMembers = ({
  members,
  joinUrls = [],
}: Pick<NodeOptions, "members" | "joinUrls">): InitialMember[] =>
  joinUrls.length > 0 ? [] : members.map(({ id, url, priority = 0 }) => ({ id, url: normalUrl(url), priority }));

/** Returns the address of the node itself. @throws ConclaveError `CONFIG_INVALID` */
export function urlOf({ members, id, url }: NodeOptions): string {
  const own = url ?? members.find((member) => member.id === id)?.url;
  if (own !== undefined) return own;
  const known = members.map((member) => member.id).join(", ");
  throw new ConclaveError("CONFIG_INVALID", `No node "${id}" is configured, only ${known}. Give a new node its --url.`);
}
