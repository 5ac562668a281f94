/**
 * Keeps the requests to transfer leadership, and responds to them when another node leads or the transfer has failed.
 */

import { busy, ConclaveError, invalidArgument } from "../../base/errors.ts";
import { findMember, getConfiguration, type RaftEvent, type TransferFailure } from "../../raft/index.ts";
import type { Responder } from "../../transport/actor-system/index.ts";
import type { NodeResponse } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";

const MAX_REQUESTS = 100;
const RETRY_MS = 100;

export class TransferRequests {
  readonly #context: NodeContext;
  readonly #admission: Admission;
  readonly #waiting: Responder<NodeResponse>[] = [];

  constructor(context: NodeContext, admission: Admission) {
    this.#context = context;
    this.#admission = admission;
  }

  /**
   * @param to null for the node that has the most complete log
   * @throws ConclaveError `NOT_LEADER`, `INVALID_ARGUMENT`, `BUSY`
   */
  add(to: string | null, responder: Responder<NodeResponse>): void {
    const { raft, submit } = this.#context;
    this.#admission.checkLeadership();
    if (to === raft.config.id) {
      responder.ok({ type: "done" });
      return;
    }
    const target = to === null ? null : findMember(getConfiguration(raft), to);
    if (target === undefined) throw invalidArgument(`${to} is not a member.`);
    if (target?.role === "learner") {
      throw invalidArgument(`${to} is a learner and cannot lead. Promote it first.`);
    }
    if (this.#waiting.length >= MAX_REQUESTS) throw busy("Leadership is being transferred.", RETRY_MS);
    this.#waiting.push(responder);
    submit({ type: "transfer", to });
  }

  handleEvent(event: RaftEvent): void {
    if (event.type !== "leadership-transfer-failed" || this.#context.raft.role.name !== "leader") return;
    for (const responder of this.#waiting.splice(0))
      responder.fail(errorOf(event.reason, event.to ?? "The other node"));
  }

  /** Responds to the waiting requests once this node no longer leads. Called at every maintenance. */
  settle(): void {
    if (this.#context.raft.role.name === "leader") return;
    for (const responder of this.#waiting.splice(0)) responder.ok({ type: "done" });
  }
}

function errorOf(reason: TransferFailure, target: string): ConclaveError {
  if (reason === "ineligible") return busy(`${target} is not ready to lead.`, RETRY_MS);
  const problem = reason === "timeout" ? "was not elected in time" : "is not connected";
  return new ConclaveError("TRANSFER_FAILED", `${target} ${problem}. Check that it runs and has caught up.`);
}
