/**
 * Finds methods that wait for each other, by edge chasing (Chandy, Misra and Haas, 1983).
 *
 * If a call from another actor's method has to wait for a running method, the running method sends a probe along each
 * of its own open calls. Each actor passes the probe to the method that handles that call, or that makes the call wait.
 * If the probe returns to its origin along a waiting call, the methods form a cycle, and that waiting call is rejected
 * before it starts.
 *
 * Only the method with the highest id in a cycle gets its probe back (Chang and Roberts, 1979), so only one call of the
 * cycle is rejected. Probes can get lost, and are repeated at growing intervals.
 */

import * as v from "valibot";
import { Alarm } from "../../../base/async/alarm.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { ConclaveError } from "../../../base/errors.ts";
import { COUNT } from "../../shared/arguments.ts";
import type { Forwarded } from "../../topics/protocol.ts";
import { type ActorCall, idOf, KEEP_ALIVE_MS, readBody } from "../messages.ts";
import type { MethodRun } from "./method-run.ts";

export interface Probe {
  /** The `Marks.id` of the method that has started the probe. */
  readonly origin: string;
  /** Counts the probes that the origin has started. */
  readonly round: number;
  /** The ids of the first and the most recent call that the probe has followed. */
  readonly first: string;
  readonly last: string;
  /** The first methods that the probe has passed, such as `account/1.transfer`, for the error message. */
  readonly path: readonly string[];
}

/** The actor whose deadlocks are detected. */
export interface DetectorOwner {
  readonly environment: ClientEnvironment;
  /** All running methods, including the methods that interleave. */
  readonly runs: Iterable<MethodRun>;
  /** Returns the running call that does not interleave. The waiting calls of the actor wait for this call. */
  getRunning(): ActorCall | null;
  /** Ends a call that waits. */
  reject(call: ActorCall, error: ConclaveError): void;
  /** Sends a probe to an actor, in a later turn or microtask. */
  sendProbe(name: string, probe: Probe): void;
}

/** The state of the probes of one running method. */
interface Marks {
  /** A random id, which is the `origin` of the method's own probes. */
  readonly id: string;
  rounds: number;
  /** The highest `round` that the method has forwarded, by origin, so that it forwards each probe only once. */
  readonly passed: Map<string, number>;
}

/** The delay before the first probe. Most calls wait for a shorter time, and so cause no probe. */
const FIRST_PROBE_MS = 10;
const PATH_MAX = 8;
const MAX_ORIGINS = 10_000;

const marks = new WeakMap<MethodRun, Marks>();

export class DeadlockDetector {
  readonly #owner: DetectorOwner;
  /** The calls from other actors' methods that wait at this actor, by id. */
  readonly #waiting = new Map<string, ActorCall>();
  readonly #alarm: Alarm;

  constructor(owner: DetectorOwner) {
    this.#owner = owner;
    this.#alarm = new Alarm(owner.environment.clock, () => this.#probe());
  }

  /** Adds a call from another method that has to wait at this actor. Only such a call can complete a cycle. */
  add(call: ActorCall, response: Promise<unknown>): void {
    void response.then(() => this.delete(call));
    this.#waiting.set(idOf(call), call);
    this.#probeSoon();
  }

  /** Removes a call that starts, or has ended. */
  delete(call: ActorCall): void {
    if (call.chain.length > 0 && this.#waiting.get(idOf(call)) === call) this.#waiting.delete(idOf(call));
    if (this.#waiting.size === 0) this.#alarm.cancel();
  }

  receive(probe: Probe): void {
    const waiting = this.#waiting.get(probe.last);
    const method = waiting === undefined ? this.#findRun((call) => idOf(call) === probe.last) : this.#running;
    if (!method?.openCalls?.size) return;
    const { id, passed } = this.#marksOf(method);
    if (id === probe.origin) {
      if (waiting !== undefined && method.openCalls.has(probe.first))
        this.#owner.reject(waiting, errorOf(waiting, probe));
    } else if (waiting !== undefined && id > probe.origin) this.#probeSoon();
    else if (probe.round > (passed.get(probe.origin) ?? 0)) {
      if (passed.size >= MAX_ORIGINS) passed.clear();
      passed.set(probe.origin, probe.round);
      const path = probe.path.length > PATH_MAX ? probe.path : [...probe.path, titleOf(method.call)];
      for (const [last, name] of method.openCalls) this.#owner.sendProbe(name, { ...probe, last, path });
    }
  }

  get #running(): MethodRun | undefined {
    const running = this.#owner.getRunning();
    return this.#findRun((call) => call === running);
  }

  #findRun(test: (call: ActorCall) => boolean): MethodRun | undefined {
    for (const run of this.#owner.runs) if (test(run.call)) return run;
    return undefined;
  }

  /**
   * Schedules a probe. The delay is at least 1 ms for each open call, so that a method sends at most about one message
   * per millisecond.
   */
  #probeSoon(delayMs = FIRST_PROBE_MS): void {
    const count = this.#running?.openCalls?.size ?? 0;
    this.#alarm.setFor(this.#owner.environment.clock.nowMs() + Math.max(delayMs, count));
  }

  /**
   * Sends a probe along each open call of the running method. A method without open calls needs none, because a later
   * call that completes a cycle starts a probe where it waits.
   */
  #probe(): void {
    const method = this.#running;
    if (!method?.openCalls?.size) return;
    const own = this.#marksOf(method);
    const probe = { origin: own.id, round: ++own.rounds, path: [titleOf(method.call)] };
    for (const [id, name] of method.openCalls) this.#owner.sendProbe(name, { ...probe, first: id, last: id });
    this.#probeSoon(Math.min(FIRST_PROBE_MS * 2 ** own.rounds, KEEP_ALIVE_MS));
  }

  #marksOf(method: MethodRun): Marks {
    const found = marks.get(method) ?? { id: this.#owner.environment.random.id(), rounds: 0, passed: new Map() };
    marks.set(method, found);
    return found;
  }
}

const titleOf = ({ name, method }: ActorCall): string => `${name}.${method}`;

function errorOf(call: ActorCall, { path }: Probe): ConclaveError {
  const cycle = [...path.slice(0, PATH_MAX), ...(path.length > PATH_MAX ? ["…"] : []), path[0]].join(" → ");
  const remedy = "Use `send` for one of the calls, or let a method that only reads interleave";
  const message = `${titleOf(call)} was not run, because these methods would wait for each other: ${cycle}. ${remedy}.`;
  return new ConclaveError("CALL_CYCLE", message);
}

const probeSchema = v.object({
  origin: v.string(),
  round: COUNT,
  first: v.string(),
  last: v.string(),
  path: v.array(v.string()),
});

/** Returns null if a message is not a probe. */
export const readProbe = ({ body }: Forwarded): Probe | null => readBody(probeSchema, body);
