/**
 * Clients that ask for the status and the members, as tools do. Changes of the members are not made here, but by the
 * fault `membership-change`.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { NodeReport } from "../../../../src/client.ts";
import { lockKey } from "../../../../src/features/lock/client.ts";
import { locks } from "../../../../src/features/lock/machine.ts";
import { queues } from "../../../../src/features/queue/machine/machine.ts";
import { schedules } from "../../../../src/features/schedule/machine.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const MAX_PAUSE_MS = 300;
const TRANSFER_SHARE = 0.02;
const MAX_PAGE_SIZE = 10;

export const createAdministrationWorkload: CreateFeatureWorkload = ({ report, profile }) => {
  /** The leader that any node or client has named for each term. */
  const leaders = new Map<number, string>();

  const checkLeader = (witness: string, term: number, leader: string): void => {
    const known = leaders.get(term) ?? leader;
    if (known !== leader) report("status-exact", `${witness} names ${leader} as leader of term ${term}, not ${known}`);
    leaders.set(term, leader);
  };

  const checkReport = (status: NodeReport): void => {
    if ("error" in status) return;
    const { id, role, term, leader, appliedIndex, commitIndex, lastIndex } = status;
    if (leader !== null) checkLeader(id, term, leader);
    if (appliedIndex <= commitIndex && commitIndex <= lastIndex && (role === "leader") === (leader === id)) return;
    report("status-exact", `${id} reports ${JSON.stringify(status)}`);
  };

  const checkMembers = async ({ client, name, nodes }: Worker): Promise<void> => {
    const members = await client.cluster.members();
    const ids = new Set(members.map(({ id }) => id));
    if (ids.size === members.length && ids.size > 0 && nodes.some((id) => ids.has(id))) return;
    report("status-exact", `${name} gets the members ${JSON.stringify(members)}`);
  };

  /** Reads what the machines hold, as the REPL does. */
  const listMachines = async ({ client }: Worker): Promise<void> => {
    const page = { after: "", limit: MAX_PAGE_SIZE };
    await client.machine(locks).owners({ name: "", ...page, count: 1 });
    await client.machine(queues).list({ queue: "", ...page });
    await client.machine(schedules).list({ name: "", ...page });
  };

  const checkListedLock = ({ client, name }: Worker): Promise<void> =>
    client.withLock(`listed/${name}`, async ({ fencingToken }) => {
      const request = { name: lockKey(`listed/${name}`), after: "", limit: 1, count: 1 };
      const { items } = await client.machine(locks).owners(request);
      if (items[0]?.owners[0]?.token === fencingToken) return;
      report("status-exact", `${name} holds a lock with token ${fencingToken}, and gets ${JSON.stringify(items)}`);
    });

  const transfer = async ({ client }: Worker): Promise<void> => {
    try {
      await client.cluster.transferLeadership();
    } catch (error) {
      // The transfer fails with `INVALID_ARGUMENT` if there is no other voter.
      if (!hasCode(error, "TRANSFER_FAILED", "INVALID_ARGUMENT")) throw error;
    }
  };

  return {
    start: ({ client, name }) =>
      void client.on("leader", (leader) => leader !== null && checkLeader(name, leader.term, leader.id)),
    work: async (worker) => {
      const { client, prng, sleep } = worker;
      const choice = prng.next();
      if (choice < TRANSFER_SHARE && profile !== "calm") await transfer(worker);
      else if (choice < 0.1) await client.cluster.compareStates();
      else if (choice < 0.3) await listMachines(worker);
      else if (choice < 0.6) await checkMembers(worker);
      else for (const status of await client.cluster.status()) checkReport(status);
      await sleep(prng.between(0, MAX_PAUSE_MS));
    },
    finish: async (worker) => {
      await listMachines(worker);
      await checkListedLock(worker);
      const reports = await worker.client.cluster.status();
      const roles = reports.map((status) => ("error" in status ? status.error.code : status.role));
      if (!roles.includes("leader")) report("status-exact", `after recovery, the nodes are ${roles.join(", ")}`);
    },
  };
};
