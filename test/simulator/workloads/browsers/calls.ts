/** The calls that pages make to journals. Each takes effect at most once, in order, and only with a valid token. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { CallOptions } from "../../../../src/client.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import type { Worker } from "../../workload.ts";
import { createJournal, type Journal, nameOf } from "../features/actor-journal.ts";
import type { ActorLog } from "../features/actor-log.ts";
import { OrderChecker } from "../features/actor-order.ts";
import { readStream } from "../features/actor-stream.ts";
import type { FeatureContext } from "../features/feature.ts";
import type { Tab } from "./tab.ts";

/** A refused call changes nothing, but might succeed if it ran again. */
const REFUSED_SHARES = [0.1, 0.4, 0.5];
const TIMEOUTS_MS = [200, 3_000, 30_000, 30_000, 300_000];
const DURATIONS_MS = [0, 0, 0, 0, 20, 1_000];
const ITEM_DELAYS_MS = [0, 20, 500];
const MAX_ITEMS = 6;
const CANCEL_SHARE = 0.05;
const MAX_CANCEL_MS = 2_000;
/** The share of calls that need several WebSocket messages. */
const LARGE_SHARE = 0.05;
const LARGE_BYTES = 40_000;

interface MadeCall {
  readonly tab: Tab;
  readonly room: string;
  readonly startMs: number;
}

export class BrowserCalls {
  readonly #context: FeatureContext;
  readonly #log: ActorLog;
  readonly #order: OrderChecker;
  readonly #made = new Map<string, MadeCall>();
  /** A page with another subject counts as another caller. */
  readonly #callers = new Map<string, object>();
  /** The calls that must never take effect, with their errors. */
  readonly #failed = new Map<string, unknown>();
  /** The time at which each call was saved. */
  readonly savedMs = new Map<string, number>();
  readonly #refusedShare: number;

  constructor(context: FeatureContext, log: ActorLog) {
    this.#context = context;
    this.#log = log;
    this.#order = new OrderChecker(context);
    this.#refusedShare = context.prng.pick(REFUSED_SHARES);
    log.onAdd = (name, call) => this.#tookEffect(name, call);
  }

  /** Returns the actor type for the process of a worker or a tab. */
  define({ prng, sleep }: Pick<Worker, "prng" | "sleep">): Journal {
    const journal = createJournal({
      version: 1,
      hasDowngrade: false,
      onRun: ({ caller }, call) => this.#checkRun(call, caller),
      getSavedLength: (id) => this.#log.getLength(nameOf(id)),
      shouldRefuse: () => prng.chance(this.#refusedShare),
      sleep,
    });
    return { ...journal, volatile: true };
  }

  getJournal(tab: Tab, room: string, options: CallOptions = {}) {
    return tab.browser.actor<Journal>(this.define(tab).name, room, options);
  }

  /** Makes a random call. */
  call(tab: Tab, room: string): Promise<void> {
    const { prng } = tab;
    const cancelling = new AbortController();
    if (prng.chance(CANCEL_SHARE)) void tab.sleep(prng.skewed(0, MAX_CANCEL_MS)).then(() => cancelling.abort());
    const options = { timeoutMs: prng.pick(TIMEOUTS_MS), signal: cancelling.signal };
    const choice = prng.next();
    return tab.attempt(room, async () => {
      if (choice < 0.75) await this.add(tab, room, options, prng.chance(LARGE_SHARE));
      else if (choice < 0.88) await this.#read(tab, room, options);
      else {
        const [count, delayMs] = [1 + prng.below(MAX_ITEMS), prng.pick(ITEM_DELAYS_MS)];
        await this.stream(tab, room, options, { count, wanted: 1 + prng.below(2 * count), delayMs });
      }
    });
  }

  add(
    tab: Tab,
    room: string,
    options: CallOptions,
    isLarge: boolean,
    durationMs = tab.prng.pick(DURATIONS_MS),
  ): Promise<void> {
    return this.#make(tab, room, async (call) => {
      const padding = "x".repeat(isLarge ? LARGE_BYTES : 0);
      this.#log.checkEntry(call, await this.getJournal(tab, room, options).add(call, durationMs, padding));
    });
  }

  stream(tab: Tab, room: string, options: CallOptions, plan: Parameters<typeof readStream>[3]): Promise<void> {
    return this.#make(tab, room, (call) => readStream(this.#log, this.getJournal(tab, room, options), call, plan));
  }

  async #read(tab: Tab, room: string, options: CallOptions): Promise<void> {
    const startMs = this.#context.nowMs();
    const minLength = this.#log.getLength(nameOf(room));
    this.#log.checkRead(nameOf(room), await this.getJournal(tab, room, options).read(), minLength);
    tab.login.checkAllowed(room, startMs, "the state of the actor");
  }

  async #make(tab: Tab, room: string, send: (call: string) => Promise<void>): Promise<void> {
    const { count, nowMs } = this.#context;
    const call = `${this.#made.size + 1}`;
    this.#made.set(call, { tab, room, startMs: nowMs() });
    count("actorCalls");
    try {
      await send(call);
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) this.#failed.set(call, error);
      this.#checkFailed(call);
      if (!(error instanceof Rejection && error.code === "REFUSED")) throw error;
    }
    count("actorResponses");
  }

  /** The later items of a stream are named like its call, with a dot and a number. */
  #find(call: string): MadeCall {
    return this.#made.get(call.split(".")[0] ?? "") as MadeCall;
  }

  #findSessions(call: string) {
    const { tab, room, startMs } = this.#find(call);
    return tab.login.findSince(startMs).filter(({ rooms }) => rooms.includes(room));
  }

  #checkRun(call: string, subject: string | null): void {
    const { name } = this.#find(call).tab;
    if (!this.#findSessions(call).some((session) => session.subject === subject))
      this.#context.report("access-limited", `the call ${call} of ${name} runs for ${subject}, without such a token`);
    const key = `${name} ${subject}`;
    const caller = this.#callers.get(key) ?? {};
    this.#callers.set(key, caller);
    if (this.#made.has(call)) this.#order.made(caller, call);
  }

  #tookEffect(name: string, call: string): void {
    const { nowMs, report } = this.#context;
    this.savedMs.set(call, nowMs());
    this.#order.tookEffect(name, call);
    this.#checkFailed(call);
    if (this.#findSessions(call).every(({ revokedMs }) => revokedMs < nowMs()))
      report("access-limited", `the call ${call} of ${this.#find(call).tab.name} is saved after its revocation`);
  }

  #checkFailed(call: string): void {
    if (!this.#failed.has(call) || this.#log.findCall(call) === null) return;
    this.#context.report("actors-exact", `the call ${call} takes effect, and fails with ${this.#failed.get(call)}`);
  }
}
