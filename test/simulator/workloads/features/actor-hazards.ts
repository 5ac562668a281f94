/**
 * Actors that behave badly. Their methods crash their executor (the process that runs them), still run after their slot
 * has moved, never return, always fail, or do not await their calls. A page also sends the same call twice.
 */

import type { Network } from "../../../../src/base/environment.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { BrowserClient } from "../../../../src/browser/client.ts";
import type { LeaseHandle } from "../../../../src/client/lease.ts";
import type { ClientOf } from "../../../../src/client/machine-client.ts";
import type { Actors } from "../../../../src/features/actors/client.ts";
import type { TakenCalls } from "../../../../src/features/actors/machine/due-actors.ts";
import type { actors } from "../../../../src/features/actors/machine/machine.ts";
import type { listSetAside } from "../../../../src/features/actors/machine/scheduled-calls.ts";
import type { DueCall } from "../../../../src/features/actors/machine/state.ts";
import { MAX_FAILURES } from "../../../../src/features/actors/machine/version-1.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { defineOpenActor } from "../../../support/open-actors.ts";
import { createToken } from "../../cluster/secrets.ts";
import type { Worker } from "../../workload.ts";
import { type FeatureContext, hasAllowedClock, isExpected } from "./feature.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";
import { getGatewayUrl, hasSecrets } from "./tokens.ts";

/** The process that runs the methods. */
export interface HazardExecutor {
  /** The lease with which it runs actors now. */
  lease: LeaseHandle | null;
  isClosing: boolean;
}

const TYPE = "hazard";
/**
 * The scheduled call of `POISON_ID` crashes its executor. `INNOCENT_IDS` have harmless scheduled calls. `SLOW_IDS` have
 * slow methods and never save.
 */
const POISON_ID = "poison";
const INNOCENT_IDS = [..."abcd"];
const SLOW_IDS = [..."wxyz"];
const STUCK_ID = "stuck";
/** A user's token allows only the actor `USER_ID`. A method of that actor calls `SHARED_ID`. */
const USER_ID = "user";
const SHARED_ID = "shared";
/** The one-way call of `FAILING_ID` always fails. */
const FAILING_ID = "failing";
const ITEMS = 3;
export const HAZARD_NAMES = [POISON_ID, FAILING_ID, STUCK_ID, USER_ID, SHARED_ID, ...INNOCENT_IDS, ...SLOW_IDS].map(
  (id) => `${TYPE}/${id}`,
);
const TIMEOUT_MS = 3_000;
const MAX_DURATION_MS = 1_000;
const REPLAY_MS = 100;
const MIN_CRASHES = 3;
const MAX_CRASHES = 4;

type Machine = ClientOf<typeof actors>;

/** Lets the call of `FAILING_ID` fail within moments as often as other calls do in more than a day. */
export function withShortDelays(machine: Machine): Machine {
  const save: Machine["save"] = (request, options) => {
    if (request.name !== `${TYPE}/${FAILING_ID}` || request.receipts === undefined)
      return machine.save(request, options);
    const receipts = request.receipts.map((receipt) =>
      receipt.repeatMs === null || receipt.failures > MAX_FAILURES ? receipt : { ...receipt, repeatMs: 0 },
    );
    return machine.save({ ...request, receipts }, options);
  };
  return { ...machine, save };
}

export class Hazards {
  readonly #context: FeatureContext;
  /** How often executors have taken each scheduled call, by its id. */
  readonly #takes = new Map<string, number>();
  /** The ids of the calls that the cluster has set aside, because their executors have crashed repeatedly. */
  #setAside = new Set<string>();
  /** The executor that has most recently taken the call `crash`, and all executors that this call has crashed. */
  #poisonedExecutor = "";
  readonly #crashedExecutors = new Set<string>();
  /** The highest fencing token with which each slow actor has run, by its id. */
  readonly #tokens = new Map<string, number>();
  /** The ids of the calls that an operator has removed. */
  readonly #removed = new Set<string>();
  #lastVisit = 0;
  /** The fencing token with which each visit was saved, once its user has the response. */
  readonly #savedVisits = new Map<number, number>();

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.on("actors", (event, machine) => this.#applied(event, machine));
  }

  define(worker: Worker, executor: HazardExecutor = { lease: null, isClosing: false }) {
    const { sleep } = worker;
    const definition = defineOpenActor({
      name: TYPE,
      state: () => ({ hasPoison: false, isStuck: false, visits: 0, hasFailingCall: false, hasForgotten: false }),
      interleave: ["count", "visit"],
      methods: {
        poison({ state, schedule }): void {
          if (!state.hasPoison) schedule({ delayMs: 0 }, "crash");
          state.hasPoison = true;
        },
        crash: (): void => {
          // An executor that was already closing does not count as crashed.
          if (!executor.isClosing) this.#crashedExecutors.add(this.#poisonedExecutor);
          if (this.#crashedExecutors.size > MAX_CRASHES)
            this.#report(`one call ends ${this.#crashedExecutors.size} executors`);
          void executor.lease?.release();
        },
        sendFailing({ id, state, send }): void {
          if (!state.hasFailingCall) send(definition, id).fail();
          state.hasFailingCall = true;
        },
        fail: (): Promise<void> => Promise.reject(new Rejection("REFUSED")),
        forget: ({ state, actor }): void => {
          if (state.hasForgotten) this.#report("a method that has not awaited its call has changed the state");
          state.hasForgotten = true;
          void actor(definition, SHARED_ID).work(0);
        },
        hang: async ({ state }): Promise<void> => {
          if (state.isStuck) this.#report("a method that was aborted has changed the state");
          state.isStuck = true;
          await new Promise(() => {});
        },
        async *count() {
          for (let item = 0; item < ITEMS; item++) yield item;
        },
        visit: ({ actor }, visit: number): Promise<number> =>
          actor(definition, SHARED_ID, { timeoutMs: TIMEOUT_MS }).enter(visit),
        enter: ({ state, fencingToken }, visit: number): number => {
          if (this.#savedVisits.get(visit) === fencingToken)
            this.#report("a user makes an actor outside of its token run a saved call again");
          state.visits++;
          return fencingToken;
        },
        plan: ({ schedule }, durationMs: number): void => void schedule({ delayMs: 0 }, "work", durationMs),
        work: (_context, durationMs: number) => sleep(durationMs),
        think: async ({ id, fencingToken, signal }, durationMs: number): Promise<void> => {
          const { lease } = executor;
          this.#tokens.set(id, Math.max(fencingToken, this.#tokens.get(id) ?? 0));
          await sleep(durationMs);
          if (this.#tokens.get(id) !== fencingToken && !signal.aborted && hasAllowedClock(this.#context, worker)) {
            this.#report(`a method of ${TYPE}/${id} is not aborted, although a later owner runs the actor`);
          }
          if (hasCode(signal.reason, "LOST") && lease?.isHeld === true) {
            this.#report(`a method of ${TYPE}/${id} is aborted, although its executor has its lease`);
          }
        },
      },
    });
    return definition;
  }

  async operate(worker: Worker, actors: Pick<Actors, "get">): Promise<void> {
    const { prng } = worker;
    const get = (id: string) => actors.get(this.define(worker), id, { timeoutMs: TIMEOUT_MS });
    if (hasSecrets(worker) && prng.chance(0.3)) return this.#repeatVisit(worker);
    if (prng.chance(0.3)) return this.#abortStuck(worker, actors);
    if (prng.chance(0.3)) return this.#fail(worker, actors);
    const durationMs = prng.between(0, MAX_DURATION_MS);
    // Starts slow methods that might outlast a move of their slots. Slots move when `crash` has ended an executor, and
    // when that executor has joined again.
    for (const id of SLOW_IDS) {
      get(id)
        .think(durationMs)
        .catch((error) => isExpected(error) || this.#report(`a slow call fails: ${error}`));
    }
    const calls = prng.chance(0.5) ? INNOCENT_IDS.map((id) => get(id).plan(durationMs)) : [];
    await Promise.all([...calls, get(POISON_ID).poison()]);
  }

  /**
   * A user sends a call again after it got the response. The call itself saved nothing, so it is allowed to run again.
   * The nested call that its method made was saved, and must not run again.
   */
  async #repeatVisit(worker: Worker): Promise<void> {
    const { environment } = worker.process;
    const sent: Uint8Array[] = [];
    const connect: Network["connect"] = (...args) => {
      const socket = environment.network.connect(...args);
      sent.length = 0;
      const send = (chunk: Uint8Array): void => {
        sent.push(chunk.slice());
        socket.send(chunk);
      };
      return { ...socket, send };
    };
    const url = getGatewayUrl(worker);
    const getToken = (): string => createToken({ id: "visitors", allow: { actors: [`${TYPE}/${USER_ID}`] } });
    const browser = new BrowserClient({ environment: { ...environment, network: { connect } }, urls: [url], getToken });
    const visit = ++this.#lastVisit;
    const visiting = browser
      .actor<ReturnType<Hazards["define"]>>(TYPE, USER_ID, { timeoutMs: TIMEOUT_MS })
      .visit(visit);
    const recorded = await visiting.then(() => [...sent]).finally(() => browser.close());
    this.#savedVisits.set(visit, await visiting);
    const onOpen = (): void => {
      for (const chunk of recorded) socket.send(chunk);
    };
    const socket = environment.network.connect(
      url,
      { maxMessageBytes: 0 },
      { onOpen, onMessage() {}, onText() {}, onClose() {} },
    );
    await worker.sleep(REPLAY_MS);
    socket.terminate();
  }

  /** Makes calls that fail, and retries or removes those that keep failing, as an operator would. */
  async #fail(worker: Worker, actors: Pick<Actors, "get">): Promise<void> {
    const { client, prng } = worker;
    const failing = actors.get(this.define(worker), FAILING_ID, { timeoutMs: TIMEOUT_MS });
    await failing.sendFailing();
    // A page gets `ACTOR_FAILED` instead of the reason.
    await failing
      .forget()
      .catch((error) => hasCode(error, "INVALID_ARGUMENT", "ACTOR_FAILED") || Promise.reject(error));
    for await (const { id, actor } of client.actors.listFailing()) {
      if (HAZARD_NAMES.includes(actor)) await client.actors[prng.chance(0.3) ? "remove" : "retry"](id);
    }
  }

  /** Starts a method that never returns. Checks that an interleaving stream still runs, and then aborts the method. */
  async #abortStuck(worker: Worker, actors: Pick<Actors, "get">): Promise<void> {
    const definition = this.define(worker);
    const stuck = actors.get(definition, STUCK_ID, { timeoutMs: TIMEOUT_MS });
    stuck.hang().catch((error) => isExpected(error) || this.#report(`a stuck call fails: ${error}`));
    const items: number[] = [];
    for await (const item of stuck.count()) items.push(item);
    if (items.length !== ITEMS || items.some((item, i) => item !== i)) this.#report(`a stream has the items ${items}`);
    await worker.client.actors.abort(definition, STUCK_ID);
  }

  #applied(event: ObservedMachineEvent, machine: MachineReader): void {
    if (event.type === "command" && event.name === "takeCalls" && event.result.type === "done") {
      for (const { id, name, isDiscarded } of (event.result.value as TakenCalls).actors.flat()) {
        if (name === `${TYPE}/${FAILING_ID}` && this.#removed.has(id) && !isDiscarded)
          this.#report("a call that was removed is repeated");
        this.#takes.set(id, (this.#takes.get(id) ?? 0) + 1);
        if (name === `${TYPE}/${POISON_ID}`) this.#poisonedExecutor = (event.args as { executor: string }).executor;
      }
      return;
    }
    if (event.type === "command" && event.name === "resumeSetAside" && event.result.type === "done") {
      const { id, isDiscarded } = event.args as Pick<DueCall, "id" | "isDiscarded">;
      if (isDiscarded && event.result.value === true) this.#removed.add(id);
    }
    const { calls } = machine.query("setAside", { skip: 0 }) as ReturnType<typeof listSetAside>;
    // Cluster version 1 also sets calls aside that only fail.
    if (calls.some(({ crashes }) => crashes === 0) && !this.#context.isUpgrade)
      this.#report("a call that has crashed no executor is set aside");
    // Calls are set aside by a timer, when the lease of an executor has ended. `event.id` is then the id of that
    // executor.
    for (const { id, method } of event.type === "timer" ? calls : []) {
      if (this.#setAside.has(id)) continue;
      const takes = this.#takes.get(id) ?? 0;
      if (takes < MIN_CRASHES) this.#report(`a call of ${method} is set aside after ${takes} runs`);
      if (method !== "crash" && event.type === "timer" && this.#crashedExecutors.has(event.id)) {
        this.#report(`a call of ${method} is set aside, because another one has ended its executor`);
      }
    }
    this.#setAside = new Set(calls.map(({ id }) => id));
  }

  #report(detail: string): void {
    this.#context.report("actors-exact", detail);
  }
}
