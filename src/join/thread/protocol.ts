/** The data and the functions that the program's thread and the node's thread offer each other. */

import type { SentError } from "../../base/async/thread-bridge.ts";
import type { TraceContexts } from "../../base/tracing.ts";
import type { Config } from "../../config/index.ts";
import type { LockFile } from "../../os/disk/data-lock.ts";
import type { thisProcess } from "../../os/network/network.ts";
import type { NetworkDefaults } from "../../os/thread/network-defaults.ts";
import type { SocketEnd, SocketFunctions } from "../../os/thread/sockets.ts";
import type { FixedHostsOptions, JoinHooks } from "../options.ts";

export interface ThreadData {
  /**
   * The thread compares this with its own version, because a bundle might find the thread's file in another release of
   * Conclave.
   */
  readonly version: string;
  /** The options of `join`, without those that are functions. */
  readonly options: FixedHostsOptions;
  /** The names of the options that are functions. The node's thread calls them through `ProgramFunctions.call`. */
  readonly functions: readonly string[];
  readonly hooks: JoinHooks;
  readonly config: Config;
  /** The content of the files of secrets and certificates, by path. */
  readonly secrets: ReadonlyMap<string, string | undefined>;
  readonly memoryBytes: number | undefined;
  readonly thisProcess: typeof thisProcess;
  readonly networkDefaults: NetworkDefaults;
  readonly ownPorts: readonly number[];
  /** The `SharedJson` with the status of the node. */
  readonly status: SharedArrayBuffer;
}

export type ProgramFunctions = SocketFunctions & {
  /**
   * Reports that the node's thread has loaded its code. Until then, the program can still fall back to its own thread.
   */
  loaded(): void;
  call(option: string, args: unknown[]): unknown;
  /**
   * Locks the data directory. The program's thread holds the lock, so that it can release the lock even if the node's
   * thread crashes.
   */
  lock(folder: string): Promise<LockFile>;
  fail(error: SentError): void;
  warn(text: string, detail: string): void;
  trace(context: TraceContexts["conclave.apply"], error: SentError | undefined): void;
};

export const LeaveResult = { pending: 0, left: 1, voteKept: 2 } as const;

export type ThreadFunctions = SocketFunctions & {
  /** @returns the URL of the node */
  start(): Promise<string>;
  accept(end: SocketEnd): void;
  whyNotReady(): Promise<string | null>;
  settle(): Promise<void>;
  leave(): Promise<boolean>;
  /** Responds with a `LeaveResult` in shared memory, because the program's thread is blocked. */
  leaveAndNotify(result: Int32Array): void;
  close(): Promise<void>;
};
