/** The simulated person who operates the cluster: changes its members, and sends requests to its leader. */

import { ConclaveError } from "../../../src/base/errors.ts";
import { Client } from "../../../src/features/client.ts";
import { type Configuration, getConfiguration, isJoint, type Raft } from "../../../src/raft/index.ts";
import {
  type MembershipChange,
  NODE_ACTOR,
  type NodeMessage,
  nodeProtocol,
} from "../../../src/transport/protocol/node.ts";
import type { Prng } from "../engine/prng.ts";
import type { ExpectedEndState } from "./expected-end-state.ts";
import { createActorSystem, startClientProcess } from "./external-clients.ts";
import { CLUSTER, type ClusterContext } from "./settings.ts";

/** The part of a simulated cluster that the operator uses. */
export interface ManagedCluster {
  readonly ids: readonly string[];
  readonly leader: string | null;
  readonly rafts: ReadonlyMap<string, Raft>;
  readonly endState: ExpectedEndState;
  readonly canAddHost: boolean;
  readonly isFounded: boolean;
  getUrl(id: string): string;
  canLoseData(id: string): boolean;
  addHost(): string;
  start(id: string): void;
  addAgain(id: string): void;
}

/** Larger clusters are slower to simulate, and reveal no more bugs. */
const MAX_MEMBERS = 7;
const TIMEOUT_MS = 3_000;
const REQUEST_TIMEOUT_MS = 1_000;
const MAX_PRIORITY = 2;
/**
 * The probability that a change targets the leader. Otherwise it targets a random voter, which might also be the
 * leader.
 */
const LEADER_SHARE = 0.3;

const CHANGES = [
  "join",
  "add",
  "replace",
  "remove",
  "demote",
  "promote",
  "set-priority",
  "add-again",
  "transfer-leadership",
] as const;

export class Operator {
  readonly #context: ClusterContext;
  readonly #cluster: ManagedCluster;
  #pendingChanges = 0;

  constructor(context: ClusterContext, cluster: ManagedCluster) {
    this.#context = context;
    this.#cluster = cluster;
  }

  get isChangePending(): boolean {
    return this.#pendingChanges > 0;
  }

  /** Asks a node for an administrative action. Ignores the response. */
  request(id: string, message: Extract<NodeMessage, { type: "transfer" | "compare" }>): void {
    const { report } = this.#context;
    const process = startClientProcess(this.#context, "operator");
    const node = createActorSystem(process, report).ref(`${this.#cluster.getUrl(id)}/${NODE_ACTOR}`, nodeProtocol);
    const exit = (): void => process.kill(true);
    node.ask(message, { timeoutMs: REQUEST_TIMEOUT_MS }).then(exit, exit);
  }

  /** Starts a random change, and returns its description, or null if it is not possible now. */
  changeMembers(prng: Prng): string | null {
    const { leader, rafts, ids, endState } = this.#cluster;
    const raft = leader === null ? undefined : rafts.get(leader);
    if (leader === null || raft === undefined || this.isChangePending || !this.#cluster.isFounded) return null;
    const configuration = getConfiguration(raft);
    const { members } = configuration;
    const change = prng.pick(CHANGES);
    switch (change) {
      case "join":
        return this.#canGrow(configuration) ? `join ${this.#addHost(true)}` : null;
      case "add":
        return this.#canGrow(configuration) ? this.#add(prng) : null;
      case "replace":
        return this.#replace(this.#pickVoter(configuration, leader, prng, 1));
      case "remove":
      case "demote": {
        const id = this.#pickVoter(configuration, leader, prng, prng.chance(0.2) ? 2 : 3);
        return id === null ? null : this.#change([{ type: change, id }], `${change} ${id}`);
      }
      case "promote": {
        const learners = members.filter(({ role, promotion }) => role === "learner" && promotion === null);
        if (learners.length === 0) return null;
        const { id } = prng.pick(learners);
        return this.#change([{ type: change, id }], `${change} ${id}`);
      }
      case "set-priority": {
        const { id } = prng.pick(members);
        const priority = prng.below(MAX_PRIORITY + 1);
        return this.#change([{ type: change, id, priority }], `set the priority of ${id} to ${priority}`);
      }
      case "add-again": {
        const removed = ids.filter((id) => endState.isRemoved(id));
        if (removed.length === 0 || !this.#canGrow(configuration)) return null;
        const id = prng.pick(removed);
        this.#cluster.addAgain(id);
        return `add ${id} again`;
      }
      case "transfer-leadership": {
        const { id } = prng.pick(members);
        this.#call((client) => client.cluster.transferLeadership(id, { timeoutMs: TIMEOUT_MS }));
        return `transfer leadership to ${id}`;
      }
    }
  }

  #canGrow({ members }: Configuration): boolean {
    return members.length < MAX_MEMBERS && this.#cluster.canAddHost;
  }

  /**
   * Picks a voter to remove, demote or replace. Returns null if fewer than `minRemaining` voters would remain, or if
   * the cluster could not continue.
   */
  #pickVoter(configuration: Configuration, leader: string, prng: Prng, minRemaining: number): string | null {
    const { members } = configuration;
    const isStable = !isJoint(configuration) && members.every(({ promotion }) => promotion === null);
    const voters = members.filter(({ role }) => role === "voter").map(({ id }) => id);
    if (!isStable || voters.length <= minRemaining) return null;
    if (members.some(({ id }) => !this.#cluster.canLoseData(id))) return null;
    return prng.chance(LEADER_SHARE) ? leader : prng.pick(voters);
  }

  #addHost(isStarted: boolean): string {
    const id = this.#cluster.addHost();
    if (isStarted) this.#cluster.start(id);
    return id;
  }

  #add(prng: Prng): string {
    const id = this.#addHost(false);
    const votes = prng.chance(0.7);
    const change: MembershipChange = { type: "add", id, url: this.#cluster.getUrl(id), votes, priority: 0 };
    return this.#change([change], `add ${id} as a ${votes ? "voter" : "learner"}`, id);
  }

  #replace(id: string | null): string | null {
    if (id === null || !this.#cluster.canAddHost) return null;
    const by = this.#addHost(false);
    return this.#change([{ type: "replace", id, by, url: this.#cluster.getUrl(by) }], `replace ${id} by ${by}`, by);
  }

  /** @param newNode a node that is started after the change was committed or rejected */
  #change(changes: readonly MembershipChange[], description: string, newNode?: string): string {
    const startNewNode = (): void => {
      if (newNode !== undefined) this.#cluster.start(newNode);
    };
    this.#call((client) => client.cluster.change(changes, { timeoutMs: TIMEOUT_MS }).finally(startNewNode));
    return description;
  }

  #call(call: (client: Client) => Promise<void>): void {
    const { report, directories } = this.#context;
    const process = startClientProcess(this.#context, "operator");
    const nodes = this.#cluster.ids.map((id) => this.#cluster.getUrl(id));
    const options = { directories, nodes, cluster: CLUSTER, timeoutMs: TIMEOUT_MS };
    this.#pendingChanges++;
    call(new Client(options, process.environment))
      .catch((error: unknown) => {
        if (!(error instanceof ConclaveError)) report("no-unexpected-error", `the operator failed: ${String(error)}`);
      })
      .finally(() => {
        this.#pendingChanges--;
        process.kill(true);
      });
  }
}
