/**
 * The interfaces through which actors use clocks, timers, random numbers, sockets and files. Production passes the
 * implementations of this folder, the simulator passes deterministic ones. No other code has access to these things.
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
  /** The most bytes of objects that the process can hold. The default quota follows from it. Default: no limit. */
  readonly memoryBytes?: number | undefined;
  /** Finds other hosts for the option `discover`. Default: the one of the operating system. */
  readonly resolver?: Resolver | undefined;
  /** The secrets and certificates of the process. Default: none, so that it only accepts its own host. */
  readonly security?: Security | undefined;
  /** Shows operators which process holds a lock or runs actors. At most 512 characters. Default: none. */
  readonly processName?: string | undefined;
  /** @internal The id by which the node can see that this process has ended, see `ProcessWatch`. Default: none. */
  readonly processId?: string | undefined;
  /** @internal Receives the warnings about the environment, such as a blocked event loop. Default: `warn`. */
  readonly warn?: Warn | undefined;
}

/**
 * Reports a failure to the operator of the process.
 *
 * @param kind warnings of one kind share a limit. It may have names that the program chooses, but no text from a client
 * @param detail shown below the text, such as a stack trace
 */
export type Warn = (kind: string, text: string, detail?: string) => void;

/** The environment of a client, which has no disk: it may run in a browser. */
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
  /** The time of day in whole milliseconds since 1970. It may jump in both directions. */
  timeMs(): number;
  /** Calls `fire` once, no earlier than after `delayMs`. */
  setTimer(delayMs: number, fire: () => void): Timer;
  /** Calls `run` once, after the data that the sockets hold now was delivered. */
  defer(run: () => void): void;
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

/** The reason why a connection has failed starts with this text if the host has refused it. */
export const NOTHING_LISTENS = "nothing listens there";

/** The part of the WebSocket protocol (RFC 6455) that links use. */
export interface Network {
  /** The longest time for which the runtime delays a new connection, after others have failed. Default: 0. */
  readonly maxConnectDelayMs?: number;
  /** Opens a connection. A failure to connect is reported by `onClose`. */
  connect(url: string, options: SocketOptions, handlers: SocketHandlers): Socket;
  /** @throws ConclaveError `ADDRESS_IN_USE`, `LISTEN_FAILED` */
  listen(options: ListenOptions, accept: (socket: AcceptedSocket) => void): Promise<Listener>;
}

export interface SocketOptions {
  /** A longer message of the other side closes the connection with 1009. */
  readonly maxMessageBytes: number;
  readonly security?: Security | undefined;
}

export interface ListenOptions extends SocketOptions {
  readonly host: string;
  /** 0 lets the system choose. */
  readonly port: number;
  /** The URL at which others reach the process. Without a secret, it rejects requests for most other host names. */
  readonly url?: string | undefined;
  /** Connections from web pages of other origins are rejected with HTTP 403. */
  readonly allowedOrigins: readonly string[];
  /** The most open WebSockets that have finished their handshake. Then new ones are rejected with HTTP 503. */
  readonly maxConnections: number;
  /** A connection that sends more than this before `endHandshake` is called is closed. Default: unlimited. */
  readonly maxHandshakeBytes?: number;
  /** How long a connection may take to become a WebSocket before it is broken. Default: 10,000 ms. */
  readonly upgradeTimeoutMs?: number;
  /** The URL of the process begins with wss://, so it must be reached over TLS. */
  readonly isSecure?: boolean;
  /** Pages by path, such as `/health`. A path that ends with `/*` includes everything below it. */
  readonly pages?: Readonly<Record<string, Page>>;
}

/** A page that answers HTTP requests. */
export interface Page {
  /** Default: GET. */
  readonly method?: "GET" | "POST";
  /** The right that a request needs. Its secret is the bearer token in the header `Authorization`. */
  readonly right: Right;
  /** Does not check the header `Host`: load balancers send any name. Only for pages that reveal nothing. */
  readonly allowsAnyHost?: boolean;
  /** An error is answered with HTTP 500. */
  readonly answer: (request: PageRequest) => PageContent | Promise<PageContent>;
}

export interface PageRequest {
  readonly query: URLSearchParams;
  /** The header `Host`: the address in the browser, such as localhost:7100. */
  readonly host: string;
  /** The header `Origin`, which browsers send with the requests of scripts; null without one. */
  readonly origin: string | null;
  /** The text that a POST request sends; otherwise "". */
  readonly body: string;
}

export interface PageContent {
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
  /** The SHA-256 fingerprint of the server's certificate, once the connection is open. Missing without TLS, or if it is not known. */
  readonly certificate?: string | undefined;
  /** See `Channel.isTrusted`. Known once the connection is open. */
  readonly isTrusted?: boolean | undefined;
  /** Starts the closing handshake. */
  close(code: number, reason: string): void;
  /** Breaks the connection without a handshake. `onClose` follows. */
  terminate(): void;
}

/** A connection that a listener has accepted. It is open, and delivers nothing until `handle` is called. */
export interface AcceptedSocket extends Socket {
  /** Determines whether the other side may speak, and whether it needs a secret. */
  readonly channel: Channel;
  handle(handlers: Omit<SocketHandlers, "onOpen">): void;
  /**
   * Lifts `maxHandshakeBytes`, because the other side is known now.
   *
   * @param addIncomplete gets each change of the bytes that are buffered for a message. False breaks the connection
   */
  endHandshake(addIncomplete?: (bytes: number) => boolean): void;
}

export interface SocketHandlers {
  /** The host has accepted the connection. TLS and the upgrade follow. Not every runtime reports this. */
  onConnect?(): void;
  onOpen(): void;
  /** A binary message was received. The bytes belong to the receiver. */
  onMessage(message: Uint8Array): void;
  /** A text message was received. It is not delivered. */
  onText(): void;
  /** Called exactly once, last. The code is 1006 if there was no closing handshake. */
  onClose(code: number, reason: string): void;
}

/** `existing`: reads and writes an existing file. `create`: creates a new file. `reading`: only reads an existing file. */
export type OpenMode = "existing" | "create" | "reading";

/**
 * The part of a file system that logs use. Promises reject with the error of the operating system, which has a `code`.
 */
export interface Disk {
  /**
   * @internal True if files can only grow at their end, each write is atomic, and what another process has left is
   * durable. The log then reserves no space, and does not write its last frame again.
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
   * Locks a folder for this process until it ends or releases the lock.
   *
   * @throws ConclaveError `DATA_LOCKED`
   */
  lock(path: string): Promise<FolderLock>;
}

export interface FolderLock {
  release(): Promise<void>;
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
   * @param expectedPath rejects with ENOENT unless the file still has this path: the system also reports success for a
   *   deleted file, whose data no restart can find
   */
  sync(expectedPath?: string): Promise<void>;
  close(): Promise<void>;
}
