/** Checks each process of a node when its `/readyz` first responds with 200. */

import type { Environment, HttpHandler } from "../../../src/base/environment.ts";
import { findMember } from "../../../src/raft/index.ts";
import type { Host } from "../cluster/host.ts";
import type { ReportViolation } from "../invariants.ts";
import type { RaftChecker } from "./raft-checker.ts";

/** A process that has not been ready yet. */
interface Starting {
  /** The highest commit index of any node when the process started, and the term of the node that had this index. */
  readonly committed: { readonly index: number; readonly term: number };
}

const REQUEST = { query: new URLSearchParams(), host: "", origin: null, body: "" };

export class ReadinessChecker {
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #raftChecker: RaftChecker;
  readonly #report: ReportViolation;
  readonly #starting = new Map<string, Starting>();
  readonly #handlers = new Map<string, HttpHandler | undefined>();

  constructor(hosts: ReadonlyMap<string, Host>, raftChecker: RaftChecker, report: ReportViolation) {
    this.#hosts = hosts;
    this.#raftChecker = raftChecker;
    this.#report = report;
  }

  /**
   * Returns the environment for a new process of a node. Through it, the checker gets the node's handler of `/readyz`.
   */
  observe(id: string, environment: Environment): Environment {
    let committed = { index: 0, term: 0 };
    for (const { raft } of this.#hosts.values()) {
      if (raft !== null && raft.commitIndex > committed.index) committed = { index: raft.commitIndex, term: raft.term };
    }
    const starting: Starting = { committed };
    this.#handlers.delete(id);
    this.#starting.set(id, starting);
    const { connect, listen } = environment.network;
    const listenForHandler: typeof listen = (options, accept) => {
      this.#handlers.set(id, options.handlers?.["/readyz"]);
      return listen(options, accept);
    };
    return { ...environment, network: { connect, listen: listenForHandler } };
  }

  isReady(id: string): boolean {
    const response = this.#handlers.get(id)?.respond(REQUEST);
    return response !== undefined && !(response instanceof Promise) && response.status !== 503;
  }

  /** Called after each event of a process. */
  check(id: string): void {
    const starting = this.#starting.get(id);
    const host = this.#hosts.get(id);
    if (starting === undefined || host?.raft == null || !this.isReady(id)) return;
    this.#starting.delete(id);
    const { raft, durableLog } = host;
    const { configuration } = this.#raftChecker;
    const member = configuration === null ? undefined : findMember(configuration, id);
    // A ready node might not know yet that it was removed, or that its leader was replaced. Both checks allow that.
    if (configuration === null || (member !== undefined && member.incarnation !== raft.config.incarnation)) {
      this.#report("ready-means-safe", `${id} is ready, but the committed members do not have it with this disk`);
    }
    const { index, term } = starting.committed;
    if (raft.term >= term && durableLog.lastIndex < index) {
      this.#report("ready-means-safe", `${id} is ready without entry ${index}, which was committed before its start`);
    }
  }
}
