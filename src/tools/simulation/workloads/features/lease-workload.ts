/** Clients that hold leases with keys, and others that watch the keys. */

import type { Lease, LeasedChange } from "../../../../client.ts";
import { Rejection } from "../../../../machine/typed/definition.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, hasAllowedClock, runInBackground } from "./feature.ts";
import { GrantChecker } from "./grant-checker.ts";
import { LEASE, LeaseLog } from "./lease-log.ts";

/** Few keys, so that leases take them over from others. */
const KEYS = ["keys/a", "keys/b"];
const PREFIX = "keys/";
const TTLS_MS = [200, 400, 800];
const WRITES_MAX = 8;
const WRITE_INTERVAL_MS_MAX = 200;
const WATCHER_SHARE = 0.3;

interface Watcher {
  readonly client: string;
  readonly process: Worker["process"];
  /** The keys that it has seen, with the tokens of their leases; null until it knows them. */
  keys: Map<string, number> | null;
}

export const createLeaseWorkload: CreateFeatureWorkload = (context) => {
  const grants = new GrantChecker(context, new LeaseLog(context));
  const watchers: Watcher[] = [];

  const receive = (watcher: Watcher, change: LeasedChange): void => {
    if (change.type === "current") {
      watcher.keys = new Map(change.entries.map(({ key, token }) => [key, token]));
      return;
    }
    const { key, token, type } = change;
    const before = watcher.keys?.get(key);
    const isInOrder = type === "put" ? (before ?? 0) <= token : before === token;
    if (!isInOrder || watcher.keys === null) {
      const text = `${watcher.client} receives ${JSON.stringify(change)} after lease ${before}`;
      context.report("changes-exact", text);
    }
    if (type === "put") watcher.keys?.set(key, token);
    else watcher.keys?.delete(key);
  };

  const watch = async ({ client, name, process }: Worker): Promise<void> => {
    const watcher: Watcher = { client: name, process, keys: null };
    watchers.push(watcher);
    for await (const change of client.leased.watch(PREFIX)) receive(watcher, change);
  };

  /** A key that no other lease uses stays for as long as its lease is held. */
  const checkOwnKey = async (worker: Worker, lease: Lease): Promise<void> => {
    const [key, value] = [`${PREFIX}${lease.token}`, worker.prng.below(1_000)];
    await lease.put(key, value);
    const entry = await worker.client.leased.get(key);
    if (!lease.isHeld || !hasAllowedClock(context, worker) || entry?.value === value) return;
    context.report("mutual-exclusion", `${worker.name} holds its lease, but "${key}" is ${JSON.stringify(entry)}`);
  };

  const hold = async (worker: Worker): Promise<void> => {
    const { client, prng, sleep } = worker;
    const lease = await client.lease({ ttlMs: prng.pick(TTLS_MS) });
    const grant = { name: LEASE, token: lease.token, signal: lease.signal };
    grants.granted(worker, grant);
    const key = prng.pick(KEYS);
    try {
      for (let writes = prng.below(WRITES_MAX); writes > 0 && !lease.signal.aborted; writes--) {
        if (prng.chance(0.5)) await lease.put(key, prng.below(1_000));
        else if (prng.chance(0.2)) await lease.delete(key);
        else if (prng.chance(0.3)) await checkOwnKey(worker, lease);
        grants.write(worker, grant);
        await sleep(prng.between(0, WRITE_INTERVAL_MS_MAX));
      }
    } finally {
      const release = lease.release();
      grants.released(worker, grant);
      await release;
    }
  };

  return {
    start: (worker) => {
      if (worker.prng.chance(WATCHER_SHARE)) runInBackground(context, worker, watch(worker));
    },
    work: (worker) =>
      hold(worker).catch((error: unknown) => {
        if (!(error instanceof Rejection && error.code === "TAKEN")) throw error;
      }),
    clientsAtRisk: () => grants.holders,
    findUnreleased: async ({ client }) => {
      const [entry] = await client.leased.list(PREFIX);
      if (entry !== undefined) return `"${entry.key}" still depends on lease ${entry.token}`;
      const late = watchers.find(({ process, keys }) => process.isAlive && keys?.size !== 0);
      return late === undefined ? null : `${late.client} still sees the keys ${[...(late.keys ?? [])].join(", ")}`;
    },
  };
};
