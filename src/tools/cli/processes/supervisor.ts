/** Starts the processes of a cluster on this host as children of this process, and controls them. */

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { ConclaveError, type ErrorCode, invalidArgument, isErrorCode } from "../../../base/errors.ts";
import type { ProcessState } from "../../../live-page/protocol.ts";
import type { ProcessEvent } from "../output/events.ts";
import { type LogEntry, logEntry, parseLog } from "../output/log.ts";
import { COMMAND_LINE, HAS_SIGNALS, type PipedProcess, spawnProgram, stopChild } from "./child.ts";

/** A process that has not ended this long after the request to stop is killed. */
const STOP_TIMEOUT_MS = 5_000;
/** The longest wait until the nodes confirm a partition. */
const ISOLATE_TIMEOUT_MS = 5_000;
const POLL_MS = 2;

interface SupervisedProcess {
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
  /** Null while it does not run. */
  child: PipedProcess | null;
  /** The supervisor is ending it, or has ended it. */
  isStopping: boolean;
  isPaused: boolean;
  /** The node is cut off from the other nodes, see `isolate`. */
  isIsolated: boolean;
  /** The line that was most recently sent to `withPartition`; null once the node has echoed it. */
  unconfirmed: string | null;
}

export class Supervisor {
  readonly #processes = new Map<string, SupervisedProcess>();
  readonly #onLog: (entry: LogEntry) => void;
  #wasInterrupted = false;

  /** @param onLog receives the events of all processes, and of the supervisor itself under the name `cluster` */
  constructor(onLog: (entry: LogEntry) => void) {
    this.#onLog = onLog;
  }

  /** The states of the nodes, by id. */
  get nodes(): Record<string, ProcessState> {
    return Object.fromEntries(this.#nodes.map(({ name }) => [name, this.stateOf(name)]));
  }

  /** @throws ConclaveError if there is no such process */
  stateOf(name: string): ProcessState {
    const { child, isPaused, isIsolated } = this.#find(name);
    return { isRunning: child !== null, isPaused, isIsolated };
  }

  get names(): string[] {
    return [...this.#processes.keys()];
  }

  /** Whether Ctrl-C has ended a child that was still starting. The same Ctrl-C might reach this process later. */
  get wasInterrupted(): boolean {
    return this.#wasInterrupted;
  }

  /** Null while the process does not run. */
  pid(name: string): number | null {
    return this.#processes.get(name)?.child?.pid ?? null;
  }

  /**
   * Starts a command in a child process. Resolves when the process listens.
   * @param name the name of the process in its log
   * @throws ConclaveError if the process ends before it listens
   */
  start(name: string, command: string, args: readonly string[]): Promise<void> {
    const process: SupervisedProcess = {
      name,
      command,
      args,
      child: null,
      isStopping: false,
      isPaused: false,
      isIsolated: false,
      unconfirmed: null,
    };
    this.#processes.set(name, process);
    return this.#run(process);
  }

  /** Starts a process again that has ended. @throws ConclaveError */
  restart(name: string): Promise<void> {
    const process = this.#find(name);
    if (process.child === null) return this.#run(process);
    throw invalidArgument(`${name} is running. Kill it first.`);
  }

  /** Sends SIGKILL: the process cannot flush or close anything. @throws ConclaveError */
  async kill(name: string): Promise<void> {
    const process = this.#find(name);
    const child = runningChild(process);
    process.isStopping = true;
    await stopChild(child, "SIGKILL");
  }

  /** Sends SIGSTOP: the process keeps its connections, but does nothing. @throws ConclaveError */
  pause(name: string): void {
    const process = this.#find(name);
    pausableChild(process).kill("SIGSTOP");
    process.isPaused = true;
  }

  /** Sends SIGCONT. @throws ConclaveError */
  resume(name: string): void {
    const process = this.#find(name);
    pausableChild(process).kill("SIGCONT");
    process.isPaused = false;
  }

  /**
   * Breaks the links between a node and all other nodes. Clients still reach it. Resolves when no message gets through.
   *
   * @throws ConclaveError
   */
  async isolate(name: string): Promise<void> {
    this.#find(name).isIsolated = true;
    for (const node of this.#nodes) this.#sendUnreachable(node);
    const isPending = (): boolean =>
      this.#nodes.some(({ child, isPaused, unconfirmed }) => child !== null && !isPaused && unconfirmed !== null);
    const endMs = performance.now() + ISOLATE_TIMEOUT_MS;
    while (isPending() && performance.now() < endMs) await sleep(POLL_MS);
  }

  /** Allows links to other nodes again. @throws ConclaveError */
  reconnect(name: string): void {
    this.#find(name).isIsolated = false;
    for (const node of this.#nodes) this.#sendUnreachable(node);
  }

  /** Stops all processes, nodes before directories. */
  async stop(): Promise<void> {
    const all = [...this.#processes.values()];
    for (const process of all) process.isStopping = true;
    for (const command of new Set(all.map((process) => process.command).reverse())) {
      await Promise.all(all.filter((process) => process.command === command).map(stopProcess));
    }
  }

  get #nodes(): SupervisedProcess[] {
    return [...this.#processes.values()].filter(({ command }) => command === "node");
  }

  /** Tells a node to which other nodes it must not connect; see `withPartition`. */
  #sendUnreachable(process: SupervisedProcess): void {
    const { name, child, isIsolated } = process;
    const unreachable = this.#nodes.filter((other) => other.name !== name && (isIsolated || other.isIsolated));
    process.unconfirmed = JSON.stringify(unreachable.map((other) => other.name));
    child?.stdin.write(`${process.unconfirmed}\n`);
  }

  #find(name: string): SupervisedProcess {
    const process = this.#processes.get(name);
    if (process !== undefined) return process;
    throw invalidArgument(`There is no process "${name}", only ${this.names.join(", ")}.`);
  }

  #emit(event: ProcessEvent): void {
    this.#onLog(logEntry("cluster", event));
  }

  #run(process: SupervisedProcess): Promise<void> {
    const { name, command, args } = process;
    const logArgs = ["--log-format", "json", "--log-level", "debug"];
    const child = spawnProgram(COMMAND_LINE, [command, ...args, ...logArgs], { isServer: true });
    Object.assign(process, { child, isStopping: false, isPaused: false });
    if (child.pid !== undefined) this.#emit({ type: "child-started", child: name, pid: child.pid });
    child.stdin.on("error", () => {}); // A write fails if the process has ended, which `close` reports.
    this.#sendUnreachable(process);
    return new Promise((resolve, reject) => {
      let failure: { readonly code: ErrorCode; readonly message: string } | null = null;
      createInterface({ input: child.stdout }).on("line", (line) => {
        if (line === process.unconfirmed) process.unconfirmed = null;
        const entry = parseLog(line);
        if (entry === null) return;
        this.#onLog(entry);
        const { event } = entry;
        if (event.type === "failed") {
          failure = { code: isErrorCode(event.code) ? event.code : "CLOSED", message: event.error };
        }
        // Checks the name, because a node's process can also run a directory, which listens first.
        if (event.type === "listening" && entry.process === name) resolve();
      });
      createInterface({ input: child.stderr }).on("line", (line) => {
        failure ??= { code: "CLOSED", message: line };
        this.#emit({ type: "child-stderr", child: name, line });
      });
      child.once("error", ({ message }) => {
        failure = { code: "CLOSED", message };
      });
      child.once("close", (exitCode, signal) => {
        process.child = null;
        if (failure?.code === "REMOVED") this.#processes.delete(name); // It can't start again with its data.
        if (signal === "SIGINT") this.#wasInterrupted = true;
        const expected = process.isStopping || signal === "SIGINT";
        this.#emit({ type: "child-exited", child: name, exitCode, signal, expected });
        const { code, message } = failure ?? { code: "CLOSED" as const, message: `exit code ${signal ?? exitCode}` };
        // Has no effect if the process had started to listen.
        reject(new ConclaveError(code, `${name} did not start: ${message}`));
      });
    });
  }
}

function runningChild({ name, child }: SupervisedProcess): PipedProcess {
  if (child !== null) return child;
  throw invalidArgument(`${name} is not running.`);
}

function pausableChild(process: SupervisedProcess): PipedProcess {
  if (HAS_SIGNALS) return runningChild(process);
  throw invalidArgument(`Windows can't pause a process. Use "isolate ${process.name}" or "kill ${process.name}".`);
}

async function stopProcess({ child, isPaused }: SupervisedProcess): Promise<void> {
  if (child === null) return;
  const timeout = setTimeout(() => child.kill("SIGKILL"), STOP_TIMEOUT_MS);
  if (HAS_SIGNALS) await stopChild(child, ...(isPaused ? (["SIGCONT"] as const) : []), "SIGTERM");
  else {
    child.stdin.end(); // See `SUPERVISED`.
    await stopChild(child);
  }
  clearTimeout(timeout);
}
