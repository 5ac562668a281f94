/** The operations on a node between its turns: its start and its stop, and the decisions about links. */

import { sleep } from "../base/async/wait.ts";
import { ConclaveError, messageOf } from "../base/errors.ts";
import { getConfiguration, getVoters, hasQuorum } from "../raft/index.ts";
import { normalizeUrl } from "../transport/actor-system/index.ts";
import type { Hello, LinkRejection } from "../transport/link/index.ts";
import { getLeaderView, type NodeContext } from "./context.ts";
import { keepsVote, leaveCluster } from "./discovery/departure.ts";
import { announceState } from "./eligibility.ts";
import type { Maintenance } from "./maintenance.ts";
import { verifyLink } from "./membership/verify-link.ts";
import type { Reports } from "./monitoring/reports.ts";
import type { NodeParts } from "./parts.ts";

const TRANSFER_POLL_MS = 2;
const TRANSFER_RETRY_MS = 100;

export class NodeControls {
  readonly #context: NodeContext;
  readonly #parts: NodeParts;
  readonly #maintenance: Maintenance;
  readonly #reports: Reports;
  readonly #onFatal: (error: ConclaveError) => void;
  #leaving: Promise<void> | null = null;

  constructor(
    context: NodeContext,
    parts: NodeParts,
    maintenance: Maintenance,
    reports: Reports,
    onFatal: (error: ConclaveError) => void,
  ) {
    this.#context = context;
    this.#parts = parts;
    this.#maintenance = maintenance;
    this.#reports = reports;
    this.#onFatal = onFatal;
  }

  start(): void {
    const { membership, conflicts, announcer, discovery, stallDetector, diskQuota, verifier } = this.#parts;
    membership.start();
    conflicts.start();
    announcer.start();
    void discovery?.start();
    stallDetector.start();
    diskQuota.measure();
    verifier.start();
    announceState(this.#context);
    this.#maintenance.start();
    this.#context.requestApply();
  }

  get keepsVote(): boolean {
    return keepsVote(this.#context);
  }

  /** See `leaveCluster`. Calls that overlap share one attempt. */
  async leave(): Promise<void> {
    const { discovery, addresses } = this.#parts;
    if (discovery === null) return;
    this.#leaving ??= leaveCluster(this.#context, discovery, addresses).then(() => {
      this.#leaving = null;
    });
    await this.#leaving;
  }

  /** Resolves when another node leads, an election timeout has passed, or no other node can be elected. */
  async #transferLeadership(): Promise<void> {
    const { clock, raft, submit } = this.#context;
    const endMs = clock.nowMs() + raft.config.electionTimeoutMaxMs;
    for (let retryMs = 0; this.#canTransfer && clock.nowMs() < endMs; await sleep(clock, TRANSFER_POLL_MS)) {
      if (clock.nowMs() < retryMs) continue;
      // The Raft core ignores this input during a transfer. The input is repeated because a transfer fails if its target
      // stops too.
      submit({ type: "transfer", to: null });
      retryMs = clock.nowMs() + TRANSFER_RETRY_MS;
    }
  }

  /** Whether this node leads, and another voter and a quorum that could elect it are connected. */
  get #canTransfer(): boolean {
    const { raft, peers, state } = this.#context;
    if (raft.role.name !== "leader" || !state.may("campaign")) return false;
    const configuration = getConfiguration(raft);
    const hasSuccessor = getVoters(configuration).some((id) => peers.isLinked(id));
    return hasSuccessor && hasQuorum(configuration, peers.isPresent);
  }

  /** Rejects new commands, and transfers leadership or writes a last snapshot. */
  async prepareToStop(): Promise<void> {
    this.#context.state.stepService("close");
    await this.#transferLeadership();
    const { admission, proposals, snapshots } = this.#parts;
    if (!admission.isDiskFull()) await snapshots.prepareToStop(() => proposals.pendingCount > 0);
  }

  /**
   * Stops the node. No timer fires after this, and the results of pending writes are ignored.
   *
   * @param failure why the node stops by itself
   */
  stop(failure: ConclaveError | null = null): void {
    const { raft, state } = this.#context;
    const { reads, polls, softStates, proposals } = this.#parts;
    if (state.isStopped) return;
    state.stepService("stop");
    this.#reports.handleStop(failure);
    for (const part of Object.values(this.#parts)) if (part !== null && "stop" in part) part.stop();
    for (const softState of softStates) softState.handleStop?.();
    if (failure === null) return;
    // The connections stay open after a failure, so the clients need a response to try another node.
    const error = new ConclaveError("UNREACHABLE", `${raft.config.id} has stopped with ${failure.code}.`);
    reads.rejectAll(error);
    polls.rejectAll(error);
    for (const softState of softStates) softState.handleStepDown(error);
    proposals.abandon();
  }

  /** Stops the node, and reports the error to the program. */
  fail(error: unknown): void {
    if (this.#context.state.isStopped) return;
    const failure = error instanceof ConclaveError ? error : new ConclaveError("DISK_FAILED", messageOf(error));
    this.stop(failure);
    this.#onFatal(failure);
  }

  /** Resolves when a node that has stopped no longer changes its snapshots and payload files. */
  whenIdle(): Promise<void> {
    return this.#parts.snapshots.whenIdle();
  }

  /** Tells the other nodes that this disk is full or has space again. A leader with a full disk transfers leadership. */
  setDiskFull(isFull: boolean): void {
    const { raft, peers, submit, requestApply } = this.#context;
    this.#parts.admission.setDiskFull(raft.config.id, isFull);
    for (const peer of peers.all) peers.send(peer, { type: "disk-full", isFull });
    if (isFull) this.#parts.snapshots.trimLog();
    if (isFull && raft.role.name === "leader") submit({ type: "transfer", to: null });
    requestApply();
  }

  /**
   * Returns the URL at which this node relays a client that asks for another node; null unless that node is a connected
   * member, or the leader. A client therefore can't make this node dial any other address.
   */
  findMemberUrl(target: string | undefined): string | null {
    if (target === undefined || target === this.#context.url) return null;
    const { leader } = getLeaderView(this.#context);
    const member = [leader, ...this.#parts.membership.views].find((one) => one && normalizeUrl(one.url) === target);
    return (member && this.#context.peers.get(member.id)?.url) ?? null;
  }

  async verifyLink(hello: Hello, dialedUrl: string | null): Promise<LinkRejection | null> {
    return verifyLink(this.#context, this.#parts.conflicts, hello, dialedUrl);
  }
}
