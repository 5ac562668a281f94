/** Barriers: a number of clients wait for each other. */

import type { ClientOf } from "../../client/machine-client.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { joinNames } from "../shared/checks.ts";
import { requestGrant } from "../shared/grant.ts";
import type { OpenHandles } from "../shared/open-handles.ts";
import { translateRejections } from "../shared/retry.ts";
import type { barriers } from "./machine.ts";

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

const DEFAULT_TTL_MS = 10_000;

export interface BarrierClientOptions {
  readonly environment: ClientEnvironment;
  readonly handles: OpenHandles;
  machine(): ClientOf<typeof barriers>;
}

export async function barrier(
  client: BarrierClientOptions,
  name: string,
  given: BarrierOptions,
): Promise<{ readonly token: number }> {
  checkOptions("barrier", given, BARRIER_OPTIONS);
  const { parties, ttlMs = DEFAULT_TTL_MS, signal } = given;
  const machine = client.machine();
  // A passed barrier does not expire.
  const options = { ...client, ttlMs, grantTtlMs: Number.POSITIVE_INFINITY, signal, wait: true };
  const grant = await requestGrant<number>(options, (owner) => {
    const party = { name, owner };
    /** Undefined before the first request. With it, a repeated request does not count for a second round. */
    let passes: number | undefined;
    return {
      submit: async (callOptions) => {
        const repeated = passes === undefined ? {} : { passes };
        passes ??= (await machine.inspect({ name }, callOptions)).passes;
        const entered = await translateRejections(
          machine.enter({ ...party, parties, ttlMs, ...repeated }, callOptions),
        );
        passes = entered.passes;
        return { granted: entered.token, revision: entered.revision };
      },
      notified: async (fromRevision, ended) => {
        const topic = joinNames(name, owner);
        for await (const { change } of machine.changes({ topic, fromRevision, signal: ended })) return change.token;
        return null;
      },
      renew: async (callOptions) => {
        const renewed = await machine.renew(party, callOptions);
        passes = renewed?.passes ?? passes;
        return renewed && { granted: renewed.token };
      },
      cancel: (callOptions) => machine.leave(party, callOptions),
    };
  });
  if (grant === null) throw new ConclaveError("LOST", `The request to pass the barrier "${name}" has expired.`);
  return { token: grant.granted };
}
