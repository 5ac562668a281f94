/**
 * Holds back calls that the cluster can't run yet: those of a machine that is not active yet, and those of a method that is new
 * in a later version than the active one. All other calls pass at once.
 */

import type { AnyMachine } from "../machine/typed/definition.ts";
import { ConclaveError, hasCode } from "../platform/errors.ts";
import { runSoon } from "../platform/runtime/clock.ts";
import { List, type ListNode } from "../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { MachineInterface } from "../transport/protocol/machine-calls.ts";
import { type CallStart, Calls, OpenCall } from "./call.ts";
import { timeoutError } from "./errors.ts";
import { type CallOptions, RETRY_DELAY_MS } from "./options.ts";
import { sleep } from "./sleep.ts";

const RETRY_DELAY_MS_MAX = 250;
const FETCH_TIMEOUT_MS = 2_000;

class WaitingCall extends OpenCall<void> {
  /** The name of the command or query. */
  readonly method: string;
  entry: ListNode<WaitingCall> | null = null;
  /** Why the cluster could not run the call when it was last asked. */
  rejection: ConclaveError | null = null;

  constructor(method: string, start: CallStart<void>) {
    super(start);
    this.method = method;
  }
}

export interface GateOptions {
  readonly environment: ClientEnvironment;
  readonly timeoutMs: number;
  readonly callsMax: number;
  /** The definition in this program. */
  readonly machine: AnyMachine;
  /** Returns the active version of the machine. @throws ConclaveError `MACHINE_INACTIVE` */
  fetchInterface(options: CallOptions & { readonly signal: AbortSignal }): Promise<MachineInterface>;
}

export class MachineGate {
  readonly #options: GateOptions;
  readonly #calls: Calls<WaitingCall>;
  readonly #waiting = new List<WaitingCall>();
  readonly #closing = new AbortController();
  #canRun: (method: string) => boolean = () => false;
  #isPolling = false;

  constructor(options: GateOptions) {
    this.#options = options;
    this.#calls = new Calls<WaitingCall>({
      ...options,
      clock: options.environment.clock,
      cancel: (call, reason) => {
        this.#removeEntry(call);
        call.reject(reason === "expired" ? (call.rejection ?? timeoutError(call.timeoutMs)) : reason);
      },
    });
  }

  /** Runs a call as soon as the cluster can run the method, with the time that is left. */
  pass<T, Options extends CallOptions>(
    method: string,
    options: Options,
    run: (options: Options) => Promise<T>,
  ): Promise<T> {
    if (this.#canRun(method)) return run(options);
    const { clock } = this.#options.environment;
    let deadlineMs = 0;
    const wait = (start: CallStart<void>): WaitingCall => {
      const call = new WaitingCall(method, start);
      deadlineMs = call.deadlineMs;
      call.entry = this.#waiting.add(call);
      return call;
    };
    if (!this.#isPolling) void this.#poll();
    return this.#calls
      .open<void>(options, wait)
      .then(() => run({ ...options, timeoutMs: Math.max(0, deadlineMs - clock.nowMs()) }));
  }

  close(): void {
    this.#closing.abort();
    this.#calls.close();
  }

  /** Fetches the active version until no call waits. */
  async #poll(): Promise<void> {
    this.#isPolling = true;
    const { environment, fetchInterface } = this.#options;
    const { signal } = this.#closing;
    try {
      for (let delayMs = RETRY_DELAY_MS; ; delayMs = Math.min(delayMs * 2, RETRY_DELAY_MS_MAX)) {
        try {
          this.#release(await fetchInterface({ timeoutMs: FETCH_TIMEOUT_MS, signal }));
        } catch (error) {
          if (hasCode(error, "CLOSED")) return;
          for (const call of this.#waiting) call.rejection = error instanceof ConclaveError ? error : null;
        }
        if (this.#waiting.size === 0) return;
        await sleep(environment, delayMs * (0.5 + environment.random.next()), signal);
      }
    } catch {
      // Closed: `close` has cancelled the waiting calls.
    } finally {
      this.#isPolling = false;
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
      for (const call of released) {
        this.#removeEntry(call);
        call.resolve();
      }
      // New calls wait until the released ones were sent, to keep the order.
      if (released.length > 0) runSoon(release);
      else this.#canRun = canRun;
    };
    release();
    for (const call of this.#waiting) call.rejection = notYetActive(machine, active.version, call.method);
  }

  #removeEntry(call: WaitingCall): void {
    if (call.entry !== null) this.#waiting.remove(call.entry);
    call.entry = null;
  }
}

const notYetActive = ({ name, version }: AnyMachine, active: number, method: string): ConclaveError =>
  new ConclaveError(
    "MACHINE_INACTIVE",
    `The cluster runs version ${active} of machine "${name}", and "${method}" is new in version ${version}. The cluster upgrades once every member runs a program with that version: finish the deployment, and remove members that will not return.`,
    { details: { machine: name, version: active } },
  );
