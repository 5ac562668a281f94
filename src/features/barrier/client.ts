/** Barriers: a number of clients wait for each other. */

import type { Leases } from "../../client/leases.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { joinNames } from "../shared/checks.ts";
import { translateRejections } from "../shared/rejections.ts";
import { nextChange } from "../shared/watch-state.ts";
import type { barriers, KnownParty } from "./machine.ts";

/** Options of `barrier`. */
export interface BarrierOptions {
  /** The number of clients that wait for each other, up to 10,000. All must pass the same number. */
  readonly parties: number;
  /** A client that fails while it waits no longer counts after this time. From 10 ms to 24 hours; default 10,000 ms. */
  readonly ttlMs?: number;
  /** Stops waiting, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

const BARRIER_OPTIONS: OptionTypes<BarrierOptions> = { parties: "number", ttlMs: "number?", signal: "AbortSignal?" };

export interface BarrierClientOptions {
  readonly environment: ClientEnvironment;
  readonly leases: Leases;
  machine(): ClientOf<typeof barriers>;
}

export async function barrier(
  client: BarrierClientOptions,
  name: string,
  given: BarrierOptions,
): Promise<{ readonly token: number }> {
  checkOptions("barrier", given, BARRIER_OPTIONS);
  const { parties, ttlMs, signal: callerSignal } = given;
  const machine = client.machine();
  /** The party of the last attempt. It may have passed, and then must not count for a second round. */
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
      // The notification may have been missed.
      token ??= await translateRejections(machine.withdraw(party, { signal }));
    }
    lease.forget();
    return token;
  });
  return { token: result };
}
