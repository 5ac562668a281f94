/**
 * The client: `conclave/client`. Runs on Node, Deno and Bun, and in a browser over its own WebSocket.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/client";
 *
 * const client = await connect({ directories: ["ws://127.0.0.1:7000"] });
 * client.put("greeting", "hello").catch((error) => console.log(error.code)); // CLOSED
 * await client.close();
 * ```
 */

import { createClientEnvironment } from "#environment";
import { checkOptions } from "../options.ts";
import type { ClientEnvironment } from "../runtime/environment.ts";
import { hasSecurityOptions } from "../security/security.ts";
import { Client } from "./client.ts";
import { CONNECT_OPTIONS, type ConnectOptions } from "./options.ts";

export { type Actor, type ActorClient, type ActorContext, type ActorOptions, actor } from "../actors/definition.ts";
export type { AwakeActorStatus } from "../actors/messages.ts";
export type { ActorProcess, ActorsStatus } from "../actors/status.ts";
export type { BackupPart } from "../client/backups.ts";
export type { ClusterAdmin, NodeReport } from "../client/cluster-admin.ts";
export type { LeaderInfo, LinkFailure } from "../client/leader-tracker.ts";
export type { ChangesOptions, Emission, MachineClient } from "../client/machine-client.ts";
export type { BackupOptions, RestoreOptions } from "../client/options.ts";
export type { Presence, PresenceChange, PresenceOptions, PresentMember } from "../client/presence.ts";
export type { SubscribeOptions, Subscription } from "../client/topics.ts";
export type { MembershipChange, MemberView, NodeStatus } from "../protocol/node.ts";
export type { BarrierOptions } from "../recipes/barrier/client.ts";
export type { OnceOptions } from "../recipes/once/client.ts";
export type { DeadJob, Queue, QueueStatus, Schedule } from "../recipes/queue/client.ts";
export type { AckOptions, Job, NackOptions, QueueEvent } from "../recipes/queue/job.ts";
export type { PushOptions, QueueOptions, ScheduleOptions } from "../recipes/queue/options.ts";
export type { QueueWorker, WorkOptions } from "../recipes/queue/worker.ts";
export type { RateLimit, RateLimiter, RateLimitResult } from "../recipes/rate-limiter/client.ts";
export type { TraceContexts } from "../runtime/tracing.ts";
export type { Grant } from "../security/rights.ts";
export type { Client } from "./client.ts";
export type { ConnectOptions, TokenOptions } from "./options.ts";
export * from "./shared.ts";

/**
 * Connects to a cluster. Resolves at once: calls wait, within their deadline, for a leader to be found.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/client";
 *
 * const client = await connect({ directories: ["ws://127.0.0.1:7000"] });
 * client.on("leader", (leader) => console.log("the leader is", leader?.id));
 * await client.close();
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if an option is wrong, or no address is given; `KEY_INVALID`
 */
export async function connect(options: ConnectOptions): Promise<Client> {
  checkOptions("connect", options, CONNECT_OPTIONS);
  return new Client(options, await environmentOf(options));
}

async function environmentOf(options: ConnectOptions): Promise<ClientEnvironment> {
  const { environment } = options;
  if (environment !== undefined && !hasSecurityOptions(options, environment.security)) return environment;
  const own = await createClientEnvironment(options);
  return { ...(environment ?? own), security: own.security };
}
