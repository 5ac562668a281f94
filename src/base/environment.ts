/**
 * The interfaces through which nodes and clients use clocks, timers, random numbers, sockets and files. Production
 * passes `os/real-environment.ts`, and the simulator passes deterministic implementations. Code that runs in the
 * simulator must use only these interfaces.
 */

import type { Channel } from "../security/admission.ts";
import type { Right } from "../security/rights.ts";
import type { Security } from "../security/security.ts";

/** Clock, random numbers, network and disk of a node. */
export interface Environment {
  readonly clock: Clock;
  readonly random: Random;
  readonly network: Network;
  readonly disk: Disk;
  /**
   * The maximum heap memory that the process can use, in bytes. The default quota is derived from it. Default: no
   * limit.
   */
  readonly memoryBytes?: number | undefined;
  /** Finds other hosts for the option `discover`. Default: the resolver of the operating system. */
  readonly resolver?: Resolver | undefined;
  /**
   * The secrets and certificates of the process. Default: none, so the process accepts only connections from its own
   * host.
   */
  readonly security?: Security | undefined;
  /**
   * The name by which operators see which process holds a lock or runs actors. At most 512 characters. Default: none.
   */
  readonly processName?: string | undefined;
  /** @internal The id by which the node can see that this process has ended, see `ProcessWatch`. Default: none. */
  readonly processId?: string | undefined;
  /** @internal Receives the warnings about the environment, such as a blocked event loop. Default: `warn`. */
  readonly warn?: Warn | undefined;
  /** @internal Wraps the functions that run jobs and the methods of actors, to see when they run. Default: none. */
  readonly wrapHandler?: WrapHandler | undefined;
  /** @internal Returns the processor time that this thread has used. Default: all time that has passed. */
  readonly getThreadCpuMs?: (() => number) | undefined;
  /** @internal Replaces `beginMoment` in a simulation, whose microtasks never run out. */
  readonly beginMoment?: (() => { readonly isOver: boolean }) | undefined;
}

/** @internal */
export type WrapHandler = <Args extends unknown[], T>(
  handler: (...args: Args) => Promise<T>,
) => (...args: Args) => Promise<T>;

/**
 * Reports a failure to the operator of the process.
 *
 * @param kind warnings of the same kind share a rate limit. It can contain names from the program, but must not contain
 * text from a client
 * @param detail shown below the text, such as a stack trace
 */
export type Warn = (kind: string, text: string, detail?: string) => void;

/** The environment of a client, which has no disk. */
export interface ClientEnvironment extends Omit<Environment, "disk" | "memoryBytes"> {
  /** Set by the client, and aborted when it is closed. This ends its calls, and the waits between retries. */
  readonly closed?: AbortSignal;
}

/** A worker thread that runs code of the program. */
export interface ProgramThread {
  postMessage(message: unknown): void;
  on(event: "message" | "error" | "exit", listener: (value: never) => void): unknown;
  terminate(): unknown;
}

export interface Clock {
  /** Milliseconds, with fractions, since an arbitrary start. Never decreases. */
  nowMs(): number;
  /** The time of day in whole milliseconds since 1970. It can jump in both directions. */
  timeMs(): number;
  /** Calls `fire` once, no earlier than after `delayMs`. */
  setTimer(delayMs: number, fire: () => void): Timer;
  /** Calls `run` once, after the data that has already arrived on sockets was delivered, like `setImmediate`. */
  defer(run: () => void): void;
  /** @internal Only the clock of a test cluster has this. */
  readonly test?: TestClockHooks;
}

/** @internal Through these functions, nodes and clients follow the jumps of the time that `advanceTime` makes. */
export interface TestClockHooks {
  /** Like `Clock.setTimer`, but the delay also counts the time that `advanceTime` skips. */
  setTimer(delayMs: number, fire: () => void): Timer;
  /** Calls a listener each time after the time of day has jumped. */
  onSkip(listener: () => void): void;
  /**
   * Adds a cron job, whose own package only sees the real time. `advanceTime` calls `run` at each of its times of day.
   *
   * @param next returns the first time of the job after a time; null if there is none
   */
  addCronJob(next: (afterMs: number) => number | null, run: (timeMs: number) => Promise<void>): void;
}

export interface Timer {
  cancel(): void;
}

export interface Random {
  /** A number in [0, 1). */
  next(): number;
  /** A unique id of 21 URL-safe characters. */
  id(): string;
}

/** The names and addresses of hosts. */
export interface Resolver {
  /** Returns the IP addresses of a name; none if it is unknown. Rejects if the name service fails. */
  lookup(name: string): Promise<string[]>;
  /** The IP addresses of this host, or of its container. */
  getOwnAddresses(): string[];
  /** The name of this host, or of its container; null if it is not known. */
  getHostName(): string | null;
  /** A text that is the same in all containers of this host; null if none is known. */
  getHostId(): Promise<string | null>;
}

/** The beginning of the close reason of a connection that the host has refused. */
export const NOTHING_LISTENS = "nothing listens there";

/** The part of the WebSocket protocol (RFC 6455) that Conclave uses. */
export interface Network {
  /** Opens a connection. A failure to connect is reported by `onClose`. */
  connect(url: string, options: SocketOptions, handlers: SocketHandlers): Socket;
  /** @throws ConclaveError `ADDRESS_IN_USE`, `LISTEN_FAILED` */
  listen(options: ListenOptions, accept: (socket: AcceptedSocket) => void): Promise<Listener>;
}

export interface SocketOptions {
  /** A longer message from the other side closes the connection with the code 1009. */
  readonly maxMessageBytes: number;
  readonly security?: Security | undefined;
}

export interface ListenOptions extends SocketOptions {
  readonly host: string;
  /** 0 lets the system choose. */
  readonly port: number;
  /**
   * The URL at which other processes reach this process. Without a secret, the listener rejects requests for most other
   * host names.
   */
  readonly url?: string | undefined;
  /** Connections from web pages of other origins are rejected with HTTP 403. See `isAllowedOrigin` for the exception. */
  readonly allowedOrigins: readonly string[];
  /**
   * The maximum number of open WebSockets that are authenticated (see `AcceptedSocket.endHandshake`). Further
   * connections are rejected with HTTP 503.
   */
  readonly maxConnections: number;
  /** A connection that sends more than this before `endHandshake` is called is closed. Default: unlimited. */
  readonly maxHandshakeBytes?: number;
  /** The time limit for a request, and then for its response. A slower connection is broken. Default: 10,000 ms. */
  readonly upgradeTimeoutMs?: number;
  /** The URL of the process begins with wss://, so it must be reached over TLS. */
  readonly isSecure?: boolean;
  /** The handlers of HTTP requests, by path, such as `/health`. */
  readonly handlers?: Readonly<Record<string, HttpHandler>>;
}

/** Handles the HTTP requests for one path. */
export interface HttpHandler {
  /** Default: GET. */
  readonly method?: "GET" | "POST";
  /** The right that a request needs. Its secret is the bearer token in the header `Authorization`. */
  readonly right: Right;
  /**
   * Skips the check of the header `Host`, because load balancers send arbitrary names. Only for handlers that reveal
   * nothing.
   */
  readonly allowsAnyHost?: boolean;
  /** If this function throws, the response has the status 500. */
  readonly respond: (request: HandlerRequest) => HandlerResponse | Promise<HandlerResponse>;
}

export interface HandlerRequest {
  readonly query: URLSearchParams;
  /** The header `Host`: the address in the browser, such as localhost:7100. */
  readonly host: string;
  /** The header `Origin`, which browsers send with the requests of scripts; null without one. */
  readonly origin: string | null;
  /** The text that a POST request sends; otherwise "". */
  readonly body: string;
}

export interface HandlerResponse {
  /** Default: 200. */
  readonly status?: number;
  /** Names in lower case. The default `content-type` is text/plain. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly body: string | Uint8Array;
}

export interface Listener {
  readonly port: number;
  /** Stops listening and breaks all open connections. */
  close(): Promise<void>;
}

/** One WebSocket connection. Its methods never throw, in any state of the connection. */
export interface Socket {
  /** Sends one binary message. The caller must not change the bytes afterwards. */
  send(message: Uint8Array): void;
  /** How many bytes were passed to `send` and not yet to the operating system. */
  readonly bufferedBytes: number;
  /**
   * The SHA-256 fingerprint of the server's certificate, once the connection is open. Undefined without TLS, or if it is
   * not known.
   */
  readonly certificate: string | undefined;
  /** See `Channel.isTrusted`. Known once the connection is open. */
  readonly isTrusted: boolean;
  /** True if messages arrive in batches, so that their arrival says nothing about the speed of the network. */
  readonly isBatched?: boolean;
  /** Starts the WebSocket closing handshake. */
  close(code: number, reason: string): void;
  /** Breaks the connection without a closing handshake. `onClose` follows. */
  terminate(): void;
}

/** A socket that never opens. */
export const NO_SOCKET: Socket = {
  isTrusted: false,
  certificate: undefined,
  bufferedBytes: 0,
  send() {},
  close() {},
  terminate() {},
};

/** A connection that a listener has accepted. It is open, and delivers nothing until `handle` is called. */
export interface AcceptedSocket extends Socket {
  /**
   * Describes how the connection has arrived. `admit` decides from this whether the peer is admitted, and whether it
   * needs a secret.
   */
  readonly channel: Channel;
  handle(handlers: Omit<SocketHandlers, "onOpen">): void;
  /** Lifts `maxHandshakeBytes`. Call it once, when the other side is authenticated. */
  endHandshake(): void;
}

export interface SocketHandlers {
  /** The host has accepted the connection. TLS and the upgrade follow. Not every runtime reports this. */
  onConnect?(): void;
  onOpen(): void;
  /** A binary message was received. The bytes belong to the receiver. */
  onMessage(message: Uint8Array): void;
  /** A text message was received. It is not delivered. */
  onText(): void;
  /** Called exactly once. No other handler is called afterwards. The code is 1006 if there was no closing handshake. */
  onClose(code: number, reason: string): void;
}

/**
 * `existing`: reads and writes an existing file. `create`: creates a new file. `reading`: only reads an existing file.
 */
export type OpenMode = "existing" | "create" | "reading";

/**
 * The part of a file system that logs use. Promises reject with the error of the operating system, which has a `code`.
 */
export interface Disk {
  /**
   * @internal True if files only grow at their end, each write is atomic, and everything that an earlier process has
   * written is durable. The log then preallocates no space, and does not rewrite its last frame at a start.
   */
  readonly isAppendOnly?: boolean | undefined;
  /** Creates a folder and its parents, durably. */
  makeFolder(path: string): Promise<void>;
  /** The names in a folder, sorted. */
  list(path: string): Promise<string[]>;
  open(path: string, mode: OpenMode): Promise<DiskFile>;
  rename(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** Makes the creation, renaming and removal of files in a folder durable. */
  syncFolder(path: string): Promise<void>;
  /**
   * Returns the size of the file system that has this folder. Without this method, the disk quota has a fixed default.
   */
  space?(path: string): Promise<DiskSpace>;
  /**
   * Locks a folder for this process until it ends or releases the lock.
   *
   * @throws ConclaveError `DATA_LOCKED`
   */
  lock(path: string): Promise<FolderLock>;
}

export interface FolderLock {
  /**
   * Whether the previous owner has certainly ended. False if the folder had no lock: the previous owner might have
   * released its lock, but another program might also have deleted that lock.
   */
  readonly hasSeenOwnerEnd: boolean;
  /** Returns false if another program has deleted, moved or replaced the lock or its folder. Never rejects. */
  isHeld(): boolean | Promise<boolean>;
  release(): Promise<void>;
}

/** The size of a file system, and how much of it this process can still use. */
export interface DiskSpace {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

export interface DiskFile {
  size(): Promise<number>;
  /** Reads up to `length` bytes; fewer only at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>;
  /** Writes the chunks one after the other. */
  write(offset: number, chunks: readonly Uint8Array[]): Promise<void>;
  truncate(length: number): Promise<void>;
  /**
   * Makes everything that was written durable (fdatasync).
   *
   * @param expectedPath makes the call reject with ENOENT unless the file still has this path. The system reports
   * success even for a deleted file, although a restart would not find its data
   */
  sync(expectedPath?: string): Promise<void>;
  close(): Promise<void>;
}
