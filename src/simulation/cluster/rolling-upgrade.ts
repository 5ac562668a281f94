/** A rolling upgrade: the founding members start with an old version of the program, and are restarted one by one. */

import type { StateMachine } from "../../machine/index.ts";
import type { ClusterContext } from "./settings.ts";

/** All nodes are upgraded by then. */
const UPGRADE_MS_MAX = 2_500;

export class RollingUpgrade {
  readonly #context: ClusterContext;
  readonly #createMachine: () => StateMachine;
  readonly #createOldMachine: (() => StateMachine) | null;
  /** The times at which nodes are upgraded that still run the old version. */
  readonly #upgradesMs = new Map<string, number>();

  /** @param createOldMachine null if all nodes start with the new version */
  constructor(
    context: ClusterContext,
    createMachine: () => StateMachine,
    createOldMachine: (() => StateMachine) | null,
  ) {
    this.#context = context;
    this.#createMachine = createMachine;
    this.#createOldMachine = createOldMachine;
  }

  /** @param restart called when it is time to upgrade the node */
  schedule(id: string, restart: () => void): void {
    this.useOldVersion(id, this.#context.prng.between(0, UPGRADE_MS_MAX), restart);
  }

  /**
   * Makes a node start with the old version for some time. Returns false if there is none.
   *
   * @param restart called when it is time to upgrade the node
   */
  useOldVersion(id: string, forMs: number, restart: () => void): boolean {
    const { scheduler } = this.#context;
    if (this.#createOldMachine === null) return false;
    this.#upgradesMs.set(id, scheduler.nowMs + forMs);
    scheduler.schedule(forMs, "workload", null, restart);
    return true;
  }

  /** Makes a node use the new version from its next start on, even if it is not time yet. */
  upgradeNow(id: string): void {
    this.#upgradesMs.delete(id);
  }

  /** Returns true if a node that starts now uses the old version. */
  isOld(id: string): boolean {
    return this.#context.scheduler.nowMs < (this.#upgradesMs.get(id) ?? 0);
  }

  createMachine(id: string): StateMachine {
    return this.#createOldMachine !== null && this.isOld(id) ? this.#createOldMachine() : this.#createMachine();
  }
}
