/**
 * Starts a member with a wrong disk: an empty disk, an older copy of its disk, or a copy while the original runs. That
 * process has to stop before it leads. Nodes promise this only if they reach each other, so these faults come after all
 * other faults have ended. The Raft checkers do not see the process. Afterwards the member returns with its own disk.
 */

import type { ErrorCode } from "../../../src/base/errors.ts";
import { joinWithHooks } from "../../../src/join/join.ts";
import type { FixedHostsOptions } from "../../../src/join/options.ts";
import type { RawMachine } from "../../../src/machine/index.ts";
import { findMember, getConfiguration } from "../../../src/raft/index.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { observeState, type StateObserver } from "../checkers/observed-machine.ts";
import { Process } from "../engine/process.ts";
import type { Invariant } from "../invariants.ts";
import type { Host } from "./host.ts";
import { createNodeSecurity } from "./secrets.ts";
import { CLUSTER, type ClusterContext, getUrl } from "./settings.ts";

const FAULTS = {
  "empty-seed": { code: "WRONG_CLUSTER", invariant: "one-cluster" },
  "rolled-back-disk": { code: "DATA_ROLLED_BACK", invariant: "wrong-disk-detected" },
  "cloned-disk": { code: "DATA_COPIED", invariant: "wrong-disk-detected" },
} as const satisfies Record<string, { code: ErrorCode; invariant: Invariant }>;

export type WrongDiskFault = keyof typeof FAULTS;
export const isWrongDiskFault = (kind: string): kind is WrongDiskFault => Object.hasOwn(FAULTS, kind);

/** Schedules the next step of a fault. */
type Schedule = (delayMs: number, act: () => void) => void;

export interface WrongDisksOptions {
  getHost(id: string): Host;
  getJoinOptions(host: Host, process: Process): FixedHostsOptions;
  createMachine(): RawMachine;
  kill(id: string): void;
  start(id: string): void;
  /** Makes the leader append an entry, so that an earlier copy of a disk becomes outdated. */
  write(): void;
}

const POLL_MS = 50;
const MAX_STOP_MS = 5_000;
/** Within this time, even a node with the slowest clock has told the other members how much of its log is durable. */
const WATERMARK_MS = 500;
const ACCURATE_CLOCK = { min: 1, max: 1 };
/** The node needs `observeState` only to read the snapshots on the disk, which have the format of that wrapper. */
const NO_OBSERVER: StateObserver = {
  needsState: () => false,
  checkState: () => {},
  applied: () => {},
  payloadsAdded: () => {},
  exceeded: () => {},
  rejected: () => {},
  shouldApplyTwice: () => false,
  diverged: () => {},
  restored: () => {},
};

/** Returns true if the node has a new URL that is not in its configuration yet. */
function isMoving({ id, port, raft }: Host): boolean {
  const member = raft === null ? undefined : findMember(getConfiguration(raft), id);
  return member !== undefined && member.url !== getUrl(id, port);
}

export class WrongDisks {
  readonly #context: ClusterContext;
  readonly #options: WrongDisksOptions;

  constructor(context: ClusterContext, options: WrongDisksOptions) {
    this.#context = context;
    this.#options = options;
  }

  inject(kind: WrongDiskFault, id: string, schedule: Schedule): void {
    const host = this.#options.getHost(id);
    // Waits while other members still have a pending attempt to connect, or dial an old URL. They would not reach the
    // new process in time.
    if (kind === "empty-seed" && (this.#context.network.hasAttemptTo(id) || isMoving(host))) {
      schedule(POLL_MS, () => this.inject(kind, id, schedule));
      return;
    }
    const disk = kind === "empty-seed" ? new MemoryDisk() : host.disk.crash();
    const run = (): void => this.#run(kind, host, disk, schedule);
    const copiedIndex = host.raft?.log.lastIndex ?? 0;
    const outdateCopy = (): void => {
      if ((host.raft?.durableIndex ?? 0) > copiedIndex) schedule(WATERMARK_MS, run);
      else {
        this.#options.write();
        schedule(POLL_MS, outdateCopy);
      }
    };
    if (kind === "rolled-back-disk") outdateCopy();
    else run();
  }

  #run(kind: WrongDiskFault, host: Host, memoryDisk: MemoryDisk, schedule: Schedule): void {
    const { scheduler, network, prng, hasSecrets, limits, report } = this.#context;
    const { code, invariant } = FAULTS[kind];
    const { id } = host;
    const name = kind === "cloned-disk" ? `${id}-copy` : id;
    if (name === id) {
      host.isSwitchedOff = true;
      this.#options.kill(id);
    }
    const security = hasSecrets ? createNodeSecurity() : undefined;
    const process = new Process(scheduler, network, prng.fork(), {
      name,
      memoryDisk,
      security,
      clockRates: ACCURATE_CLOCK,
    });
    const onEvent = ({ type }: NodeEvent): void => {
      if (type === "leader-elected") report(invariant, `${name} leads after the fault ${kind}`);
    };
    const options = { ...this.#getOptions(kind, host, process), onEvent };
    let outcome: unknown;
    const setOutcome = (value: unknown): void => {
      outcome = value;
    };
    joinWithHooks(options, { machine: observeState(this.#options.createMachine(), NO_OBSERVER), limits })
      .then(async ({ stopped }) => (await stopped)?.code)
      .then(setOutcome, setOutcome);
    const endMs = scheduler.nowMs + MAX_STOP_MS;
    const poll = (): void => {
      if (outcome === undefined && scheduler.nowMs < endMs) {
        schedule(POLL_MS, poll);
        return;
      }
      if (outcome !== code) report(invariant, `${name} has to stop with ${code}, but: ${outcome ?? "it runs"}`);
      process.kill(true);
      host.isSwitchedOff = false;
      this.#options.start(id);
    };
    poll();
  }

  #getOptions(kind: WrongDiskFault, host: Host, process: Process): FixedHostsOptions {
    const url = getUrl(process.name, host.port);
    const options = { ...this.#options.getJoinOptions(host, process), url };
    if (kind !== "empty-seed") return options;
    const { peers: _peers, cluster: _cluster, ...rest } = options;
    const { heartbeatMs, electionTimeoutMinMs, electionTimeoutMaxMs } = this.#context.timing;
    const timing = { heartbeatMs, electionTimeoutMinMs, electionTimeoutMaxMs };
    const directories = this.#context.directories.map((directory) => ({ url: directory }));
    return {
      ...rest,
      joinUrls: [],
      config: { cluster: CLUSTER, nodes: [{ id: host.id, url }], directories, ...timing },
    };
  }
}
