/** Options of `connect` and of every call. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { OptionTypes } from "../base/api/options.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import type { TlsFiles } from "../security/encryption.ts";
import type { Consistency } from "../transport/protocol/node.ts";

/** Options of `connect`. At least one URL in `nodes` or `directories` is needed. */
export interface ClientOptions {
  /**
   * The URLs of directories, as `ws://host:port`. A directory is an optional name server that knows the leader. It is
   * enough if one of them responds.
   */
  readonly directories?: readonly string[];
  /**
   * The URLs of nodes, or of a load balancer or a tunnel that leads to them. One reachable URL is enough. If there
   * are `directories`, these nodes are asked only while the directories know no reachable leader.
   */
  readonly nodes?: readonly string[];
  /** @internal The URL of the node in this process. */
  readonly ownNode?: string;
  /** @internal The longest delay before the next attempt to connect. */
  readonly maxRedialMs?: number;
  /** @internal The largest quota that this process can hold, if it can take a shared node over. */
  readonly offeredQuotaBytes?: number | undefined;
  /** @internal The default timeout, whether or not the client has reached the cluster. */
  readonly defaultTimeoutMs?: number;
  /** @internal Explains a timeout, in place of the list of addresses that were tried. */
  readonly explainTimeout?: () => string;
  /** @internal Returns a better message for `BUSY`, if this process knows the reason better than the node does. */
  readonly explainBusy?: () => string | undefined;
  /**
   * The secret of the cluster, or a secret with fewer rights from `conclave secret --client`. Default: the environment
   * variable CONCLAVE_SECRET, or the file that CONCLAVE_SECRET_FILE names.
   */
  readonly secret?: string | undefined;
  /**
   * The TLS files of this client: the authority that has signed the nodes' certificates, and for mutual TLS the
   * client's own certificate.
   */
  readonly tls?: TlsFiles;
  /** If true, a client with a secret also connects to servers that do not use TLS. Default: false. */
  readonly insecure?: boolean;
  /**
   * The name of the cluster. Connections to clusters with another name are rejected. By default, any name is accepted.
   */
  readonly cluster?: string;
  /**
   * The timeout of calls that have no `timeoutMs` of their own, counted from the start of each call. It does not apply
   * to the calls of actors. `tryLock`, redlock, rate limiters and caches wait at most 5,000 ms.
   *
   * Default: 30,000 ms, or 5,000 ms until a client from `connect` has first reached the cluster. For a write, a default
   * timeout resets whenever the cluster responds to an earlier write of this client, so that a large burst of writes
   * does not time out. For any call, it also resets while data crosses a slow link.
   */
  readonly timeoutMs?: number | undefined;
  /**
   * The default time to live of this client's locks, elections, singletons, leases and actors. If this
   * process dies, other processes take these over after at most this time. Choose five times the longest time for which
   * your event loop is blocked. From 10 ms to 24 hours; default 10,000 ms.
   */
  readonly ttlMs?: number | undefined;
  /**
   * The longest time for which `close()` waits for running jobs, singletons, cron jobs, `runOnce`, holders of locks
   * and methods of actors. It then aborts them with a warning, and another process can repeat them. Choose at least 2 s
   * less than your platform allows between SIGTERM and SIGKILL. Can be `Infinity`. Default: 8,000 ms, for `docker stop`.
   */
  readonly maxCloseMs?: number | undefined;
  /** Longer keys are rejected with `TOO_LARGE`. Must not exceed the limit of the nodes. Default 1 KiB. */
  readonly maxKeyBytes?: number;
  /**
   * The largest value of a key, message of a topic, data or result of a job or step, and result of a `load`. Larger ones
   * are rejected with `TOO_LARGE`. Pass the same number in all processes. At most 3.5 MiB; default 1 MiB.
   */
  readonly maxValueBytes?: number | undefined;
  /** The largest message on a connection. Must be the same as on the nodes. Default 8 MiB. */
  readonly maxMessageBytes?: number;
  /**
   * The maximum number of open calls of each kind, such as reads or writes. Calls beyond that fail with `BUSY`. Default
   * 100,000.
   */
  readonly maxCalls?: number;
  /** @internal Replaces the clock, random numbers and network, for tests and the simulator. */
  readonly environment?: ClientEnvironment;
}

/** Options of every call. */
export interface CallOptions {
  /** The call fails after this time. Default: the `timeoutMs` of `join` or `connect`, normally 30,000 ms. */
  readonly timeoutMs?: number;
  /** Cancels the call. It fails with `ABORTED`, or with `UNKNOWN_OUTCOME` if it is a write that was already sent. */
  readonly signal?: AbortSignal;
}

/** Options of calls that wait without a deadline. */
export interface SignalOptions {
  /** Ends the call with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const SIGNAL_OPTIONS: OptionTypes<SignalOptions> = { signal: "AbortSignal?" };

export const CALL_OPTIONS: OptionTypes<CallOptions> = { timeoutMs: "number?", signal: "AbortSignal?" };

/** Options of `lease`. */
export interface LeaseOptions {
  /**
   * The time to live: the lease ends at most this long after its client has failed. From 10 ms to 24 hours. Default:
   * the `ttlMs` of the client, normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Cancels the request, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const LEASE_OPTIONS: OptionTypes<LeaseOptions> = { ttlMs: "number?", signal: "AbortSignal?" };

/**
 * A lease ties things in the cluster to the life of this process. Pass it as the option `lease` of a write, and the
 * cluster removes what that write has attached when the lease ends. The client renews the lease until you release it.
 */
export interface Lease {
  /** A number that is larger than the token of every earlier lease. See `Lock.fencingToken`. */
  readonly fencingToken: number;
  /**
   * Aborted before the cluster removes what is attached to the lease. The reason is `LOST` if the lease could not be
   * renewed in time, or `RELEASED`. `signal.aborted` reads the clock, so it is right even just after a pause of the
   * process, when the `abort` event has not fired yet. A lost lease causes a warning if the program has read neither
   * this property nor `isHeld`.
   */
  readonly signal: AbortSignal;
  /** False as soon as the lease might have ended. */
  readonly isHeld: boolean;
  /**
   * Ends the lease, and removes everything that is attached to it, even by calls whose outcome is unknown. Resolves
   * when the cluster has done so, but at the latest after `ttlMs` or 5 seconds, whichever is shorter. The client then
   * keeps trying in the background. Never rejects.
   */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Options of the commands of a machine. */
export interface CommandOptions extends CallOptions {
  /** The lease to which the command attaches things. If it has ended, the call fails with `LOST`, and has no effect. */
  readonly lease?: Lease | undefined;
}

export const COMMAND_OPTIONS: OptionTypes<CommandOptions> = { ...CALL_OPTIONS, lease: "object?" };

/** Options of every read. */
export interface ReadOptions extends CallOptions {
  /**
   * How fresh the result must be. `linearizable`, the default, returns the latest acknowledged value. `lease` does so
   * too, and can be faster, but relies on the nodes' clocks. `stale` can return an older value, from any node.
   */
  readonly consistency?: Consistency;
  /** The id of the node that serves the read. Default: the leader; for `stale`, any node. */
  readonly node?: string;
}

export const READ_OPTIONS: OptionTypes<ReadOptions> = {
  ...CALL_OPTIONS,
  consistency: ["linearizable", "lease", "stale"],
  node: "string?",
};

/** Options of `list`. */
export interface ListOptions extends ReadOptions {
  /**
   * Returns a page of at most this many entries, from 1 to 10,000. A page also ends at 2 MiB, so check `more` in the
   * result. Without this option, the list is complete, or fails with `TOO_LARGE`.
   */
  readonly limit?: number;
  /** Continues a list: pass the last key of the previous page. */
  readonly after?: string;
}

export const LIST_OPTIONS: OptionTypes<ListOptions> = { ...READ_OPTIONS, limit: "number?", after: "string?" };

/** Options of `watch`. */
export interface WatchOptions {
  /** The revision of the first change to deliver. By default, only new changes are delivered. */
  readonly fromRevision?: number;
  /** Ends the watch with `ABORTED`. */
  readonly signal?: AbortSignal;
  /** The id of the node to watch. Default: any node. */
  readonly node?: string;
}

export const WATCH_OPTIONS: OptionTypes<WatchOptions> = {
  fromRevision: "number?",
  signal: "AbortSignal?",
  node: "string?",
};

/** Options of backups. */
export interface BackupOptions {
  /**
   * The id of the node to read from. Default: the leader, or another node if the leader lacks the disk space for a
   * snapshot.
   */
  readonly node?: string;
  /** The backup fails after this time without progress. Default 60,000 ms. */
  readonly timeoutMs?: number;
  /** Ends the backup with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const BACKUP_OPTIONS: OptionTypes<BackupOptions> = { ...CALL_OPTIONS, node: "string?" };

/** The options of `cluster.revokeSecret`. */
export interface RevokeOptions extends CallOptions {
  /**
   * The revocation ends after this time, and frees its memory. Secrets and tokens with its id then work again, so pass
   * at least their longest lifetime. A repeated call can extend a revocation, but never shortens it. Default: no end.
   */
  readonly expiresInMs?: number;
}

export const REVOKE_OPTIONS: OptionTypes<RevokeOptions> = { ...CALL_OPTIONS, expiresInMs: "number?" };
