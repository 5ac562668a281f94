/** Requests to transfer leadership, until another node leads or the transfer has failed. */

import { busy, ConclaveError, invalidArgument } from "../../platform/errors.ts";
import { findMember, getConfiguration } from "../../raft/index.ts";
import type { Answer } from "../../transport/mailbox/index.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";

const MAX_REQUESTS = 100;
const RETRY_MS = 100;

export class TransferRequests {
  readonly #context: NodeContext;
  readonly #admission: Admission;
  #waiting: { readonly to: string | null; readonly answer: Answer<NodeAnswer> }[] = [];

  constructor(context: NodeContext, admission: Admission) {
    this.#context = context;
    this.#admission = admission;
  }

  /**
   * @param to null for the node that has the most complete log
   * @throws ConclaveError `NOT_LEADER`, `INVALID_ARGUMENT`, `BUSY`
   */
  add(to: string | null, answer: Answer<NodeAnswer>): void {
    const { raft, submit } = this.#context;
    this.#admission.checkLeadership();
    if (to === raft.config.id) {
      answer.ok({ type: "done" });
      return;
    }
    const target = to === null ? null : findMember(getConfiguration(raft), to);
    if (target === undefined) throw invalidArgument(`${to} is not a member.`);
    if (target?.role === "learner") {
      throw invalidArgument(`${to} is a learner and cannot lead. Promote it first.`);
    }
    if (this.#waiting.length >= MAX_REQUESTS) throw busy("Leadership is being transferred.", RETRY_MS);
    this.#waiting.push({ to, answer });
    submit({ type: "transfer", to });
  }

  /** Called at every maintenance, and after a failure. @param hasFailed the core has reported that the transfer has failed */
  settle(hasFailed: boolean): void {
    const { role, ineligible, linked } = this.#context.raft;
    const isLeader = role.name === "leader";
    if (this.#waiting.length === 0 || (isLeader && !hasFailed)) return;
    for (const { to, answer } of this.#waiting.splice(0)) {
      const unready = [...ineligible].find((id) => linked.has(id) && (to === null || id === to));
      if (!isLeader) answer.ok({ type: "done" });
      else if (unready !== undefined) answer.fail(busy(`${unready} is not ready to lead.`, RETRY_MS));
      else {
        const message = "The other node is not connected, or was not elected in time.";
        answer.fail(new ConclaveError("TRANSFER_FAILED", message));
      }
    }
  }
}
