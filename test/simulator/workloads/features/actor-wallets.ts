/** Actors that transfer money with one-way calls, and that call each other at the same time. */

import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import type { Actors } from "../../../../src/features/actors/client.ts";
import { type ActorContext, defineActor } from "../../../../src/features/actors/definition.ts";
import type { SaveRequest } from "../../../../src/features/actors/machine/machine.ts";
import { type SavedActor, splitName } from "../../../../src/features/actors/machine/state.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { defineOpenActor } from "../../../support/open-actors.ts";
import type { Worker } from "../../workload.ts";
import { loadActor } from "./actor-log.ts";
import { type FeatureContext, hasAllowedClock, isExpected } from "./feature.ts";

interface WalletState {
  cents: number;
  /** The number of transfers that this wallet has sent to each wallet, and has received from each wallet. */
  readonly sent: Map<string, number>;
  readonly received: Map<string, number>;
  /** For each sender, the number of the most recent transfer that was received at its first attempt. */
  readonly last: Map<string, number>;
  isInOrder: boolean;
  /** The name of the most recent call of `transfer`. */
  lastCall: string;
  /**
   * `transfer` puts the same object into both places, and other methods change only `pair[0]`. `pair[1]` must stay 0,
   * because a saved state has no shared references.
   */
  pair: readonly [{ count: number }, { count: number }];
}

type Context = ActorContext<WalletState>;

const TYPE = "wallet";
const IDS = [..."abc"];
export const WALLET_NAMES = IDS.map((id) => `${TYPE}/${id}`);
const IDLE_MS = 300;
const TIMEOUT_MS = 3_000;
const MAX_DURATION_MS = 100;
const MAX_TRANSFERS = 5;
const FAILURE_SHARE = 0.1;
const REJECTED_SHARE = 0.05;
/** The share of runs in which a wallet calls only wallets with a later id, so that no cycle can occur. */
const ACYCLIC_CHANCE = 0.3;

const createState = (): WalletState => ({
  cents: 0,
  sent: new Map(),
  received: new Map(),
  last: new Map(),
  isInOrder: true,
  lastCall: "",
  pair: [{ count: 0 }, { count: 0 }],
});

/**
 * A stub of the actor type, through which its methods call other wallets. The real definition can't refer to itself.
 */
const OTHER = defineActor({
  name: TYPE,
  state: createState,
  methods: {
    receive(_context, _from: string, _number: number, _cents: number, _failsOnce: boolean): void {},
    note: (_context, call: string): string => call,
  },
});

const increment = (counts: Map<string, number>, id: string): number => {
  const count = (counts.get(id) ?? 0) + 1;
  counts.set(id, count);
  return count;
};

/**
 * Returns true if a call has failed because its save was rejected. A caller with an access token gets another message,
 * which hides the reason.
 */
const isRejectedSave = (error: unknown): boolean =>
  hasCode(error, "ACTOR_FAILED") && /downgrade|has the reason/.test(error.message);

export class Wallets {
  readonly #context: FeatureContext;
  readonly #isAcyclic: boolean;
  /** By id. */
  readonly #saved = new Map<string, WalletState>();
  /** The transfers whose receivers have failed once. */
  readonly #failed = new Set<string>();
  /** How often `visit` or `transfer` has started for each call. */
  readonly #starts = new Map<string, number>();
  /**
   * The calls of `note` and `transfer` that have taken effect. `#rejected` has the calls that were rejected, because of
   * a cycle or a failed save.
   */
  readonly #effective = new Set<string>();
  readonly #rejected = new Set<string>();
  #created = 0;
  #hasResolvedCycle: boolean;
  /** True once a transfer that was set aside has been retried. Later transfers might have overtaken it. */
  #hasRetried = false;

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#isAcyclic = context.prng.chance(ACYCLIC_CHANCE);
    this.#hasResolvedCycle = this.#isAcyclic;
    context.log.on("actors", (event, machine) => {
      if (event.type !== "command" || event.name !== "save" || event.result.type !== "done") return;
      const request = event.args as SaveRequest;
      if (WALLET_NAMES.includes(request.name)) this.#checkSave(request, loadActor(machine, request.name));
    });
  }

  /** Returns the actor type for the process of a worker. */
  define(worker: Worker) {
    const { prng, sleep } = worker;
    return defineOpenActor({
      name: TYPE,
      state: createState,
      // A `downgrade` that fails rejects a save, as a full quota does.
      version: 2,
      upgrade: (state: WalletState) => state,
      downgrade: (state) => (prng.chance(REJECTED_SHARE) ? (null as never) : state),
      private: ["receive"],
      methods: {
        transfer: ({ id, state, send }: Context, to: string, call: string, amounts: number[], fails: boolean): void => {
          increment(this.#starts, call);
          state.lastCall = call;
          for (const cents of amounts) {
            state.cents -= cents;
            send(OTHER, to).receive(id, increment(state.sent, to), cents, prng.chance(FAILURE_SHARE));
          }
          const shared = { count: 0 };
          state.pair = [shared, shared];
          if (fails) throw new Rejection("REFUSED");
        },
        receive: ({ id, state }: Context, from: string, number: number, cents: number, failsOnce: boolean): void => {
          state.cents += cents;
          state.pair[0].count++;
          increment(state.received, from);
          const transfer = `${from} ${id} ${number}`;
          if (!failsOnce) {
            state.isInOrder &&= number > (state.last.get(from) ?? 0);
            state.last.set(from, number);
          } else if (!this.#failed.has(transfer)) {
            this.#failed.add(transfer);
            throw new Rejection("REFUSED");
          }
        },
        visit: async (context: Context, to: string | null, call: string, durationMs: number): Promise<null> => {
          increment(this.#starts, call);
          await sleep(durationMs);
          if (to === null || context.signal.aborted) return null;
          try {
            await context.actor(OTHER, to).note(call);
          } catch (error) {
            // No caller cancels a visit, so `ABORTED` can only come from a timeout.
            if (hasCode(context.signal.reason, "ABORTED")) this.#report(`a timeout stops visit ${call} in its call`);
            if (!hasCode(error, "CALL_CYCLE")) throw error;
            this.#rejected.add(call);
            if (this.#isAcyclic) this.#report(`there is no cycle, but ${error.message}`);
          }
          return null;
        },
        note: ({ state, signal }: Context, call: string): string => {
          // A former owner, whose signal has fired, might still run an earlier attempt of the call.
          if (this.#isRejected(call) && !signal.aborted && hasAllowedClock(this.#context, worker)) {
            this.#report(`the call ${call} of a wallet was rejected for a cycle, and runs`);
          }
          state.pair[0].count++;
          return call;
        },
      },
      idleAfterMs: IDLE_MS,
    });
  }

  /** Makes some calls at once. */
  async operate(worker: Worker, actors: Pick<Actors, "get">): Promise<void> {
    const { prng } = worker;
    const wallet = (id: string, timeoutMs = TIMEOUT_MS) => actors.get(this.define(worker), id, { timeoutMs });
    const transfer = async (id: string): Promise<void> => {
      const call = `${++this.#created}`;
      const amounts = Array.from({ length: 1 + prng.below(MAX_TRANSFERS) }, () => prng.below(100));
      try {
        await wallet(id).transfer(prng.pick(IDS), call, amounts, prng.chance(FAILURE_SHARE));
      } catch (error) {
        if (isRejectedSave(error)) this.#rejected.add(call);
        throw error;
      }
    };
    const visit = async (id: string): Promise<void> => {
      const others = IDS.filter((other) => other > id || !this.#isAcyclic);
      const to = others.length === 0 ? null : prng.pick(others);
      const timeoutMs = prng.pick([TIMEOUT_MS, MAX_DURATION_MS]);
      await wallet(id, timeoutMs).visit(to, `${++this.#created}`, prng.between(0, MAX_DURATION_MS));
    };
    for (const outcome of await Promise.allSettled(IDS.map(prng.chance(0.6) ? transfer : visit))) {
      this.#context.count("actorCalls");
      if (outcome.status === "fulfilled" || outcome.reason?.code === "REFUSED") this.#context.count("actorResponses");
      else if (!isRejectedSave(outcome.reason) && !isExpected(outcome.reason)) throw outcome.reason;
    }
  }

  /**
   * Describes what is unfinished, or returns null. All transfers have to arrive. Then two wallets call each other at
   * the same time, and both calls have to end.
   */
  async findUnfinished(worker: Worker): Promise<string | null> {
    for await (const { id, actor } of worker.client.actors.listSetAside()) {
      if (!WALLET_NAMES.includes(actor)) continue;
      this.#hasRetried = true;
      await worker.client.actors.retry(id);
    }
    for (const [from, { sent }] of this.#saved) {
      const missing = [...sent].find(([to, count]) => (this.#saved.get(to)?.received.get(from) ?? 0) < count);
      if (missing !== undefined) return `a transfer from wallet ${from} to ${missing[0]} has not arrived`;
    }
    if (this.#hasResolvedCycle) return null;
    const wallet = (id: string) => worker.client.actor(this.define(worker), id, { timeoutMs: TIMEOUT_MS });
    const visit = (id: string, to: string) => wallet(id).visit(to, `${++this.#created}`, MAX_DURATION_MS);
    const outcomes = await Promise.allSettled([visit("a", "b"), visit("b", "a")]);
    this.#hasResolvedCycle = outcomes.every(({ status }) => status === "fulfilled");
    return this.#hasResolvedCycle ? null : "two wallets that call each other get no response";
  }

  finish(): void {
    const sum = [...this.#saved.values()].reduce((sum, { cents }) => sum + cents, 0);
    if (sum !== 0) this.#report(`all transfers have arrived, and the sum of the wallets has changed by ${sum}`);
    const wrong = [...this.#effective].find((call) => this.#isRejected(call));
    if (wrong !== undefined) this.#report(`the call ${wrong} of a wallet was rejected, and has taken effect`);
  }

  /** A rejection counts only if the calling method has run once. If it runs again, its second call might succeed. */
  #isRejected(call: string): boolean {
    return this.#rejected.has(call) && this.#starts.get(call) === 1;
  }

  #checkSave({ name, results }: SaveRequest, saved: SavedActor | null): void {
    if (saved === null) return;
    const [, id] = splitName(name);
    const state = decodeValue(saved.state) as WalletState;
    this.#saved.set(id, state);
    this.#effective.add(state.lastCall);
    for (const [, result] of results) this.#effective.add(`${decodeValue(result)}`);
    if (!state.isInOrder && !this.#hasRetried) this.#report(`${name} gets a transfer twice, or after a later one`);
    if (state.pair[1].count > 0) this.#report(`a call of ${name} finds one object twice in its state`);
    for (const [from, count] of state.received) {
      const sent = this.#saved.get(from)?.sent.get(id) ?? 0;
      if (count > sent) this.#report(`${name} has received ${count} transfers from ${from}, which has saved ${sent}`);
    }
  }

  #report(detail: string): void {
    this.#context.report("actors-exact", detail);
  }
}
