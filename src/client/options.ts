/** Options of `connect` and of every call. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { OptionTypes } from "../platform/options.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { TlsFiles } from "../platform/security/encryption.ts";
import type { Consistency } from "../transport/protocol/node.ts";

/** Options of `connect`. At least one directory or node is needed. */
export interface ConnectOptions {
  /** The URLs of directories, `ws://host:port`. One that answers is enough. */
  readonly directories?: readonly string[];
  /** The URLs of nodes. They are used while no directory answers. */
  readonly nodes?: readonly string[];
  /** @internal The URL of the node in this process. */
  readonly ownNode?: string;
  /** @internal The longest delay before the next attempt to connect. */
  readonly maxRedialMs?: number;
  /** @internal Explains a timeout, in place of the list of addresses that were tried. */
  readonly explainTimeout?: () => string;
  /** @internal Returns why the node is `BUSY`, if this process knows more than the node. */
  readonly explainBusy?: () => string | undefined;
  /**
   * The secret of the cluster, or one with fewer rights from `conclave secret --client`. Default: the environment variable
   * CONCLAVE_SECRET, or the file that CONCLAVE_SECRET_FILE names.
   */
  readonly secret?: string | undefined;
  /**
   * In place of `secret`, for users and browsers: a token from `client.accessToken`, or one that `authenticate` of the nodes
   * accepts. A function is called for each connection, so that it can get a new token from your server.
   */
  readonly accessToken?: string | (() => Promise<string>) | undefined;
  /** For servers with certificates of your own; also the certificate of this client, for mutual TLS. */
  readonly tls?: TlsFiles;
  /** Connects in plain text if a server does not use TLS, although there is a secret. Default: false. */
  readonly insecure?: boolean;
  /** The name of the cluster. Links to other clusters are rejected. Default: any. */
  readonly cluster?: string;
  /**
   * The timeout of calls that set none. Default 5,000 ms, which for a write start again whenever the cluster answers
   * an earlier write of this client. A timeout that is set counts from the start of the call.
   */
  readonly timeoutMs?: number;
  /**
   * The default time to live of the locks, elections, singletons, registrations and leases of this client, and that of
   * its actors. Others take them over at most this long after the process has died. Choose five times the longest block
   * of the event loop. From 10 ms to 24 hours; default 10,000 ms.
   */
  readonly ttlMs?: number | undefined;
  /** Longer keys are rejected with `TOO_LARGE`. Must not exceed the limit of the nodes. Default 1 KiB. */
  readonly maxKeyBytes?: number;
  /** Larger values are rejected with `TOO_LARGE`. Must not exceed the limit of the nodes. Default 1 MiB. */
  readonly maxValueBytes?: number;
  /** The largest message on a link. Must be the same as on the nodes. Default 8 MiB. */
  readonly maxMessageBytes?: number;
  /** The most open calls; more are rejected with `BUSY`. Default 100,000. */
  readonly maxCalls?: number;
  /** Clock, randomness and network. Default: those of the runtime. */
  readonly environment?: ClientEnvironment;
}

/** Options of every call. */
export interface CallOptions {
  /** The call fails after this time. Default: the `timeoutMs` of `connect`. */
  readonly timeoutMs?: number;
  /** Cancels the call: with `ABORTED` if nothing was sent, otherwise with `UNKNOWN_OUTCOME`. */
  readonly signal?: AbortSignal;
}

/** The options of calls that wait without a deadline. */
export const SIGNAL_OPTIONS: OptionTypes<Pick<CallOptions, "signal">> = { signal: "AbortSignal?" };

export const CALL_OPTIONS: OptionTypes<CallOptions> = { timeoutMs: "number?", signal: "AbortSignal?" };

/** Options of `lease`. */
export interface LeaseOptions {
  /**
   * The time to live: the lease ends this long after its client has failed. From 10 ms to 24 hours; default 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Cancels the request, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const LEASE_OPTIONS: OptionTypes<LeaseOptions> = { ttlMs: "number?", signal: "AbortSignal?" };

/** A lease, which is renewed until it is released. Commands that get it as an option can attach things to it. */
export interface Lease {
  /** Larger than that of every earlier lease. */
  readonly fencingToken: number;
  /**
   * Aborted before the cluster ends the attachments: with `LOST` if the lease could not be renewed in time, and with
   * `RELEASED`. Reading `signal.aborted` checks the clock, while the `abort` event is late after a pause of the
   * process.
   */
  readonly signal: AbortSignal;
  /** False as soon as the lease may have ended. */
  readonly isHeld: boolean;
  /**
   * Ends the lease and its attachments, also those of calls whose outcome is unknown. Resolves when the cluster has
   * done so. If that takes longer than `ttlMs` or 5 seconds, it resolves then, and the client keeps trying. Never
   * rejects.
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
  /** Default `linearizable`. */
  readonly consistency?: Consistency;
  /** The id of the node that answers. Default: the leader; for `stale`, any node. */
  readonly node?: string;
}

export const READ_OPTIONS: OptionTypes<ReadOptions> = {
  ...CALL_OPTIONS,
  consistency: ["linearizable", "lease", "stale"],
  node: "string?",
};

/** Options of `list`. */
export interface ListOptions extends ReadOptions {
  /** The most entries to return, from 1 to 10,000. Default 100. */
  readonly limit?: number;
  /** Returns only keys after this one: the last key of the page before. */
  readonly after?: string;
}

export const LIST_OPTIONS: OptionTypes<ListOptions> = { ...READ_OPTIONS, limit: "number?", after: "string?" };

/** Options of `watch`. */
export interface WatchOptions {
  /** The first revision to deliver. Default: the one after the newest, so that only new changes are delivered. */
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
  /** The id of the node to read from. Default: the leader, or another node if the leader has no room for a snapshot. */
  readonly node?: string;
  /** The backup fails after this time without progress. Default 60,000 ms. */
  readonly timeoutMs?: number;
  /** Ends the backup with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const BACKUP_OPTIONS: OptionTypes<BackupOptions> = { ...CALL_OPTIONS, node: "string?" };
