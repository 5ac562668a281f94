/**
 * Clients that add members to a test machine, and attach each member to a lease. Checks that a member stays
 * until its client's signal has fired, and leaves soon after the lease's final renewal. A member also has to leave
 * after a release or a failed call, even if the lease is still renewed.
 */

import type { Lease } from "../../../../src/client.ts";
import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { GrantChecker, type GrantLog } from "./grant-checker.ts";

class Club extends Tables {
  readonly members = this.addTable("members");
}

const club = defineMachine({
  name: "club",
  state: () => new Club(),
  timerCommands: ["leave"],
  commands: {
    join(state, name: string, context) {
      state.members.put(NO_NAME, { id: name });
      context.attach(name, "leave", name);
    },
    leave: (state, name: string) => void state.members.delete(NO_NAME, name),
  },
  queries: { members: (state) => Array.from(state.members.valuesOf(NO_NAME), ({ id }) => id) },
});

/**
 * Each client keeps one lease with this time to live for the whole run. Its other members with this time to live share
 * that lease, so only a release can remove them.
 */
const KEPT_TTL_MS = 3_000;
const TTLS_MS = [200, 800, KEPT_TTL_MS, KEPT_TTL_MS];
const ABORTED_SHARE = 0.3;
const MAX_ABORT_MS = 20;
const MAX_HOLD_MS = 1_500;
/** All grants have the same token, because each member joins only once. */
const TOKEN = 1;

interface Member {
  readonly worker: Worker;
  readonly lease: Lease;
  readonly leaseId: string;
  readonly ttlMs: number;
}

export const createAttachmentWorkload: CreateFeatureWorkload = (context) => {
  const members = new Map<string, Member>();
  const present = new Set<string>();
  const log: GrantLog = { isHolder: (name) => present.has(name), getPosition: () => TOKEN, onEnd: () => {} };
  const grants = new GrantChecker(context, log);

  context.log.on(club.name, (event) => {
    if (event.type === "timer") {
      present.delete(event.id);
      context.log.timers.clear(event.id);
      log.onEnd(event.id);
      return;
    }
    const name = String(event.args);
    const member = members.get(name);
    if (member === undefined) return;
    present.add(name);
    context.log.timers.expectLeaseEnd(name, member.leaseId, member.ttlMs);
  });

  const join = async (worker: Worker, ttlMs: number, signal?: AbortSignal) => {
    const { client, prng } = worker;
    const options = { ttlMs, signal, wait: prng.chance(0.5) };
    const { lease, result: name } = await client.leases.acquire(options, async (lease, signal) => {
      const name = `member ${members.size + 1}`;
      members.set(name, { worker, lease, leaseId: lease.id, ttlMs });
      await client.machine(club).join(name, { lease, signal });
      return name;
    });
    grants.granted(worker, { name, token: TOKEN, signal: lease.signal });
    return lease;
  };

  return {
    machines: [club],
    start: async (worker) => void (await join(worker, KEPT_TTL_MS)),
    work: async (worker) => {
      const { prng, sleep } = worker;
      const signal = prng.chance(ABORTED_SHARE) ? abortAfter(worker, prng.skewed(0, MAX_ABORT_MS)) : undefined;
      const lease = await join(worker, prng.pick(TTLS_MS), signal);
      await sleep(prng.skewed(0, MAX_HOLD_MS));
      await lease.release();
    },
    clientsAtRisk: () => grants.holders,
    findUnreleased: async ({ client }) => {
      for (const name of await client.machine(club).members()) {
        const member = members.get(name);
        if (member?.worker.process.isAlive !== true || member.lease.signal.reason !== undefined) {
          return `${name} of ${member?.worker.name} is still attached`;
        }
      }
      return null;
    },
  };
};
