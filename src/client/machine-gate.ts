/**
 * Delays calls that the cluster can't run yet, for example during a deployment. A call waits if its machine is not
 * active yet, or if its method exists only in a later version than the active version. All other calls pass at once.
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
  /**
   * The reason why the cluster could not run the call at the most recent check. The caller gets this error on a
   * timeout.
   */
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
  /**
   * Exists only while calls wait. A `Calls` listens for the client's end, so a permanent one would keep every machine
   * definition in memory that a hot reload has replaced.
   */
  #calls: Calls | null = null;
  readonly #waiting = new Set<WaitingCall>();
  /** Stops `#poll`. Aborted when no call waits any longer. */
  #polling: AbortController | null = null;
  #canRun: (method: string) => boolean = () => false;

  constructor(options: GateOptions) {
    this.#options = options;
  }

  /** Runs a call as soon as the cluster can run its method. The wait counts toward an explicit timeout. */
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

  /** Polls the active version of the machine until no call waits any longer. */
  async #poll(): Promise<void> {
    const { environment, machine, fetchInterface } = this.#options;
    this.#polling = new AbortController();
    const { signal } = this.#polling;
    await Promise.resolve(); // Waits a tick, so that calls which begin together share the first answer.
    for (const backoff = new Backoff(environment); !signal.aborted; await backoff.wait(null, signal)) {
      // Only calls that exist now get their `rejection` from this answer. It could be outdated for later calls.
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
    // If the cluster has caught up with this program, unknown methods pass too. The machine then rejects them.
    const canRun = (method: string): boolean => names.has(method) || active.version >= machine.version;
    const release = (): void => {
      const released = [...this.#waiting].filter(({ method }) => canRun(method));
      for (const call of released) call.resolve();
      // Keeps new calls waiting until the released calls have been sent, so that no call overtakes another.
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
    `The cluster runs version ${active} of machine "${name}", and "${method}" is new in version ${version}. The cluster upgrades once every member runs the newer release of Conclave: finish the deployment, and remove members that will not return.`,
    { details: { machine: name, version: active } },
  );
