/** Barriers: a number of clients wait for each other. */

import type { Leases } from "../../client/leases.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import { CALL_OPTIONS } from "../../client/options.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { joinNames } from "../shared/checks.ts";
import { translateRejections } from "../shared/rejections.ts";
import { withTimeout } from "../shared/waiting.ts";
import { nextChange } from "../shared/watch-state.ts";
import type { barriers, KnownParty } from "./machine.ts";

/** Options of `barrier`. */
export interface BarrierOptions {
  /** The number of clients that wait for each other, up to 10,000. All must pass the same number. */
  readonly parties: number;
  /**
   * If a waiting client fails, it stops counting as a party after this time. From 10 ms to 24 hours. Default: the
   * `ttlMs` of the client, normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Stops waiting after this time, with `TIMEOUT`. Default: no limit. */
  readonly timeoutMs?: number;
  /** Stops waiting, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

const BARRIER_OPTIONS: OptionTypes<BarrierOptions> = { parties: "number", ttlMs: "number?", ...CALL_OPTIONS };

interface BarrierClientOptions {
  readonly environment: ClientEnvironment;
  readonly leases: Leases;
  machine(): ClientOf<typeof barriers>;
}

export async function barrier(
  client: BarrierClientOptions,
  name: string,
  given: BarrierOptions,
): Promise<{ readonly fencingToken: number }> {
  checkOptions("barrier", given, BARRIER_OPTIONS);
  const wait = (signal?: AbortSignal) => pass(client, name, given, signal);
  return { fencingToken: await withTimeout(client.environment.clock, given, `the barrier "${name}"`, wait) };
}

/** Waits for the other parties, and returns the token of the round. */
async function pass(
  client: BarrierClientOptions,
  name: string,
  { parties, ttlMs }: BarrierOptions,
  callerSignal: AbortSignal | undefined,
): Promise<number> {
  const machine = client.machine();
  /**
   * The identity under which this caller entered the barrier in its previous attempt. The caller might have passed
   * unnoticed, and must then not enter a second round.
   */
  let party: KnownParty | null = null;
  const { result } = await client.leases.acquire({ ttlMs, signal: callerSignal, wait: true }, async (lease, signal) => {
    let token = party && (await translateRejections(machine.withdraw(party, { signal })));
    while (token === null) {
      const { departures } = await machine.inspect({ name }, { signal });
      const owner = client.environment.random.id();
      party = { name, owner, departures };
      const entered = await translateRejections(machine.enter({ name, owner, parties }, { lease, signal }));
      token =
        entered.token ?? (await nextChange(machine, joinNames(name, owner), entered.revision, signal))?.token ?? null;
      // The notification might have been missed, so asks the cluster whether this caller has passed.
      token ??= await translateRejections(machine.withdraw(party, { signal }));
    }
    lease.forget();
    return token;
  });
  return result;
}
