/** Clients that register instances of a service, list them, and watch them. */

import type { Instance, Registration } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, hasAllowedClock, runInBackground } from "./feature.ts";

const SERVICE = "api";
/** Several clients register this id, and so replace each other. */
const SHARED_ID = "shared";
const TTLS_MS = [200, 400, 800];
const LASTING_TTL_MS = 1_000;
const MAX_STEPS = 5;
const MAX_STEP_MS = 300;

const format = (instances: readonly Pick<Instance, "id" | "address" | "fencingToken">[]): string =>
  instances
    .map(({ id, address, fencingToken: token }) => `${id} at ${address} with token ${token}`)
    .sort()
    .join(", ") || "none";

export const createRegistryWorkload: CreateFeatureWorkload = (context) => {
  /** The registrations that last as long as their clients. */
  const lasting = new Map<Registration, Worker>();
  /** The instances that each watcher knows. */
  const watchers = new Map<Worker, readonly Instance[]>();
  let created = 0;

  const watch = async (worker: Worker): Promise<void> => {
    watchers.set(worker, []);
    try {
      for await (const instances of worker.client.watchInstances(SERVICE)) watchers.set(worker, instances);
    } finally {
      watchers.delete(worker);
    }
  };

  /** Checks that a read lists an instance with its newest `meta`, if `isListed` was true during the whole read. */
  const checkListed = async (worker: Worker, registration: Registration, meta: number): Promise<void> => {
    const { id, fencingToken: token, isListed } = registration;
    const found = (await worker.client.instances(SERVICE)).find((instance) => instance.id === id);
    if (!isListed || !registration.isListed || registration.fencingToken !== token || !hasAllowedClock(context, worker))
      return;
    if (found?.fencingToken === token && found.meta === meta) return;
    const expected = `${id} with token ${token} and meta ${meta}`;
    context.report("registry-exact", `${worker.name} has registered ${expected}, and finds ${JSON.stringify(found)}`);
  };

  return {
    start: async (worker) => {
      const { client, name, prng } = worker;
      if (prng.chance(0.5)) runInBackground(context, worker, watch(worker));
      const id = prng.chance(0.5) ? SHARED_ID : name;
      lasting.set(await client.register(SERVICE, { id, address: name, ttlMs: LASTING_TTL_MS }), worker);
    },
    work: async (worker) => {
      const { client, name, prng, sleep } = worker;
      let meta = 0;
      const options = { id: `${++created}`, address: name, meta, ttlMs: prng.pick(TTLS_MS) };
      const registration = await client.register(SERVICE, options);
      try {
        for (let steps = prng.below(MAX_STEPS); steps > 0; steps--) {
          if (prng.chance(0.3)) await registration.update(++meta);
          await checkListed(worker, registration, meta);
          await sleep(prng.between(0, MAX_STEP_MS));
        }
      } finally {
        await registration.unregister();
      }
    },
    clientsAtRisk: () => [...lasting.values()].map(({ name }) => name),
    findUnreleased: async ({ client }) => {
      const listed = format(await client.instances(SERVICE));
      const running = [...lasting].filter(([{ signal }, { process }]) => process.isAlive && !signal.aborted);
      const expected = format(running.map(([registration]) => registration));
      if (listed !== expected) return `the instances are ${listed}, instead of ${expected}`;
      const late = [...watchers].find(([{ process }, instances]) => process.isAlive && format(instances) !== listed);
      if (late !== undefined) return `${late[0].name} sees the instances ${format(late[1])}, instead of ${listed}`;
      await Promise.all(running.map(([registration]) => registration.unregister()));
      return running.length === 0 ? null : "the last instances are still registered";
    },
  };
};
