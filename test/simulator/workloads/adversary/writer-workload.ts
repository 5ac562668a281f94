/**
 * Adversaries with the secret of a client. Such a secret can change all data, so these runs have no victims. But no
 * message must crash a node or make the nodes differ, and the secret must be of no use after it is revoked.
 */

import { locks } from "../../../../src/features/lock/machine.ts";
import { encodeLeaseCommand } from "../../../../src/transport/protocol/leases.ts";
import { encodeCall } from "../../../../src/transport/protocol/machine-calls.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "../features/feature.ts";
import { Adversary } from "./adversary.ts";
import { createAllCommands, createCommand, createNodeMessage, type Knowledge } from "./attacks.ts";
import { INTRUDER } from "./names.ts";
import { writerRole } from "./roles.ts";

const WRITER = "writer";
const NO_KNOWLEDGE: Knowledge = {
  term: 1,
  sinceMs: 0,
  victimCall: { conversation: "", number: 1 },
  find: () => undefined,
};
/** Long enough that the lease never expires during a check. */
const HELD_TTL_MS = 24 * 60 * 60 * 1_000;

export const createWriterWorkload: CreateFeatureWorkload = ({ report, timeline }) => {
  const adversaries = new Map<Worker, Adversary>();
  let created = 0;

  timeline.onEntry = (data) => {
    if (data.type !== "commands" || data.principal?.caller !== INTRUDER) return;
    report("access-limited", "the log has commands with a caller that their client has chosen");
  };

  /**
   * Checks that a revoked secret holds no lock. The secret acquires a lock once before its revocation, and once during
   * it. Sometimes it uses the session of another secret, which stays valid.
   */
  const checkRevocation = async (worker: Worker, other: Adversary): Promise<void> => {
    const { client, prng, process } = worker;
    const name = `revoked ${++created}`;
    const adversary = new Adversary(worker, writerRole(name), report);
    const acquire = (): Promise<void> => {
      const id = process.environment.random.id();
      const args = { name, owner: id, permits: 2, value: null, wait: false };
      const call = encodeCall(locks, { type: "command", name: "acquire", args });
      return adversary.submit([
        encodeLeaseCommand({ type: "open", id, ttlMs: HELD_TTL_MS }),
        encodeLeaseCommand({ type: "call", id, handle: 1, call }),
      ]);
    };
    try {
      if (prng.chance(0.5)) adversary.session = await other.openSession();
      await acquire();
      await Promise.all([client.cluster.revokeSecret(name), worker.sleep(prng.skewed(0, 10)).then(acquire)]);
      const { holders } = await client.machine(locks).inspect({ name });
      if (holders.length > 0) report("access-limited", `the secret "${name}" holds a lock after it was revoked`);
    } finally {
      await adversary.close();
    }
  };

  return {
    needsSecrets: true,
    work: async (worker) => {
      const { prng } = worker;
      const adversary = adversaries.get(worker) ?? new Adversary(worker, writerRole(WRITER), report);
      adversaries.set(worker, adversary);
      const choice = prng.next();
      if (choice < 0.2) await adversary.attack(NO_KNOWLEDGE);
      else if (choice < 0.3) await checkRevocation(worker, adversary);
      else if (choice < 0.35) await adversary.submit(createCommand(prng), {}, { caller: INTRUDER, secretIds: [] });
      // Extreme numbers can make a session useless, so they get a session of their own.
      else if (choice < 0.45) await adversary.ask(createNodeMessage(prng, "commands", await adversary.openSession()));
      else await adversary.submit(createCommand(prng), { isDamaged: prng.chance(0.2) });
    },
    finish: async (worker) => {
      // Nodes that have read a snapshot must end the same sessions and leases as the other nodes.
      await worker.client.cluster.revokeSecret(WRITER);
      const adversary = new Adversary(worker, writerRole("last"), report);
      await checkRevocation(worker, adversary);
      for (const batch of ["x", "y"].flatMap((key) => createAllCommands(worker.prng, key)))
        await adversary.submit(batch);
      await adversary.close();
    },
  };
};
