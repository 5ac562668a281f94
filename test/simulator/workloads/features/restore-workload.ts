/**
 * Programs that run a separate small cluster, save backups, and lose disks. They then restore a backup or force a new
 * cluster, which starts a new generation. One client stays connected through all generations. Each generation has to
 * keep the payloads of a queue.
 */

import { saveBackup } from "../../../../src/backup.ts";
import type { Environment, Network } from "../../../../src/base/environment.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { type Client, connect } from "../../../../src/client.ts";
import type { ClusterNode, FixedHostsOptions } from "../../../../src/join/index.ts";
import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { Tables } from "../../../../src/machine/typed/tables.ts";
import type { NodeEvent } from "../../../../src/server/index.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { joinWithMachines, type WithMachines } from "../../../support/machines.ts";
import { getPayloadFiles } from "../../cluster/host.ts";
import { createClientSecurity, createNodeSecurity, createSecretWith } from "../../cluster/secrets.ts";
import { getUrl } from "../../cluster/settings.ts";
import { getVirtualClock } from "../../engine/process.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload, type FeatureContext, textOf } from "./feature.ts";
import { createLargeString } from "./large-strings.ts";
import { CLIENT_GRANT } from "./tokens.ts";

const FIRST_PORT = 20_000;
const UNUSED_PORT = 19_999;
const FOLDER = "/backups";
const PATH = `${FOLDER}/1`;
const KEY = "key";
const QUEUE = "kept";
const DISASTERS = 2;
const TTL_MS = 1_500;
const TIMEOUT_MS = 5_000;

const tickets = defineMachine({
  name: "tickets",
  state: () => new Tables(),
  commands: { next: (_state, _args: undefined, context) => context.fencingToken() },
});

const PROGRAM = { machines: [tickets] };

/** Nodes in the process of a worker, each with a disk of its own. */
class OwnCluster {
  readonly peers: Readonly<Record<string, string>>;
  readonly disks = new Map<string, MemoryDisk>();
  readonly #environment: Environment;
  #nodes: ClusterNode[] = [];

  constructor({ process, prng }: Worker, { nowMs }: FeatureContext, port: number) {
    const ids = prng.pick([["a"], ["a", "b"], ["a", "b", "c"]]);
    this.peers = Object.fromEntries(ids.map((id, i) => [id, getUrl(process.name, port + i)]));
    // These nodes get the true time of day, which faults do not change, because a restore relies on it.
    const timeMs = (): number => getVirtualClock({ nowMs: nowMs() }).timeMs();
    this.#environment = { ...process.environment, clock: { ...process.environment.clock, timeMs } };
  }

  get ids(): string[] {
    return Object.keys(this.peers);
  }

  /** Starts a node, with an empty disk if it has none. */
  async start(
    id: string,
    options: WithMachines<Partial<FixedHostsOptions>>,
    backup: Uint8Array | null = null,
  ): Promise<void> {
    const disk = this.disks.get(id) ?? new MemoryDisk([FOLDER]);
    this.disks.set(id, disk);
    if (backup !== null) disk.putFile(PATH, backup);
    const environment = { ...this.#environment, disk, security: createNodeSecurity() };
    const restore = backup === null ? undefined : PATH;
    const base = { id, peers: this.peers, dataDir: "/data", restore, environment, onEvent: () => {} };
    this.#nodes.push(await joinWithMachines({ ...base, ...options }));
  }

  connect(token: string | null = null, network: Network = this.#environment.network): Promise<Client> {
    const security = token === null ? createNodeSecurity() : createClientSecurity(token);
    const environment = { ...this.#environment, network, security };
    return connect({ nodes: Object.values(this.peers), environment, timeoutMs: TIMEOUT_MS });
  }

  async stop(): Promise<void> {
    await Promise.all(this.#nodes.splice(0).map((node) => node.close()));
  }
}

async function backUp(client: Client): Promise<Uint8Array> {
  const disk = new MemoryDisk([FOLDER]);
  await saveBackup(client, PATH, { disk, timeoutMs: TIMEOUT_MS });
  return disk.bytesOf(PATH);
}

/** Damages the data of a job on the first node. That job has to fail if no other node has a copy, and no other job. */
async function checkDamage({ report }: FeatureContext, worker: Worker, cluster: OwnCluster, client: Client) {
  const queue = client.queue<string>("damaged");
  const [damaged = "", intact = ""] = ["damaged", "intact"].map(createLargeString);
  const [id = ""] = await queue.pushBulk([{ data: damaged }, { data: intact }]);
  await backUp(client); // Makes the leader write a snapshot.
  const disk = cluster.disks.get(client.leader?.id ?? "") ?? new MemoryDisk();
  const findIn = (path: string): number => textOf(disk.bytesOf(path)).indexOf(damaged);
  const paths = getPayloadFiles(disk).filter((path) => findIn(path) >= 0);
  for (const path of paths) disk.flipBit(path, 8 * findIn(path) + worker.prng.below(8 * damaged.length));
  const isLost = cluster.ids.length === 1 && paths.length > 0;
  for (const expected = new Set(isLost ? [intact] : [damaged, intact]); expected.size > 0;) {
    const job = await queue.take({ signal: abortAfter(worker, TIMEOUT_MS) });
    if (job.data !== intact && (job.data !== damaged || isLost))
      report("payloads-exact", `a job has the data ${job.data}`);
    await job.ack();
    expected.delete(job.data);
  }
  const job = await queue.getJob(id);
  if (isLost && job?.state === "failed" && !job.failedReason?.includes("was damaged on the disk")) {
    report("payloads-exact", `a damaged job has failed with the reason ${job.failedReason}`);
  }
  if (job?.state === "completed" && isLost) report("payloads-exact", "a job without its data has completed");
}

async function runGenerations(context: FeatureContext, worker: Worker, port: number): Promise<void> {
  const { report } = context;
  const { prng, process } = worker;
  const cluster = new OwnCluster(worker, context, port);
  const { ids } = cluster;
  const { network } = process.environment;
  let isHolderCutOff = false;
  const client = await cluster.connect();
  const holder = await cluster.connect(createSecretWith({ ...CLIENT_GRANT, id: "holder" }), {
    ...network,
    connect: (url, ...rest) => network.connect(isHolderCutOff ? getUrl(process.name, UNUSED_PORT) : url, ...rest),
  });
  /** The backups, by the value of the key in them. */
  const backups = new Map<string, Uint8Array>();
  let value = 0;
  const highest = new Map<string, number>();

  const checkNumber = (name: string, number: number): void => {
    const before = highest.get(name) ?? 0;
    if (number <= before) report("generations-apart", `the ${name} ${number} follows ${before}`);
    highest.set(name, number);
  };
  const write = async (): Promise<number> => {
    await client.queue(QUEUE).push(createLargeString(`${++value}`), { id: `${value}` });
    const { revision } = await client.put(KEY, `${value}`);
    checkNumber("revision", revision);
    return revision;
  };
  const checkValue = async (expected: string, after: string): Promise<void> => {
    const found = (await client.get(KEY))?.value;
    if (found !== expected) report("backup-exact", `after ${after}, the value is ${found}, not ${expected}`);
    const { data } = (await client.queue(QUEUE).getJob(expected)) ?? {};
    if (data !== createLargeString(expected))
      report("payloads-exact", `after ${after}, job ${expected} has the data ${data}`);
  };
  /** Returns the options of a node that must not emit an event. */
  const forbidding = (type: NodeEvent["type"], when: string): WithMachines<Partial<FixedHostsOptions>> => ({
    ...PROGRAM,
    onEvent: (event) => void (event.type === type && report("backup-exact", `a node reports ${type} ${when}`)),
  });
  const lock = async (by: Client) => {
    const held = await by.lock("lock", { ttlMs: TTL_MS, signal: abortAfter(worker, TIMEOUT_MS) });
    checkNumber("token of a lock", held.fencingToken);
    return held;
  };

  try {
    // Starts without the machine `tickets`, so that the first backup lacks it.
    for (const id of ids) await cluster.start(id, {});
    await write();
    const first = await backUp(client);
    backups.set(`${value}`, first);
    await cluster.stop();
    // A program can keep the option `restore`, which must have no effect on a node that has data.
    for (const id of ids) await cluster.start(id, forbidding("backup-restored", "although it has data"), first);
    for (let left = DISASTERS; ; left--) {
      checkNumber("ticket", await client.machine(tickets).next());
      if (left === 0) return await checkDamage(context, worker, cluster, client);
      await write();
      if (prng.chance(0.5)) backups.set(`${value}`, await backUp(client));
      const revision = await write();
      const held = left === DISASTERS ? await lock(holder) : null;
      isHolderCutOff = true;
      await cluster.stop();

      const [saved, backup] = prng.pick([...backups]);
      if (ids.length === 3 && left === DISASTERS && prng.chance(0.5)) {
        cluster.disks.delete("a");
        const options = forbidding("backup-restored", "although others have data");
        for (const id of ids) await cluster.start(id, options, backup);
        await checkValue(`${value}`, "the loss of one disk");
        continue;
      }
      if (ids.length === 1 && prng.chance(0.3) && left === DISASTERS) {
        await cluster.start("a", { ...PROGRAM, forceNewCluster: "a" });
        await checkValue(`${value}`, "a new cluster was forced");
      } else {
        cluster.disks.clear();
        // As in Kubernetes, the nodes can also have each other's URLs for joining.
        const joinUrls = left === DISASTERS ? [] : Object.values(cluster.peers);
        const options = { ...forbidding("restore-skipped", "although none has data"), joinUrls };
        const restorer = prng.pick(ids);
        for (const id of ids) await cluster.start(id, options, id === restorer || prng.chance(0.5) ? backup : null);
        await checkValue(saved, "a restore");
      }
      await write();
      try {
        const signal = abortAfter(worker, TIMEOUT_MS);
        await client.watchPrefix("", { fromRevision: revision + 1, signal }).next();
        report("generations-apart", "a watch continues in a new generation without an error");
      } catch (error) {
        if (!hasCode(error, "COMPACTED")) throw error;
      }
      if (held === null) continue;
      const next = await lock(client);
      if (!held.signal.aborted)
        report("mutual-exclusion", "a lock of an earlier generation is granted again too early");
      await next.release();
    }
  } finally {
    await Promise.all([client.close(), holder.close()]);
    await cluster.stop();
  }
}

export const createRestoreWorkload: CreateFeatureWorkload = (context) => {
  let port = FIRST_PORT;
  /** The process that runs a cluster now. There is only one, because more would take most events of the run. */
  let busy: Worker["process"] | null = null;
  return {
    work: async (worker) => {
      if (busy?.isAlive === true) return worker.sleep(1_000);
      busy = worker.process;
      port += 3;
      await runGenerations(context, worker, port).finally(() => {
        busy = null;
      });
    },
  };
};
