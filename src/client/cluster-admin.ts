/** Administration of the cluster: members, leadership, status, and backups. */

import { ConclaveError, type ErrorCode, hasCode, retryAfterMs } from "../platform/errors.ts";
import { checkNoOptions, checkOptions, type OptionTypes, suggestName } from "../platform/options.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import { normalUrl } from "../transport/mailbox/index.ts";
import type { MembershipChange, MemberView, NodeAnswer, NodeMessage, NodeStatus } from "../transport/protocol/node.ts";
import type { BackupPart, Backups } from "./backups.ts";
import { type CallStart, Calls, OpenCall } from "./call.ts";
import { closedError, invalidArgument, invalidResponse, isTemporaryRejection, toConclaveError } from "./errors.ts";
import type { ConnectedLeader, LeaderTracker } from "./leader-tracker.ts";
import {
  BACKUP_OPTIONS,
  type BackupOptions,
  backOffMs,
  CALL_OPTIONS,
  type CallOptions,
  RETRY_DELAY_MS,
} from "./options.ts";
import { sleep } from "./sleep.ts";

/** The status of a node, or the error if it did not answer. */
export type NodeReport =
  | (NodeStatus & { readonly url: string })
  | { readonly id: string | null; readonly url: string; readonly error: ConclaveError };

type AdminMessage = Extract<NodeMessage, { type: "members" | "compare" | "revoke-key" | "change" | "transfer" }>;

/** With these errors, the leader has done nothing: the request is sent again. */
const NOT_DONE: readonly ErrorCode[] = ["NOT_LEADER", "UNKNOWN_ACTOR", "BUSY", "DISK_FULL", "DIVERGED"];

const STATUS_TIMEOUT_MS = 1_000;

class AdminRequest extends OpenCall<NodeAnswer> {
  readonly message: AdminMessage;
  /** The request was sent and may have taken effect. */
  isUncertain = false;
  /** Why the last leader rejected the request, if a retry may succeed. */
  rejection: ConclaveError | null = null;

  constructor(start: CallStart<NodeAnswer>, message: AdminMessage) {
    super(start);
    this.message = message;
  }
}

export interface ClusterAdminOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly timeoutMs: number;
  readonly callsMax: number;
  readonly backups: Backups;
}

/** Creates the object. The constructor is private, so that the messages between nodes do not become part of the public API. */
export let createClusterAdmin: (options: ClusterAdminOptions) => ClusterAdmin;

/**
 * Administration of the cluster, as `client.cluster`.
 *
 * @example
 * ```ts
 * import type { ClusterAdmin } from "conclave/client";
 *
 * const voters = async (admin: ClusterAdmin): Promise<number> =>
 *   (await admin.members()).filter(({ role }) => role === "voter").length;
 * console.log(await voters(client.cluster)); // 3
 * ```
 */
export class ClusterAdmin {
  readonly #options: ClusterAdminOptions;
  readonly #requests: Calls<AdminRequest>;
  readonly #closing = new AbortController();

  static {
    createClusterAdmin = (options) => new ClusterAdmin(options);
  }

  private constructor(options: ClusterAdminOptions) {
    this.#options = options;
    this.#requests = new Calls<AdminRequest>({
      ...options,
      clock: options.environment.clock,
      cancel: (request, reason) => {
        const expired = request.rejection ?? options.leaderTracker.timeoutError(request.timeoutMs);
        const error = reason === "expired" ? expired : reason;
        request.reject(request.isUncertain ? unknownOutcome(error) : error);
      },
    });
  }

  /**
   * Returns the members of the cluster, as the leader knows them.
   *
   * @example
   * ```ts
   * console.log((await client.cluster.members()).map(({ id }) => id).join(" ")); // n1 n2 n3
   * ```
   */
  async members(options: CallOptions = {}): Promise<readonly MemberView[]> {
    checkOptions("cluster.members", options, CALL_OPTIONS);
    const answer = await this.#send({ type: "members" }, options);
    if (answer.type !== "members") throw invalidResponse();
    this.#options.leaderTracker.addMembers(answer.members);
    return answer.members;
  }

  /**
   * Changes the members: all changes take effect at once, by joint consensus (thesis, section 4.3). Resolves when they are
   * committed. A new member is first a learner. It becomes a voter, or replaces another member, once it has caught up.
   *
   * @example
   * ```ts
   * await cluster.client.cluster.change([{ type: "demote", id: "n3" }]);
   * const [, , last] = await cluster.client.cluster.members();
   * console.log(last?.role); // learner
   * ```
   *
   * @throws ConclaveError `CHANGE_IN_PROGRESS`, `INVALID_ARGUMENT`, `UNKNOWN_OUTCOME`
   */
  async change(changes: readonly MembershipChange[], options: CallOptions = {}): Promise<void> {
    checkOptions("cluster.change", options, CALL_OPTIONS);
    checkChanges(changes);
    await this.#send({ type: "change", changes: [...changes] }, options);
  }

  /**
   * Transfers leadership to the node with that id, or to the one with the most complete log (thesis, section 3.10).
   *
   * @example
   * ```ts
   * await cluster.client.put("greeting", "hello");
   * await cluster.client.cluster.transferLeadership("n3");
   * console.log((await cluster.leader()).id); // n3
   * ```
   *
   * @throws ConclaveError `TRANSFER_FAILED` if the other node has not become the leader within an election timeout
   */
  async transferLeadership(to: string | null = null, options: CallOptions = {}): Promise<void> {
    checkOptions("cluster.transferLeadership", options, CALL_OPTIONS);
    await this.#send({ type: "transfer", to }, options);
  }

  /**
   * Returns the status of every member. If no leader names the members within a second, every node that this client knows is
   * asked. A node that does not answer within a second is reported with an error.
   *
   * @example
   * ```ts
   * for (const report of await client.cluster.status()) {
   *   if ("error" in report) console.log(report.url, report.error.code);
   *   else console.log(report.id, report.role, report.commitIndex);
   * }
   * ```
   */
  async status(...rest: []): Promise<NodeReport[]> {
    checkNoOptions("cluster.status", rest);
    if (this.#closing.signal.aborted) throw closedError();
    const members = await this.members({ timeoutMs: STATUS_TIMEOUT_MS }).catch(() => null);
    const nodes = members?.map(({ id, url }) => [normalUrl(url), id] as const) ?? [
      ...this.#options.leaderTracker.nodes,
    ];
    const reports = nodes.map(async ([url, id]): Promise<NodeReport> => {
      const releaseLink = this.#options.leaderTracker.holdLink(url);
      try {
        const node = this.#options.leaderTracker.node(url);
        const answer = await node.ask({ type: "status" }, { timeoutMs: STATUS_TIMEOUT_MS });
        if (answer.type !== "status") throw invalidResponse();
        return { ...answer.status, url };
      } catch (error) {
        return { id, url, error: toConclaveError(error) };
      } finally {
        releaseLink();
      }
    });
    return (await Promise.all(reports)).sort((a, b) => (a.id ?? a.url).localeCompare(b.id ?? b.url));
  }

  /**
   * Makes the nodes compare their replicated states now, which they also do by themselves from time to time. Resolves when the
   * comparison starts. Its result appears in the log of each node and in `status`; a node with a wrong state is repaired.
   *
   * @example
   * ```ts
   * await client.cluster.compareStates();
   * ```
   */
  async compareStates(options: CallOptions = {}): Promise<void> {
    checkOptions("cluster.compareStates", options, CALL_OPTIONS);
    await this.#send({ type: "compare" }, options);
  }

  /**
   * Revokes a key that was derived from the key of the cluster: its connections are closed, and it can't be used again. Logs
   * and `conclave key` show the ids of keys. If the call fails, some nodes may reject the key already: repeat it.
   *
   * @example
   * ```ts
   * await client.cluster.revokeKey("JGBv0Yzi");
   * ```
   */
  async revokeKey(id: string, options: CallOptions = {}): Promise<void> {
    checkOptions("cluster.revokeKey", options, CALL_OPTIONS);
    await this.#send({ type: "revoke-key", id }, options);
  }

  /**
   * Reads a backup of the whole cluster, which includes every command that was acknowledged before the call. The parts make up
   * the file. A part with offset 0 starts the file again: another node has taken over.
   * `saveBackup` writes the parts to a file.
   *
   * @example
   * ```ts
   * let bytes = 0;
   * for await (const part of client.cluster.backup()) bytes = part.offset + part.bytes.byteLength;
   * console.log(`the backup takes ${bytes} bytes`);
   * ```
   *
   * @throws ConclaveError `BUSY` if too many backups are in progress, `DISK_FULL` if the node has no room for a snapshot,
   * `TIMEOUT`, `NO_LEADER`, `ABORTED`, `CLOSED`
   */
  backup(options: BackupOptions = {}): AsyncIterable<BackupPart> {
    checkOptions("cluster.backup", options, BACKUP_OPTIONS);
    return this.#options.backups.read(options);
  }

  /**
   * Returns what the node at a URL has recorded for the live page, as JSON.
   *
   * @internal
   */
  async readRecording(url: string, after: number): Promise<string> {
    const node = this.#options.leaderTracker.node(url);
    const answer = await node.ask({ type: "recording", after }, { timeoutMs: STATUS_TIMEOUT_MS });
    if (answer.type !== "recording") throw invalidResponse();
    return answer.json;
  }

  /** @internal */
  get openSinceMs(): number {
    return this.#requests.openSinceMs;
  }

  /** @internal */
  close(): void {
    this.#closing.abort();
    this.#requests.close();
  }

  #send(message: AdminMessage, options: CallOptions): Promise<NodeAnswer> {
    return this.#requests.open(options, (start: CallStart<NodeAnswer>): AdminRequest => {
      const request = new AdminRequest(start, message);
      this.#run(request).catch((error) => request.reject(error));
      return request;
    });
  }

  async #run(request: AdminRequest): Promise<void> {
    while (!request.hasEnded) {
      const leader = this.#options.leaderTracker.connect();
      if (leader === null || !(await this.#sendTo(leader, request))) await this.#backOff(request);
    }
  }

  /** @returns false if the request had no effect and has to be sent again */
  async #sendTo(leader: ConnectedLeader, request: AdminRequest): Promise<boolean> {
    const { environment, leaderTracker } = this.#options;
    const { message } = request;
    const leftMs = request.deadlineMs - environment.clock.nowMs();
    request.isUncertain = message.type === "change" || message.type === "transfer";
    const signal = request.isUncertain ? undefined : leader.lost;
    const releaseLink = leaderTracker.holdLink(leader.url);
    try {
      request.resolve(await leader.node.ask(message, { timeoutMs: Math.max(0, leftMs), signal }));
      return true;
    } catch (error) {
      if (signal?.aborted === true) return false; // The next leader gets the request.
      if (hasCode(error, ...NOT_DONE)) {
        request.isUncertain = false;
        request.rejection = isTemporaryRejection(error) ? error : null;
        if (!hasCode(error, "BUSY", "DISK_FULL")) leaderTracker.suspect(leader);
        return false;
      }
      const isUnknown = hasCode(error, "UNKNOWN_OUTCOME") && !request.isUncertain;
      const isLost = hasCode(error, "UNREACHABLE", "TIMEOUT", "ACTOR_FAILED") || isUnknown;
      if (isLost) leaderTracker.suspect(leader);
      if (isLost && !request.isUncertain) return false;
      request.reject(isLost ? unknownOutcome(error) : toConclaveError(error));
      return true;
    } finally {
      releaseLink();
    }
  }

  /** Waits as long as the leader asked for, but not much longer than the deadline. */
  #backOff({ rejection, deadlineMs }: AdminRequest): Promise<void> {
    const { clock, random } = this.#options.environment;
    const waitMs = retryAfterMs(rejection);
    const delayMs = waitMs === null ? RETRY_DELAY_MS : backOffMs(waitMs, random);
    const latestMs = Math.max(0, deadlineMs - clock.nowMs()) + RETRY_DELAY_MS;
    return sleep(this.#options.environment, Math.min(delayMs, latestMs), this.#closing.signal);
  }
}

const unknownOutcome = (cause: ConclaveError): ConclaveError =>
  new ConclaveError(
    "UNKNOWN_OUTCOME",
    `The request may or may not have taken effect: ${cause.message} Check the members and the leader.`,
    { cause },
  );

const CHANGE_OPTIONS: { readonly [Change in MembershipChange as Change["type"]]: OptionTypes<Change> } = {
  add: { type: "string", id: "string", url: "string", votes: "boolean", priority: "number" },
  remove: { type: "string", id: "string" },
  promote: { type: "string", id: "string" },
  demote: { type: "string", id: "string" },
  replace: { type: "string", id: "string", by: "string", url: "string" },
  "set-priority": { type: "string", id: "string", priority: "number" },
};

/** @throws ConclaveError `INVALID_ARGUMENT` */
function checkChanges(changes: readonly MembershipChange[]): void {
  checkOptions("cluster.change", { changes }, { changes: "object[]" });
  for (const change of changes) {
    const { type } = change;
    if (!Object.hasOwn(CHANGE_OPTIONS, type)) {
      throw invalidArgument(
        `Unknown type "${type}" of a change. ${suggestName(`${type}`, Object.keys(CHANGE_OPTIONS))}`,
      );
    }
    checkOptions(`the change "${type}"`, change, CHANGE_OPTIONS[type]);
  }
}
