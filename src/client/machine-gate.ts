/**
 * Holds back calls that the cluster can't run yet: those of a machine that is not active yet, and those of a method
 * that is new in a later version than the active one. All other calls pass at once.
 */

import type { AnyMachine } from "../machine/typed/definition.ts";
import { ConclaveError } from "../platform/errors.ts";
import { Backoff, isRetryable } from "../platform/retry.ts";
import { runSoon } from "../platform/runtime/clock.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { MachineInterface } from "../transport/protocol/machine-calls.ts";
import { type CallStart, Calls, type CallsOptions, OpenCall } from "./call.ts";
import { timeoutError, toConclaveError } from "./errors.ts";
import type { CallOptions } from "./options.ts";

const FETCH_TIMEOUT_MS = 2_000;

class WaitingCall extends OpenCall<void> {
  /** The name of the command or query. */
  readonly method: string;
  /** Why the cluster could not run the call when it was last asked. */
  rejection: ConclaveError | null = null;
  protected readonly onEnd: () => void;

  constructor(start: CallStart<void>, method: string, onEnd: () => void) {
    super(start);
    this.method = method;
    this.onEnd = onEnd;
  }

  cancel(reason: ConclaveError | "expired"): void {
    this.reject(reason === "expired" ? (this.rejection ?? timeoutError(this.timeoutMs)) : reason);
  }
}

export interface GateOptions extends CallsOptions {
  readonly environment: ClientEnvironment;
  /** The definition in this program. */
  readonly machine: AnyMachine;
  /** Returns the active version of the machine. @throws ConclaveError `MACHINE_INACTIVE` */
  fetchInterface(options: CallOptions & { readonly signal: AbortSignal }): Promise<MachineInterface>;
}

export class MachineGate {
  readonly #options: GateOptions;
  /** Only while calls wait. The client refers to it, and would keep each definition that a program has reloaded. */
  #calls: Calls | null = null;
  readonly #waiting = new Set<WaitingCall>();
  /** Aborted when the last waiting call has ended. */
  #polling: AbortController | null = null;
  #canRun: (method: string) => boolean = () => false;

  constructor(options: GateOptions) {
    this.#options = options;
  }

  /** Runs a call as soon as the cluster can run the method, with what is left of a timeout that was set. */
  pass<T, Options extends CallOptions>(
    method: string,
    options: Options,
    run: (options: Options) => Promise<T>,
  ): Promise<T> {
    if (this.#canRun(method)) return run(options);
    const { clock } = this.#options.environment;
    let deadlineMs: number | null = null;
    const wait = (start: CallStart<void>): WaitingCall => {
      const call = new WaitingCall(start, method, () => this.#remove(call));
      if (!call.hasDefaultTimeout) deadlineMs = call.deadlineMs;
      this.#waiting.add(call);
      if (this.#polling === null) void this.#poll();
      return call;
    };
    this.#calls ??= new Calls(this.#options);
    return this.#calls
      .open(options, wait)
      .then(() =>
        run(deadlineMs === null ? options : { ...options, timeoutMs: Math.max(0, deadlineMs - clock.nowMs()) }),
      );
  }

  /** Fetches the active version until no call waits. */
  async #poll(): Promise<void> {
    const { environment, machine, fetchInterface } = this.#options;
    this.#polling = new AbortController();
    const { signal } = this.#polling;
    await Promise.resolve(); // Calls that begin together share the first answer.
    for (const backoff = new Backoff(environment); !signal.aborted; await backoff.wait(null, signal)) {
      // The answer may be older than calls that begin later, so it does not explain their timeout.
      const asking = [...this.#waiting];
      try {
        const active = await fetchInterface({ timeoutMs: FETCH_TIMEOUT_MS, signal });
        this.#release(active);
        for (const call of asking) {
          if (this.#waiting.has(call)) call.rejection = notYetActive(machine, active.version, call.method);
        }
      } catch (error) {
        if (signal.aborted) return;
        const rejection = toConclaveError(error);
        for (const call of asking) call.rejection = rejection;
        if (!isRetryable(error)) for (const call of this.#waiting) call.reject(rejection);
      }
    }
  }

  /** Runs the waiting calls whose method the active version has. */
  #release(active: MachineInterface): void {
    const { machine } = this.#options;
    const names = new Set(active.names);
    // A method that no version up to the active one has is a mistake of the caller. The machine rejects it.
    const canRun = (method: string): boolean => names.has(method) || active.version >= machine.version;
    const release = (): void => {
      const released = [...this.#waiting].filter(({ method }) => canRun(method));
      for (const call of released) call.resolve();
      // New calls wait until the released ones were sent, to keep the order.
      if (released.length > 0) runSoon(release);
      else this.#canRun = canRun;
    };
    release();
  }

  #remove(call: WaitingCall): void {
    this.#waiting.delete(call);
    if (this.#waiting.size > 0) return;
    this.#polling?.abort();
    this.#polling = null;
    this.#calls?.close();
    this.#calls = null;
  }
}

const notYetActive = ({ name, version }: AnyMachine, active: number, method: string): ConclaveError =>
  new ConclaveError(
    "MACHINE_INACTIVE",
    `The cluster runs version ${active} of machine "${name}", and "${method}" is new in version ${version}. The cluster upgrades once every member runs a program with that version: finish the deployment, remove members that will not return, and unpin the machine if it is pinned.`,
    { details: { machine: name, version: active } },
  );
