/** The work in the turn of a node that is not Raft: limits, revoked secrets, events and monitoring. See `node.ts`. */

import type { Effects, Entry } from "../raft/index.ts";
import type { Revocation } from "../security/rights.ts";
import type { Applied } from "../transport/protocol/outcome.ts";
import { getLeaderView, type NodeContext } from "./context.ts";
import type { Maintenance } from "./maintenance.ts";
import type { Reports } from "./monitoring/reports.ts";
import { type NodeParts, rejectSecrets } from "./parts.ts";
import { addRevocation } from "./recovery.ts";
import { notLeader } from "./requests/admission.ts";

export class TurnHooks {
  readonly #context: NodeContext;
  readonly #parts: NodeParts;
  readonly #maintenance: Maintenance;
  readonly #reports: Reports;
  /** The revocations in entries of the log that are not applied yet. */
  readonly #revocations: Revocation[] = [];

  constructor(context: NodeContext, parts: NodeParts, maintenance: Maintenance, reports: Reports) {
    this.#context = context;
    this.#parts = parts;
    this.#maintenance = maintenance;
    this.#reports = reports;
  }

  /** Returns the function to call when the write is durable. */
  beforeWrite(entries: readonly Entry[]): () => void {
    const { clock, recorder } = this.#context;
    const { admission, leaderClocks } = this.#parts;
    const startMs = clock.nowMs();
    const bytes = admission.addWrite(entries);
    leaderClocks.handleEntries(entries);
    for (const entry of entries) addRevocation(this.#revocations, entry);
    return () => {
      recorder.observeFlush(clock.nowMs() - startMs);
      admission.completeWrite(bytes);
    };
  }

  /**
   * Runs before any message of the step leaves the node. Returns whether the parts that depend on the replicated state
   * have to run.
   */
  afterStep({ events }: Effects): boolean {
    const { state, onEvent } = this.#context;
    const { stallDetector, transfers, softStates } = this.#parts;
    const stateInStep = state.service;
    stallDetector.run();
    // A follower rejects a revoked secret as soon as its log has the revocation, because it might be elected, and accept
    // commands, before it applies that entry. The leader waits until it has applied the entry, so that a client that
    // revokes its own secret still gets the response.
    if (this.#revocations.length > 0 && !this.#isLeader) {
      rejectSecrets(this.#context, softStates, this.#revocations.splice(0));
    }
    for (const event of events) {
      onEvent(event);
      transfers.handleEvent(event);
      if (event.type !== "stepped-down") continue;
      for (const softState of softStates) softState.handleStepDown(notLeader(getLeaderView(this.#context)));
    }
    const hasMaintained = this.#maintenance.run();
    // The core learns only in the next step that the service state has changed in this turn.
    if (state.service === stateInStep) this.#assertAllowed(events);
    return hasMaintained || events.length > 0;
  }

  /** Checks a step against `ALLOWED` in `node-state.ts`. */
  #assertAllowed(events: Effects["events"]): void {
    const { raft, state } = this.#context;
    if (raft.role.name !== "follower") state.assert("campaign");
    if (events.some((event) => event.type === "vote-response-sent" && event.rejection === null)) state.assert("vote");
    if (this.#parts.reads.hasWork) state.assert("respond");
  }

  /** Runs for each applied entry. */
  afterEntry(entry: Entry, applied: Applied | null): void {
    const { raft, replicated, onEvent, requestMaintenance } = this.#context;
    const { quota, diskQuota, machineWarnings, snapshots, stateCheck } = this.#parts;
    quota.handleApplied(applied);
    machineWarnings.handleApplied(entry, replicated.warnings);
    if (raft.role.name === "leader" && entry.index + 1 === raft.role.noopIndex) requestMaintenance();
    if (applied?.type === "quota-set") this.#maintenance.request();
    if (applied?.type === "disk-quota-set") diskQuota.resetProposal();
    stateCheck.handleApplied(entry, applied?.type === "comparing");
    if (applied?.type === "sessions-expired" && applied.count > 0) {
      onEvent({ type: "sessions-expired", count: applied.count });
    }
    if (applied?.type === "secret-revoked") this.#handleRevocation(applied.revocation);
    if (applied?.type === "version-activated" && !applied.isNewCluster) {
      onEvent({ type: "version-activated", version: applied.version });
      snapshots.writeSoon(); // No later start then needs the rules of the old version.
    }
  }

  #handleRevocation(revocation: Revocation): void {
    const at = this.#revocations.findIndex(({ id }) => id === revocation.id);
    if (at >= 0) this.#revocations.splice(at, 1);
    rejectSecrets(this.#context, this.#parts.softStates, [revocation]);
  }

  /** Runs after the last entry that a turn applies. */
  afterApply(): void {
    const { admission, sessions, quota, ticker } = this.#parts;
    quota.run();
    if (this.#isLeader) ticker.run();
    if (!admission.canCommit && sessions.isOpening) sessions.rejectOpening(admission.diskFullError());
  }

  afterTurn(mayHaveChanged: boolean): void {
    const { applier, slowReplication, watermarks, readiness } = this.#parts;
    if (this.#isLeader) slowReplication.run();
    watermarks.run();
    readiness.run();
    if (readiness.hasCaughtUp && applier.isCurrent) this.#context.state.stepService("caught-up");
    this.#reports.record();
    if (mayHaveChanged) this.#context.onTurn?.();
  }

  get #isLeader(): boolean {
    return this.#context.raft.role.name === "leader";
  }
}
