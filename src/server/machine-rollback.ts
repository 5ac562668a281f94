/**
 * Keeps the cluster running when programs go back to an older version of a machine. Such a program can't apply the log,
 * which has commands of the newer one. It needs a snapshot in which the machine has gone back, too, or is suspended.
 *
 * A member asks the others for that snapshot (`state-repair.ts`), and the leader decides in `checkCanRun`. The only
 * member of a cluster has no others to ask, so it writes that snapshot whenever it stops. `machine-activation.ts` resumes
 * suspended machines.
 */

import type { Replica, SupportedMachine } from "../machine/index.ts";
import { machineMissing } from "../machine/typed/versions.ts";
import { busy, ConclaveError, invalidArgument } from "../platform/errors.ts";
import { sleep } from "../platform/runtime/abort.ts";
import type { Raft } from "../raft/index.ts";
import type { Answer, Peer } from "../transport/mailbox/index.ts";
import type { Applied, Payload } from "../transport/protocol/entry.ts";
import type { SuspensionCause } from "../transport/protocol/machine-entries.ts";
import type { NodeAnswer } from "../transport/protocol/node.ts";
import { isAlone, type NodeContext } from "./context.ts";
import type { MachineActivation } from "./machine-activation.ts";
import type { Proposals } from "./requests/proposals.ts";
import type { Reads } from "./requests/reads.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";
import { explainMissing } from "./snapshots/state-repair.ts";

type RollbackContext = Pick<NodeContext, "clock" | "raft" | "replica" | "health" | "onEvent">;

interface RollbackParts {
  readonly activation: MachineActivation;
  readonly proposals: Pick<Proposals, "propose">;
  readonly reads: Pick<Reads, "rejectAll">;
  readonly snapshots: Pick<Snapshots, "take">;
}

type ActiveMachine = SupportedMachine & { readonly active: number };
type Switch = Extract<Payload, { type: "activate" | "suspend" }>;

const RETRY_MS = 50;

/**
 * Checks the state with which a node starts. A program without any version of a machine leaves the data to another
 * process, unless that machine was suspended for more than a restart.
 *
 * @throws ConclaveError `MACHINE_MISSING`
 */
export function checkMachinesOfOnlyMember(raft: Raft, { missing, suspended, supported }: Replica): void {
  const unknown = suspended.find(({ name, cause }) => cause === "stop" && !supported.some((one) => one.name === name));
  const error = missing ?? (unknown === undefined ? null : machineMissing(unknown));
  if (error !== null && isAlone(raft)) throw explainMissing(error, true);
}

export class MachineRollback {
  readonly #context: RollbackContext;
  readonly #parts: RollbackParts;
  /** The suspended machines that were reported. */
  #reported: readonly string[] = [];
  /** The machines that have failed to resume. No request waits for them. */
  readonly #failed = new Set<string>();

  constructor(context: RollbackContext, parts: RollbackParts) {
    this.#context = context;
    this.#parts = parts;
  }

  /**
   * Checks that the program of another member can continue from the state of this node. If it can't, the leader lets
   * the machine go back to a version that the member has. Without a `downgrade` it suspends the machine, but only if
   * the cluster needs that member for its majority.
   *
   * @param index the entry at which the member has stopped
   * @throws ConclaveError `BUSY` if the member has to ask again; `MACHINE_MISSING` if it has to stop
   */
  checkCanRun({ hello: { name: id } }: Peer, index: number): void {
    const { raft, replica } = this.#context;
    const { activation, proposals } = this.#parts;
    const versions = activation.versionsOf(id);
    if (versions === undefined || replica.appliedIndex < index) throw busy("This node is behind.", RETRY_MS);
    const lacking = this.#active.filter(({ name, active }) => versions.get(name)?.includes(active) !== true);
    if (lacking.length === 0) return;
    if (raft.role.name === "leader" && replica.appliedIndex >= raft.role.noopIndex && activation.knowsConnected) {
      const entries = lacking.map((machine) => this.#findWayBack(machine, versions.get(machine.name) ?? []));
      for (const entry of entries) if (activation.addProposal(entry)) proposals.propose(entry);
    }
    throw busy("The leader has to take a machine back to an older version, or suspend it.", RETRY_MS);
  }

  /** Handles the request of an operator. @throws ConclaveError `INVALID_ARGUMENT`, `BUSY` */
  setSuspended(name: string, isSuspended: boolean, peer: Peer | null, answer: Answer<NodeAnswer>): void {
    const { raft, replica } = this.#context;
    if (raft.role.name === "leader" && replica.appliedIndex < raft.role.noopIndex) {
      throw busy("The leader is behind.", RETRY_MS);
    }
    const entry = this.#getRequested(name, isSuspended);
    const { proposals, snapshots } = this.#parts;
    const fail: typeof answer.fail = (error) => answer.fail(error);
    // A program without the machine needs that snapshot, and may be started right after the answer.
    const ok = (done: NodeAnswer): void => void snapshots.take().then(() => answer.ok(done), fail);
    if (entry === null) answer.ok({ type: "done" });
    else proposals.propose(entry, isSuspended ? { ok, fail } : answer, peer);
  }

  /** Lets the only member leave data with which a program can start that has an older version of a machine. */
  async prepareToStop(): Promise<void> {
    const { clock, raft, health } = this.#context;
    const { proposals, reads, snapshots } = this.#parts;
    const upgraded = this.#active.filter(
      ({ versions, active, isBuiltIn }) => !isBuiltIn && Math.min(...versions) < active,
    );
    if (upgraded.length === 0 || !isAlone(raft) || raft.role.name !== "leader" || health.divergedAt !== null) return;
    health.pause = "stopping";
    reads.rejectAll(busy("The node is stopping.", RETRY_MS));
    const suspend = (machine: ActiveMachine): Promise<unknown> =>
      new Promise((end) => proposals.propose(suspensionOf(machine, "stop"), { ok: end, fail: end }));
    const waiting = new AbortController();
    const timeout = sleep(clock, raft.config.electionTimeoutMaxMs, waiting.signal).then(() => null);
    const isApplied = (await Promise.race([Promise.all(upgraded.map(suspend)), timeout])) !== null;
    waiting.abort();
    if (isApplied) await snapshots.take().catch(() => {}); // The writer has reported it.
  }

  handleApplied({ entry, hasEffect }: Extract<Applied, { type: "machine-switched" }>): void {
    const { health, onEvent } = this.#context;
    if (health.pause === "stopping") return;
    const { name, version } = entry;
    const from = "cause" in entry ? undefined : entry.from;
    if (hasEffect && from !== undefined) onEvent({ type: "machine-activated", name, version, from });
    // Then a start needs neither the previous version, nor the `upgrade` or `downgrade` as they are now.
    const isPlain = hasEffect && !("cause" in entry) && version === (from ?? 1);
    if (!isPlain) this.#parts.snapshots.take().catch(() => {});
    if (!hasEffect && from !== undefined) this.#failed.add(name);
    this.update();
  }

  /** Reports suspended machines. Holds requests back while those resume that were suspended only for a restart. */
  update(): void {
    const { raft, replica, health, onEvent } = this.#context;
    const { suspended } = replica;
    const canResume = suspended.some(
      (one) => one.cause === "stop" && !this.#failed.has(one.name) && this.#parts.activation.toResume(one) !== null,
    );
    health.pause = canResume && isAlone(raft) ? "resuming" : null;
    if (health.pause !== null) return;
    for (const { name, version, cause } of suspended) {
      if (!this.#reported.includes(name)) onEvent({ type: "machine-suspended", name, version, cause });
    }
    this.#reported = suspended.map(({ name }) => name);
  }

  get #active(): ActiveMachine[] {
    return this.#context.replica.supported.filter((machine): machine is ActiveMachine => machine.active !== null);
  }

  /** @param versions those that the member has @throws ConclaveError `MACHINE_MISSING` */
  #findWayBack(machine: ActiveMachine, versions: readonly number[]): Switch {
    const { activation } = this.#parts;
    const { name, active: from, oldest = from } = machine;
    const version = machine.versions.find((one) => one < from && one >= oldest && versions.includes(one));
    if (version !== undefined && activation.canActivate({ name, version, from })) {
      return { type: "activate", name, version, from };
    }
    if (machine.isBuiltIn !== true && !activation.hasQuorumWith({ name, version: from }))
      return suspensionOf(machine, "version");
    throw new ConclaveError("MACHINE_MISSING", `The cluster keeps version ${from} of machine "${name}".`);
  }

  /** Returns null if the machine is as requested. */
  #getRequested(name: string, isSuspended: boolean): Switch | null {
    const suspended = this.#context.replica.suspended.find((one) => one.name === name);
    const active = this.#active.find((one) => one.name === name && one.isBuiltIn !== true);
    if (active !== undefined) return isSuspended ? suspensionOf(active, "operator") : null;
    if (suspended === undefined)
      throw invalidArgument(`No program has added a machine named ${JSON.stringify(name)} to the cluster.`);
    const { version } = suspended;
    if (isSuspended) return { type: "suspend", name, version, oldest: version, cause: "operator" };
    const resumption = this.#parts.activation.toResume(suspended);
    if (resumption !== null) return { type: "activate", ...resumption };
    const needed = `a majority of the members has to run a program with version ${suspended.versions.join(" or ")}`;
    throw invalidArgument(`Machine "${name}" can't resume: ${needed}.`);
  }
}

const suspensionOf = ({ name, active, oldest = active }: ActiveMachine, cause: SuspensionCause): Switch => ({
  type: "suspend",
  name,
  version: active,
  oldest,
  cause,
});
