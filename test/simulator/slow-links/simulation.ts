/**
 * The profile `slow-links`: a cluster with the default settings, whose links are slow for the whole run. Clients send
 * large values, and one of them holds a lock. A slow link may only make their calls slower.
 *
 * In some runs, a node with an empty disk instead copies a backlog, while jobs flow through it.
 */

import type { Environment } from "../../../src/base/environment.ts";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import { Client } from "../../../src/features/client.ts";
import { joinWithHooks } from "../../../src/join/join.ts";
import { getLeader, logIndex, type Raft } from "../../../src/raft/index.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { Recorder } from "../../../src/server/monitoring/recorder.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { CLUSTER, getUrl } from "../cluster/settings.ts";
import { countEvent } from "../coverage.ts";
import { SimulatedNetwork } from "../engine/network.ts";
import { Prng } from "../engine/prng.ts";
import { getVirtualClock, Process } from "../engine/process.ts";
import { Scheduler } from "../engine/scheduler.ts";
import { RunLog } from "../run-log.ts";
import type { SimulationOptions, SimulationResult } from "../types.ts";
import { LargeValues, type Layout, limitEachLink, SUDDEN_MBIT, slowDown } from "./network.ts";
import { mirror, OPERATIONS } from "./operations.ts";

const CLIENTS = ["holder", "contender", "executor"];
const CLOCK_RATES = { min: 0.995, max: 1.005 };
/** Small, so that a follower that returns has to fetch a snapshot. */
const SMALL_LOG = { ...DEFAULT_LIMITS, maxLogBytes: 512 * 1024, maxSegmentBytes: 64 * 1024 };
const OPERATIONS_PER_CLIENT = 2;
const LAST_BYTES = 900_000;
const BACKLOG_CHANCE = 0.1;
const JOB_BYTES = 50_000;
/** The links of a run with a backlog have 5 Mbit/s. */
const BACKLOG_BYTES_PER_MS = 625;
const MAX_RUN_MS = 3_600_000;
const POLL_MS = 100;
/** The numbers of the faults, see `SimulationOptions.faults`. */
const Fault = { slowLinks: 1, follower: 2, leader: 3, partition: 4, restart: 5 } as const;

interface Node {
  readonly process: Process;
  readonly disk: MemoryDisk;
  raft: Raft | null;
}

export const simulateSlowLinks = (options: SimulationOptions): Promise<SimulationResult> =>
  new SlowLinksSimulation(options).run();

class SlowLinksSimulation {
  readonly #options: SimulationOptions;
  readonly #prng: Prng;
  readonly #scheduler: Scheduler;
  readonly #log: RunLog;
  readonly #network: SimulatedNetwork;
  readonly #values: LargeValues;
  readonly #ids: readonly string[];
  readonly #losesFollower: boolean;
  readonly #copiesBacklog: boolean;
  #fetchedSnapshots = 0;
  readonly #nodes = new Map<string, Node>();
  /** The leader that must not be replaced; null before all nodes know it, and after it was killed. */
  #stableLeader: string | null = null;

  constructor(options: SimulationOptions) {
    this.#options = options;
    this.#prng = new Prng(options.seed);
    this.#scheduler = new Scheduler((owner, kind) =>
      options.onTrace?.({ atMs: this.#scheduler.nowMs, process: owner?.name ?? "", type: "event", kind }),
    );
    this.#log = new RunLog(options, this.#scheduler);
    this.#network = new SimulatedNetwork(this.#scheduler, this.#prng.fork());
    this.#values = new LargeValues(this.#log.report);
    this.#losesFollower = this.#prng.chance(0.2);
    this.#copiesBacklog = new Prng(options.seed + 2 ** 30).chance(BACKLOG_CHANCE);
    const size = this.#prng.pick([3, 3, 5]);
    this.#ids = Array.from({ length: options.nodes ?? size }, (_, i) => `n${i + 1}`);
  }

  async run(): Promise<SimulationResult> {
    const log = this.#log;
    // Keeps the scheduler running while only promises are pending, as at the start.
    const tick = (): void => void this.#scheduler.schedule(POLL_MS, "workload", null, tick);
    tick();
    let isDone = false;
    (this.#copiesBacklog ? this.#copyBacklog() : this.#takeSteps()).then(
      () => {
        isDone = true;
      },
      (error: unknown) => log.report("calls-succeed", String(error)),
    );
    await log.runUntil(() => isDone || this.#scheduler.nowMs > MAX_RUN_MS);
    if (!isDone) log.report("calls-answered", `the calls have not ended within ${MAX_RUN_MS} ms`);
    return log.getResult([], ["slow-link", "kill", "partition"]);
  }

  async #takeSteps(): Promise<void> {
    const prng = this.#prng;
    const layout = prng.pick<Layout>(["nodes", "clients", "hosts"]);
    const [startsFast, losesLeader] = [prng.chance(0.3), prng.chance(0.5)];
    const slow = prng.fork();
    const makeSlow = (): void => {
      if (!this.#isAllowed(Fault.slowLinks)) return;
      const minMbit = startsFast && layout !== "clients" ? SUDDEN_MBIT * (this.#ids.length - 1) : 0;
      const detail = slowDown(this.#network, slow, layout, { nodes: this.#ids, clients: CLIENTS }, minMbit);
      this.#log.addFault(Fault.slowLinks, "slow-link", detail);
    };
    if (!startsFast) makeSlow();
    const leader = await this.#startCluster();
    const [holder, contender, executor] = CLIENTS.map((name) => this.#connect(name)) as [Client, Client, Client];
    const lock = await holder.lock("lock");
    lock.signal.addEventListener("abort", () => {
      if (this.#stableLeader !== null)
        this.#log.report("leases-kept", `the holder has lost its lock: ${lock.signal.reason}`);
    });
    const handedOver = contender.lock("lock").then(() => {
      if (!lock.signal.aborted)
        this.#log.report("mutual-exclusion", "the contender gets the lock before the holder knows");
    });
    await executor.actor(mirror, "first").reflect("", this.#values.nextNumber());
    if (startsFast) {
      // Lets the windows grow.
      await holder.put("warm-up", this.#values.create(900_000));
      await holder.get("warm-up");
      await this.#sleep(prng.between(20, 200));
      makeSlow();
    }
    const follower = prng.pick(this.#ids.filter((id) => id !== leader));
    const returnedDisk =
      this.#losesFollower && this.#isAllowed(Fault.follower) ? this.#kill(Fault.follower, follower) : null;
    await Promise.all([holder, contender].map((client, i) => this.#operate(client, `${i}`, layout, prng.fork())));
    if (returnedDisk !== null) await this.#catchUp(follower, returnedDisk);
    if (!losesLeader || !this.#isAllowed(Fault.leader)) return;
    // The holder's renewals wait behind this write, so the next leader might lack renewals that were confirmed.
    await this.#untilReplicating(leader, executor.put("last", this.#values.create(LAST_BYTES)));
    await this.#replaceLeader(leader);
    await handedOver;
  }

  /** Lets a follower lose its disk, and copy a backlog that is several times as large as the log. */
  async #copyBacklog(): Promise<void> {
    const prng = this.#prng;
    const leader = await this.#startCluster();
    const queue = this.#connect("producer").queue("backlog", { defaultJobOptions: { removeOnComplete: true } });
    this.#values.isChecked = false;
    for (let left = 60 + prng.below(40); left > 0; left--) await queue.push(this.#values.create(JOB_BYTES));
    const follower = prng.pick(this.#ids.filter((id) => id !== leader));
    if (!this.#isAllowed(Fault.follower) || !this.#isAllowed(Fault.slowLinks)) return;
    this.#kill(Fault.follower, follower);
    const load = prng.between(0.3, 0.6);
    limitEachLink(this.#network, this.#ids, BACKLOG_BYTES_PER_MS);
    this.#log.addFault(Fault.slowLinks, "slow-link", `5 Mbit/s, of which jobs take ${Math.round(100 * load)} %`);
    this.#fetchedSnapshots = 0;
    let isCopying = true;
    const flow = async (): Promise<void> => {
      while (isCopying) {
        const paced = this.#sleep(JOB_BYTES / (load * BACKLOG_BYTES_PER_MS));
        await queue.push(this.#values.create(JOB_BYTES));
        await (await queue.take()).ack();
        await paced;
      }
    };
    await Promise.all([flow(), this.#catchUp(follower, new MemoryDisk()).then(() => (isCopying = false))]);
  }

  /** Waits until the followers have all entries before the last write, or that write has ended. */
  async #untilReplicating(leader: string, write: Promise<unknown>): Promise<void> {
    const { log } = (this.#nodes.get(leader) as Node).raft as Raft;
    const from = logIndex(log.lastIndex + 1);
    const isAppended = (): boolean => log.slice(from, Infinity)?.some(({ data }) => data.length > LAST_BYTES) ?? true;
    let hasEnded = false;
    void write.catch(() => {}).then(() => (hasEnded = true));
    while (!hasEnded && !isAppended()) await this.#sleep(POLL_MS);
    await this.#sleep(2 * POLL_MS);
  }

  /**
   * Kills the leader after a while. Its successor might know of provisional renewals only from the votes, because it
   * was cut off from the leader, or only from its disk, because it has restarted.
   */
  async #replaceLeader(leader: string): Promise<void> {
    const prng = this.#prng;
    const followers = this.#ids.filter((id) => id !== leader);
    const isSplit = prng.chance(0.8) && this.#isAllowed(Fault.partition);
    const restarts = prng.chance(0.5) && this.#isAllowed(Fault.restart);
    if (isSplit) {
      const minority = followers.splice(0, Math.floor(followers.length / 2));
      this.#log.addFault(Fault.partition, "partition", `${leader} from ${minority}`);
      this.#network.partition([leader], minority);
    }
    await this.#sleep(prng.between(0, 12_000));
    this.#stableLeader = null;
    this.#values.isChecked = false;
    // The executor would repeat its write, which would delay the contender until the holder knows.
    this.#network.partition(["holder", "executor"], this.#ids);
    // Followers that see their link close would always win the election.
    if (isSplit) this.#network.partition([leader], followers);
    this.#kill(Fault.leader, leader);
    if (restarts) await Promise.all(followers.map((id) => this.#start(id, this.#kill(Fault.restart, id))));
  }

  async #operate(client: Client, prefix: string, layout: Layout, prng: Prng): Promise<void> {
    const context = { client, prng, values: this.#values, count: this.#log.count, areNodesClose: layout === "clients" };
    for (let i = 0; i < OPERATIONS_PER_CLIENT; i++) {
      const [name, operate] = prng.pick(Object.entries(OPERATIONS));
      this.#log.count("otherOperations");
      await operate({ ...context, name: `${name}-${prefix}-${i}` }).catch((error: unknown) => {
        throw new Error(`${name} has failed: ${error}`);
      });
    }
  }

  /** Returns the leader, once all nodes know it. */
  async #startCluster(): Promise<string> {
    await Promise.all(this.#ids.map((id) => this.#start(id, new MemoryDisk())));
    for (;;) {
      const [leader = null, ...others] = [...this.#nodes.values()].map(({ raft }) => raft && getLeader(raft));
      if (leader !== null && others.every((other) => other === leader)) {
        this.#stableLeader = leader;
        return leader;
      }
      await this.#sleep(POLL_MS);
    }
  }

  /** Starts a follower again, and waits until it has all entries. */
  async #catchUp(id: string, disk: MemoryDisk): Promise<void> {
    const index = this.#nodes.get(this.#stableLeader ?? "")?.raft?.commitIndex ?? 0;
    this.#values.isChecked = false;
    await this.#start(id, disk);
    while ((this.#nodes.get(id)?.raft?.appliedIndex ?? 0) < index) await this.#sleep(POLL_MS);
  }

  async #start(id: string, disk: MemoryDisk): Promise<void> {
    const { onNodeStart } = this.#options;
    const [process, environment] = this.#createProcess(id, disk);
    const node: Node = { process, disk, raft: null };
    this.#nodes.set(id, node);
    const recorder = onNodeStart && new Recorder(getVirtualClock(this.#scheduler));
    const onStart = (raft: Raft): void => {
      node.raft = raft;
      if (recorder !== undefined) onNodeStart?.(recorder, raft);
    };
    const peers = Object.fromEntries(this.#ids.map((one) => [one, getUrl(one)]));
    const onEvent = (event: NodeEvent): void => void (process.isAlive && this.#handleEvent(id, event));
    const options = { id, peers, cluster: CLUSTER, secret: "none", insecure: true, dataDir: "/", environment, onEvent };
    await joinWithHooks(options, {
      limits: this.#losesFollower || this.#copiesBacklog ? SMALL_LOG : DEFAULT_LIMITS,
      recorder,
      onStart,
      onProcessStop: () => () => {},
    });
  }

  #handleEvent(id: string, event: NodeEvent): void {
    const { coverage, report } = this.#log;
    countEvent(coverage, event, id === this.#stableLeader);
    this.#log.trace({ atMs: this.#scheduler.nowMs, process: id, type: "log", event });
    if (event.type === "fetching-snapshot" && this.#copiesBacklog && ++this.#fetchedSnapshots > 1)
      report("copies-finish", `${id} begins a second copy`);
    if (event.type === "handler-failed") report("no-unexpected-error", `an actor of ${id}: ${event.error}`);
    const isElection = event.type === "leader-elected" || event.type === "stepped-down";
    if (isElection && this.#stableLeader !== null) report("stable-leader", `${id} reports ${event.type}`);
  }

  /** Returns the disk of the node. */
  #kill(fault: number, id: string): MemoryDisk {
    const { process, disk } = this.#nodes.get(id) as Node;
    this.#log.addFault(fault, "kill", id);
    process.kill(true);
    return disk.kill();
  }

  #connect(name: string): Client {
    const [, environment] = this.#createProcess(name, new MemoryDisk());
    const actors = name === "executor" ? [mirror] : [];
    return new Client({ nodes: this.#ids.map((id) => getUrl(id)), cluster: CLUSTER, actors }, environment);
  }

  #createProcess(name: string, memoryDisk: MemoryDisk): [Process, Environment] {
    const options = { name, memoryDisk, clockRates: CLOCK_RATES };
    const process = new Process(this.#scheduler, this.#network, this.#prng.fork(), options);
    return [process, { ...process.environment, network: this.#values.observe(name, process.environment.network) }];
  }

  #isAllowed(fault: number): boolean {
    return this.#options.faults?.includes(fault) ?? true;
  }

  #sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => void this.#scheduler.schedule(delayMs, "workload", null, resolve));
  }
}
