/** The data and the functions that the program's thread and that of its node give each other. */

import type { Config } from "../../platform/config/index.ts";
import type { thisProcess } from "../../platform/runtime/network.ts";
import type { SentError } from "../../platform/runtime/thread/bridge.ts";
import type { SocketEnd, SocketFunctions } from "../../platform/runtime/thread/sockets.ts";
import type { TraceContexts } from "../../platform/runtime/tracing.ts";
import type { JoinHooks, JoinOptions } from "../options.ts";

export interface ThreadData {
  /** A bundle may find the thread's file of another version. */
  readonly version: string;
  /** Without functions. */
  readonly options: JoinOptions;
  /** The options that are functions. The thread calls them with `call`. */
  readonly functions: readonly string[];
  readonly hooks: JoinHooks;
  readonly config: Config;
  /** The content of the files of secrets and certificates, by path. */
  readonly secrets: ReadonlyMap<string, string | undefined>;
  readonly memoryBytes: number | undefined;
  readonly thisProcess: typeof thisProcess;
  readonly ownPorts: readonly number[];
  /** The `SharedJson` with the status of the node. */
  readonly status: SharedArrayBuffer;
}

export type ProgramFunctions = SocketFunctions & {
  /** The thread has loaded its code, and has changed nothing so far. */
  loaded(): void;
  call(option: string, args: unknown[]): unknown;
  /** The program holds the lock of the data directory, and releases it when the thread has ended in any way. */
  lock(folder: string): Promise<void>;
  fail(error: SentError): void;
  warn(text: string, options: object): void;
  trace(context: TraceContexts["conclave.apply"], error: SentError | undefined): void;
};

export const LeaveResult = { pending: 0, left: 1, voteKept: 2 } as const;

export type ThreadFunctions = SocketFunctions & {
  /** @returns the URL of the node */
  start(): Promise<string>;
  accept(end: SocketEnd): void;
  settle(): Promise<void>;
  leave(): Promise<boolean>;
  /** Answers with a `LeaveResult` in shared memory, because the program's thread is blocked. */
  leaveAndNotify(result: Int32Array): void;
  close(): Promise<void>;
};
