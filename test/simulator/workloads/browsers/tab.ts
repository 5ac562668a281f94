/** A tab of a browser: a real page's client on a host of its own, behind a load balancer. */

import type { Clock, Network } from "../../../../src/base/environment.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { BrowserClient } from "../../../../src/browser/client.ts";
import { getUrl } from "../../cluster/settings.ts";
import { Bottleneck } from "../../engine/connection.ts";
import type { Prng } from "../../engine/prng.ts";
import type { Process } from "../../engine/process.ts";
import { type FeatureContext, isExpected } from "../features/feature.ts";
import { Login, type LoginOptions } from "./login.ts";
import type { WebServer, WebServers } from "./servers.ts";

/** A hidden tab runs its timers only this often. */
const HIDDEN_TICK_MS = 60_000;
const SLOW_CHANCE = 0.3;
/** From 256 kbit/s to 2 Mbit/s. */
const SLOW_BYTES_PER_MS = [32, 64, 250];
const MAX_SLOW_DELAY_MS = 300;
const MAX_LOGIN_MS = 1_000;
const LOGIN_FAILURE_CHANCE = 0.1;

export class Tab {
  readonly name: string;
  readonly prng: Prng;
  readonly process: Process;
  readonly login: Login;
  readonly browser: BrowserClient;
  /** The server to which the load balancer has sent the most recent connection. */
  server: WebServer | null = null;
  /** False once the faults have ended. */
  hasFaults = true;
  /** While this is true, new connections fail. */
  isOffline = false;
  readonly #context: FeatureContext;
  /** The uplink and the downlink. Null if they are fast. */
  readonly #links: { readonly up: Bottleneck; readonly down: Bottleneck; readonly delayMs: number } | null;
  /** The timers that wait for the next tick. Null while the tab is visible. */
  #heldTimers: (() => void)[] | null = null;

  constructor(name: string, context: FeatureContext, servers: WebServers, prng: Prng, login?: LoginOptions) {
    this.name = name;
    this.prng = prng;
    this.#context = context;
    this.process = context.startProcess(name, prng.fork());
    this.login = new Login(name, context, prng.fork(), login);
    const createLink = (): Bottleneck => new Bottleneck(prng.pick(SLOW_BYTES_PER_MS), 0);
    const delayMs = prng.between(0, MAX_SLOW_DELAY_MS);
    this.#links = prng.chance(SLOW_CHANCE) ? { up: createLink(), down: createLink(), delayMs } : null;
    const { random, network } = this.process.environment;
    const connect: Network["connect"] = (_url, ...rest) => network.connect(this.#pickServer(servers), ...rest);
    const environment = { clock: this.#createClock(), random, network: { connect } };
    this.browser = new BrowserClient({ environment, urls: [getUrl("site")], getToken: () => this.#fetchToken() });
  }

  get isHidden(): boolean {
    return this.#heldTimers !== null;
  }

  /** Hides a visible tab, or shows a hidden tab. The page gets no event, so it can't rely on one. */
  toggle(): void {
    const held = this.#heldTimers;
    this.#heldTimers = held === null ? [] : null;
    if (held !== null) this.#release(held);
    else this.#tick(this.#heldTimers ?? []);
  }

  /** Waits for a user's action, which a hidden tab does not delay. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.process.environment.clock.setTimer(ms, resolve));
  }

  /** Runs a request for a room. Reports the errors that neither a fault nor a token explains. */
  async attempt(room: string, request: () => Promise<unknown>): Promise<void> {
    const startMs = this.#context.nowMs();
    await request().catch((error: unknown) => {
      if (hasCode(error, "FORBIDDEN")) this.login.checkForbidden(room, startMs);
      else if (!isExpected(error) && !hasCode(error, "SECRET_EXPIRED", "UNREACHABLE"))
        this.#context.report("no-unexpected-error", `a request of ${this.name} fails: ${error}`);
    });
  }

  async #fetchToken(): Promise<string> {
    await this.sleep(this.prng.skewed(0, MAX_LOGIN_MS));
    if (this.hasFaults && this.prng.chance(LOGIN_FAILURE_CHANCE)) throw new Error("The login route has failed.");
    return this.login.issue();
  }

  #pickServer({ running }: WebServers): string {
    this.server = running.length === 0 || this.isOffline ? null : this.prng.pick(running);
    if (this.server === null) return getUrl("site");
    const { network } = this.#context;
    const host = this.server.worker.process.name;
    if (this.#links !== null && network.route(this.name, host).bottleneck === undefined) {
      const { up, down, delayMs } = this.#links;
      network.route(this.name, host).bottleneck = up;
      network.route(host, this.name).bottleneck = down;
      network.slowDown(this.name, host, { delayMs });
      network.slowDown(host, this.name, { delayMs });
    }
    return this.server.url;
  }

  #tick(held: (() => void)[]): void {
    this.process.environment.clock.setTimer(HIDDEN_TICK_MS, () => {
      if (this.#heldTimers !== held) return;
      this.#release(held);
      this.#tick(held);
    });
  }

  #release(held: (() => void)[]): void {
    for (const fire of held.splice(0)) this.process.environment.clock.defer(fire);
  }

  #createClock(): Clock {
    const { clock } = this.process.environment;
    const setTimer: Clock["setTimer"] = (delayMs, fire) => {
      let isCancelled = false;
      const timer = clock.setTimer(delayMs, () => {
        if (this.#heldTimers === null) fire();
        else this.#heldTimers.push(() => isCancelled || fire());
      });
      return {
        cancel: () => {
          isCancelled = true;
          timer.cancel();
        },
      };
    };
    return { ...clock, setTimer };
  }
}
