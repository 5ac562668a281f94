/**
 * Writes to the log which client processes have ended, so that their leases and jobs end without waiting for a timeout.
 * A lost link does not prove that a process has ended, and only starts a check. The proof comes from `ProcessWatch`,
 * and never from a client.
 */

import type { NodeContext } from "./context.ts";
import type { Proposals } from "./requests/proposals.ts";

const MAX_PER_ENTRY = 1_000;

export class EndedProcesses {
  readonly #context: NodeContext;
  readonly #proposals: Pick<Proposals, "propose">;
  #isPending = false;
  /**
   * The most recent term in which this node has proposed its first tick (see `ticker.ts`). Other entries have to wait
   * for that tick.
   */
  #tickedTerm = 0;

  constructor(context: NodeContext, proposals: Pick<Proposals, "propose">) {
    this.#context = context;
    this.#proposals = proposals;
    if (context.processes !== undefined) context.processes.onEnd = () => this.#propose();
  }

  /**
   * Proposes the entry for the ended processes. Called at each maintenance of a leader, after its first tick is
   * proposed.
   */
  run(): void {
    this.#tickedTerm = this.#context.raft.term;
    this.#propose();
  }

  handleLinkLost(): void {
    void this.#context.processes?.look();
  }

  stop(): void {
    this.#context.processes?.close();
  }

  #propose(): void {
    const { processes, raft, state } = this.#context;
    if (processes === undefined || processes.ended.size === 0 || this.#isPending) return;
    if (raft.role.name !== "leader" || raft.term !== this.#tickedTerm || state.isStopped) return;
    const ids = [...processes.ended].slice(0, MAX_PER_ENTRY);
    const ok = (): void => {
      this.#isPending = false;
      for (const id of ids) processes.forget(id);
      this.#propose();
    };
    // After a failure, the next call of `run` tries again.
    const fail = (): void => {
      this.#isPending = false;
    };
    this.#isPending = true;
    this.#proposals.propose({ type: "end-processes", ids }, { ok, fail });
  }
}
