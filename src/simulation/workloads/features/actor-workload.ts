/** Clients that run virtual actors, and call those of each other. */

import { Actors } from "../../../actors/client.ts";
import { type ActorContext, actor } from "../../../actors/definition.ts";
import { hasCode } from "../../../errors.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { actors } from "../../../recipes/actors/machine.ts";
import { isRetryable } from "../../../recipes/shared/retry.ts";
import type { Worker } from "../../workload.ts";
import { ActorLog, type ActorState } from "./actor-log.ts";
import type { CreateFeatureWorkload } from "./feature.ts";
import { GrantChecker } from "./grant-checker.ts";

const TYPE = "journal";
const IDS = ["a", "b"];
const IDLE_MS = 300;
const DURATION_MS_MAX = 200;
const TIMEOUTS_MS = [600, 3_000];
const REFUSED_SHARE = 0.1;
const SCHEDULED_SHARE = 0.15;
const READ_SHARE = 0.15;
const FORWARDED_SHARE = 0.15;
/** The share of clients that run no actors. */
const CALLERS_SHARE = 0.2;
const LEAVE_SHARE = 0.05;

/** The type as its own methods call it. */
const JOURNAL = actor({
  name: TYPE,
  state: (): ActorState => ({ calls: [] }),
  methods: { add: (_context, _call: string, _durationMs: number): number => 0 },
});

export const createActorWorkload: CreateFeatureWorkload = (context) => {
  const names = IDS.map((id) => `${TYPE}/${id}`);
  const log = new ActorLog(context, names);
  const grants = new GrantChecker(context, log);
  const observedSignals = new WeakSet<AbortSignal>();
  const clients = new Map<Worker["client"], { readonly actors: Actors; readonly worker: Worker }>();
  let created = 0;
  /** Calls that were refused, or have failed before they were sent. */
  const failed = new Set<string>();
  /** Calls that were scheduled, by actor. */
  const scheduled = new Map<string, string>();

  const createType = (worker: Worker) => {
    const observe = ({ id, token, signal }: ActorContext<ActorState>): void => {
      const grant = { name: `${TYPE}/${id}`, token, signal };
      if (!observedSignals.has(signal)) grants.granted(worker, grant);
      observedSignals.add(signal);
      grants.write(worker, grant);
    };
    return actor({
      name: TYPE,
      state: (): ActorState => ({ calls: [] }),
      methods: {
        async add(of, call: string, durationMs: number) {
          observe(of);
          of.state.calls.push(call);
          if (durationMs > 0) await worker.sleep(durationMs);
          if (worker.prng.chance(REFUSED_SHARE)) throw new Rejection("REFUSED");
          return of.state.calls.length;
        },
        schedule(of, call: string) {
          observe(of);
          of.schedule(0, "addScheduled", call);
        },
        /** Never fails: the clocks of the processes differ by minutes, and with them the time of a repetition. */
        addScheduled(of, call: string) {
          observe(of);
          of.state.calls.push(call);
        },
        /** Adds a call to the last actor. If it runs again, that still happens once. */
        async forward(of, call: string) {
          observe(of);
          return of.actor(JOURNAL, IDS.at(-1) ?? "").add(call, 0);
        },
        read: ({ state }) => state.calls,
      },
      idleAfterMs: IDLE_MS,
    });
  };
  type JournalType = ReturnType<typeof createType>;

  const actorsOf = (worker: Worker, runsActors: boolean): Actors => {
    const known = clients.get(worker.client);
    if (known !== undefined) return known.actors;
    const { client, process } = worker;
    const options = { environment: process.environment, messenger: client, zone: null };
    const definitions = runsActors ? [createType(worker)] : [];
    const started = new Actors({ ...options, definitions, machine: () => client.machine(actors) });
    clients.set(client, { actors: started, worker });
    return started;
  };

  const work = async (worker: Worker): Promise<void> => {
    const { client, prng } = worker;
    const own = actorsOf(worker, !prng.chance(CALLERS_SHARE));
    if (prng.chance(LEAVE_SHARE)) {
      clients.delete(client);
      await own.close();
      return;
    }
    const definition: JournalType = createType(worker);
    const choice = prng.next();
    const isForwarded = choice > 1 - FORWARDED_SHARE;
    const id = isForwarded ? (IDS[0] ?? "") : prng.pick(IDS);
    const journal = own.get(definition, id, { timeoutMs: prng.pick(TIMEOUTS_MS) });
    const name = `${TYPE}/${isForwarded ? IDS.at(-1) : id}`;
    if (choice < READ_SHARE) {
      const before = log.getCalls(name);
      const calls = await journal.read();
      const missed = before.find((call, i) => calls[i] !== call);
      if (missed !== undefined) context.report("actors-exact", `a read of ${name} does not see the call ${missed}`);
      return;
    }
    const call = `${++created}`;
    try {
      if (choice < READ_SHARE + SCHEDULED_SHARE) {
        await journal.schedule(call);
        scheduled.set(call, name);
        return;
      }
      const position = isForwarded
        ? await journal.forward(call)
        : await journal.add(call, prng.chance(0.5) ? 0 : prng.between(0, DURATION_MS_MAX));
      if (log.getCalls(name)[position - 1] !== call) {
        context.report("actors-exact", `${name} has answered that it has the call ${call} at ${position}, and has not`);
      }
      context.count("actorCalls");
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME", "CLOSED")) failed.add(call);
      if (!(error instanceof Rejection && error.code === "REFUSED")) throw error;
    }
  };

  return {
    work: async (worker) => {
      try {
        await work(worker);
      } catch (error) {
        if (!isRetryable(error) && !hasCode(error, "CLOSED")) throw error;
      }
    },
    clientsAtRisk: () => grants.holders,
    findUnreleased: async (worker) => {
      if (clients.size === 0) return null;
      const pending = [...scheduled].find(([call, name]) => !log.getCalls(name).includes(call));
      if (pending !== undefined) {
        actorsOf(worker, true);
        return `${pending[1]} has not run the scheduled call ${pending[0]}`;
      }
      for (const one of clients.values()) if (one.worker.process.isAlive) await one.actors.close();
      const hosts = await worker.client.machine(actors).hosts();
      return hosts.length === 0 ? null : `${hosts.length} processes still run actors`;
    },
    finish: async () => {
      for (const name of names) {
        const wrong = log.getCalls(name).find((call) => failed.has(call));
        if (wrong !== undefined) context.report("actors-exact", `${name} has the call ${wrong}, which has failed`);
      }
    },
  };
};
