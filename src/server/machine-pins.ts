/**
 * Handles the commands with which an operator pins a machine at a version, removes it, or unpins it. Nothing else takes
 * a machine back.
 *
 * An older program can't apply the log before a pin. So each node that applies a pin replaces that log by a snapshot.
 * The older program starts from this snapshot, and a new member receives it.
 */

import { busy, invalidArgument } from "../platform/errors.ts";
import { sleep } from "../platform/runtime/abort.ts";
import { getConfiguration } from "../raft/index.ts";
import type { Answer, Peer } from "../transport/mailbox/index.ts";
import type { Applied } from "../transport/protocol/entry.ts";
import { NO_VERSION, type Pin } from "../transport/protocol/machine-entries.ts";
import type { NodeAnswer } from "../transport/protocol/node.ts";
import type { NodeContext } from "./context.ts";
import type { MachineActivation } from "./machine-activation.ts";
import type { Proposals } from "./requests/proposals.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";

/** A member has this much time for its snapshot, in addition to twice the time that the leader has needed. */
const SNAPSHOT_WAIT_MS = 10_000;
const POLL_MS = 50;

interface PinsParts {
  readonly machineActivation: Pick<MachineActivation, "versionsOf">;
  readonly proposals: Pick<Proposals, "propose">;
  readonly snapshots: Pick<Snapshots, "replaceLog">;
}

export class MachinePins {
  readonly #context: NodeContext;
  readonly #parts: PinsParts;
  /** The entry of the last pin, and whether this node has written its snapshot. */
  #last = { index: 0, isSaved: Promise.resolve(true) };

  constructor(context: NodeContext, parts: PinsParts) {
    this.#context = context;
    this.#parts = parts;
  }

  /** Handles a request to the leader. @throws ConclaveError `INVALID_ARGUMENT`, `MACHINE_FAILED`, `BUSY` */
  handleRequest({ name, version }: Omit<Pin, "from">, peer: Peer | null, answer: Answer<NodeAnswer>): void {
    const { raft, replica } = this.#context;
    if (raft.role.name === "leader" && replica.appliedIndex < raft.role.noopIndex) {
      throw busy("The leader has not applied its log yet.", POLL_MS);
    }
    const pin = { name, version, from: replica.supported.find((one) => one.name === name)?.active ?? NO_VERSION };
    this.#checkDowngrades(pin);
    replica.checkPin(pin);
    new Promise((ok, fail) => this.#parts.proposals.propose({ type: "pin", ...pin }, { ok, fail }, peer))
      .then(() => (version === null ? [] : this.#findUnprepared()))
      .then((unprepared) => answer.ok({ type: "pinned", unprepared }), answer.fail);
  }

  /** Called on every node after the entry at `index`. */
  handleApplied({ entry, hasEffect }: Extract<Applied, { type: "machine-switched" }>, index: number): void {
    const { type, name, version } = entry;
    if (type !== "pin" || !hasEffect) return;
    this.#context.onEvent({ type: "machine-pinned", name, version });
    if (version !== null) this.#last = { index, isSaved: this.#parts.snapshots.replaceLog(index) };
  }

  /** A `downgrade` needs no new version, so some members may lack it. They would stop when they apply the pin. */
  #checkDowngrades({ name, version, from }: Pin): void {
    if (version === null || version === NO_VERSION) return;
    const { raft, peers } = this.#context;
    const lacking = this.#memberIds.filter((id) => {
      const isRunning = id === raft.config.id || peers.isLinked(id);
      const { versions = [], downgrades = [] } = this.#parts.machineActivation.versionsOf(id, name) ?? {};
      const steps = versions.filter((one) => one > version && one <= from);
      return isRunning && versions.includes(from) && !steps.every((one) => downgrades.includes(one));
    });
    if (lacking.length === 0) return;
    throw invalidArgument(
      `Machine "${name}" can't go back from version ${from} to ${version}, because the program of ${lacking.join(", ")} ` +
        `has no "downgrade" for that. Deploy version ${from} with a "downgrade" first. Nothing was changed.`,
    );
  }

  /** Waits for the snapshots after the last pin, and returns the members that have none. */
  async #findUnprepared(): Promise<string[]> {
    const { clock, raft } = this.#context;
    const { index, isSaved } = this.#last;
    const startMs = clock.nowMs();
    await isSaved;
    const endMs = startMs + 2 * (clock.nowMs() - startMs) + SNAPSHOT_WAIT_MS;
    const ids = this.#memberIds;
    const hasSnapshot = await Promise.all(
      ids.map((id) => (id === raft.config.id ? isSaved : this.#waitForSnapshot(id, index, endMs))),
    );
    return ids.filter((_, i) => !hasSnapshot[i]);
  }

  async #waitForSnapshot(id: string, index: number, endMs: number): Promise<boolean> {
    const { clock, peers } = this.#context;
    for (; peers.isLinked(id) && clock.nowMs() < endMs; await sleep(clock, POLL_MS)) {
      const answer = await peers.ask(id, { type: "status" }).catch(() => null);
      if (answer?.type !== "status" || answer.status.failure !== null) break;
      if (answer.status.snapshotIndex >= index) return true;
    }
    return false;
  }

  get #memberIds(): string[] {
    return getConfiguration(this.#context.raft).members.map(({ id }) => id);
  }
}
