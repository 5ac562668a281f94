/**
 * An attacker: a process that sends raw messages, without the checks of the real client. Reports a violation if a node
 * accepts a message that the attacker's role does not allow, or sends confidential data to the attacker. If
 * its worker has an entrance, the attacker sends its messages through relays, where it must have the same rights.
 */

import { ByteWriter } from "../../../../src/base/codec/bytes.ts";
import type { Network } from "../../../../src/base/environment.ts";
import { ConclaveError, type ErrorCode } from "../../../../src/base/errors.ts";
import { WAITS_ACTOR } from "../../../../src/features/queue/waits/idle-workers.ts";
import { type JobShare, type WaitMessage, waitsProtocol } from "../../../../src/features/queue/waits/protocol.ts";
import { subscriberProtocol } from "../../../../src/features/topics/encoding.ts";
import { TOPICS_ACTOR } from "../../../../src/features/topics/protocol.ts";
import type { Principal } from "../../../../src/security/rights.ts";
import { ActorSystem, type Protocol } from "../../../../src/transport/actor-system/index.ts";
import { encodeBatch, withPrincipal } from "../../../../src/transport/protocol/entry.ts";
import {
  NODE_ACTOR,
  type NodeMessage,
  type NodeResponse,
  nodeProtocol,
} from "../../../../src/transport/protocol/node.ts";
import { type RawRequest, rawTopicsProtocol } from "../../../features/topics/raw-request.ts";
import { CLUSTER, getUrl } from "../../cluster/settings.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { textOf } from "../features/feature.ts";
import {
  createActorCall,
  createCommand,
  createNodeMessage,
  createTopicRequest,
  createWaitMessage,
  type Knowledge,
  mutateBytes,
  NODE_TYPES,
  TOPIC_TYPES,
  WAIT_TYPES,
} from "./attacks.ts";
import { SECRET, USER_TYPE } from "./names.ts";
import type { Role } from "./roles.ts";

export interface SendOptions {
  /** The node that gets the message; the leader by default. */
  readonly url?: string | undefined;
  readonly timeoutMs?: number;
  readonly isDamaged?: boolean;
  /** Whether the message is sent without asking for a response. */
  readonly isTell?: boolean;
}

const TIMEOUT_MS = 1_000;
const QUOTED_BYTES = 100;
const MAX_MESSAGES = 32;
const READS = ["queries", "queries", "poll"] as const;
const SUBSCRIPTIONS = ["subscribe", "subscribe-broadcasts"] as const;
/** The errors of a message that might not have reached a node, or whose response is lost. */
const UNDELIVERED: readonly ErrorCode[] = ["TIMEOUT", "UNREACHABLE", "CLOSED", "TOO_LARGE", "BUSY"];

/** The methods return the response to their message, or the code of its error. */
export class Adversary {
  readonly role: Role;
  /** The id of the adversary's session. Undefined if it has to open a new session. */
  session: number | undefined;
  #lastCommand = 0;
  readonly #worker: Worker;
  readonly #report: ReportViolation;
  readonly #system: ActorSystem;

  constructor(worker: Worker, role: Role, report: ReportViolation) {
    const { environment } = worker.process;
    const { entrance } = worker;
    const reachable = entrance?.restrict(environment.network) ?? environment.network;
    const network = role.canConnect ? reachable : findingSecrets(reachable, report);
    this.role = role;
    this.#worker = worker;
    this.#report = report;
    this.#system = new ActorSystem({
      environment: { ...environment, security: role.createSecurity(), network },
      cluster: CLUSTER,
      name: "adversary",
      ...(entrance && { routes: { getFirst: () => entrance.url, findFallback: () => null } }),
    });
    this.#system.spawn(TOPICS_ACTOR, subscriberProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message" || delivery.message.type !== "response") continue;
        // The calls of victims return `SECRET` and their subject. The status of an executor can contain `SECRET` alone.
        const isOfVictim = textOf(delivery.message.value).includes(`${SECRET} ${USER_TYPE}/`);
        if (isOfVictim) report("secrets-kept", `${role.name} gets the response to a victim's call`);
      }
    });
  }

  /** Sends random messages of all kinds at once. */
  async attack(knowledge: Knowledge): Promise<void> {
    const { prng, nodes } = this.#worker;
    const attacks: readonly ((options: SendOptions) => Promise<unknown>)[] = [
      (options) => this.submit(createCommand(prng), options),
      (options) => this.ask(createNodeMessage(prng, prng.pick(NODE_TYPES)), options),
      (options) => this.ask(createNodeMessage(prng, prng.pick(READS)), options),
      (options) => this.request(createTopicRequest(prng, prng.pick(TOPIC_TYPES), knowledge), options),
      (options) => this.request(createTopicRequest(prng, prng.pick(SUBSCRIPTIONS), knowledge), options),
      (options) => this.request(createActorCall(prng, knowledge), options),
      (options) => this.wait(createWaitMessage(prng, prng.pick(WAIT_TYPES)), options),
    ];
    const url = prng.chance(0.2) ? getUrl(prng.pick(nodes)) : undefined;
    const send = () => prng.pick(attacks)({ url, isDamaged: prng.chance(0.15), isTell: prng.chance(0.1) });
    await Promise.all(Array.from({ length: 1 + prng.below(MAX_MESSAGES) }, send));
  }

  ask(message: NodeMessage, options: SendOptions = {}): Promise<NodeResponse | ErrorCode> {
    return this.#send(NODE_ACTOR, nodeProtocol, this.role.allowsMessage, message, options);
  }

  request(request: RawRequest, options: SendOptions = {}): Promise<number | ErrorCode> {
    return this.#send(TOPICS_ACTOR, rawTopicsProtocol, this.role.allowsRequest, request, options);
  }

  wait(message: WaitMessage, options: SendOptions = {}): Promise<JobShare | ErrorCode> {
    return this.#send(WAITS_ACTOR, waitsProtocol, () => this.role.canWait, message, options);
  }

  async openSession(): Promise<number | undefined> {
    const response = await this.ask({ type: "open-session", secret: "" });
    return typeof response === "object" && response.type === "session" ? response.session : undefined;
  }

  /**
   * Sends commands. If the adversary gets no session, it guesses the session of another client.
   *
   * @param principal a forged identity. The adversary appends it to the batch, which only the leader is allowed to do.
   */
  async submit(commands: readonly Uint8Array[], options: SendOptions = {}, principal?: Principal): Promise<void> {
    this.session ??= await this.openSession();
    const session = this.session ?? this.#worker.prng.below(100);
    const first = this.#lastCommand + 1;
    this.#lastCommand += commands.length;
    const batch = withPrincipal(encodeBatch({ type: "commands", session, floor: first, first, commands }), principal);
    if ((await this.ask({ type: "commands", batch }, options)) === "SESSION_EXPIRED") this.session = undefined;
  }

  close(): Promise<void> {
    return this.#system.close();
  }

  /** The client of a worker with an entrance might know the leader only by the URL of that entrance. */
  get #leaderUrl(): string | undefined {
    const { client, entrance } = this.#worker;
    return entrance?.findNodeUrl(client.leader?.id ?? "") ?? client.leader?.url;
  }

  async #send<M, A>(
    actor: string,
    protocol: Protocol<M, A>,
    allows: (message: M) => boolean,
    message: M,
    { url = this.#leaderUrl, timeoutMs = TIMEOUT_MS, isDamaged, isTell }: SendOptions,
  ): Promise<A | ErrorCode> {
    if (url === undefined) return "UNREACHABLE";
    const writer = new ByteWriter();
    protocol.message.write(writer, message);
    const bytes = isDamaged ? mutateBytes(this.#worker.prng, writer.finish()) : writer.finish();
    const raw = { ...protocol, message: { ...protocol.message, write: (frame: ByteWriter) => void frame.raw(bytes) } };
    const ref = this.#system.ref(`${url}/${actor}`, raw);
    const isAllowed = (): boolean => allows(protocol.message.decode(bytes));
    try {
      if (isTell) return ref.tell(message) ? "TIMEOUT" : "UNREACHABLE";
      const response = await ref.ask(message, { timeoutMs });
      this.#checkReply("a response", bytes, isAllowed);
      return response;
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      if (!UNDELIVERED.includes(error.code)) this.#checkReply(error.code, bytes, isAllowed);
      return error.code;
    }
  }

  /** @param isAllowed throws if the message is not valid */
  #checkReply(reply: ErrorCode | "a response", sent: Uint8Array, isAllowed: () => boolean): void {
    const isExpected = (): boolean => {
      try {
        return reply === "BAD_MESSAGE" || reply === "FORBIDDEN" || isAllowed();
      } catch {
        return false;
      }
    };
    if (this.role.canConnect && isExpected()) return;
    const quoted = JSON.stringify(textOf(sent.subarray(0, QUOTED_BYTES)));
    this.#report("access-limited", `${this.role.name} gets ${reply} for the message ${quoted}`);
  }
}

/** Returns a network that reports each confidential value that its connections receive. */
export const findingSecrets = (network: Network, report: ReportViolation): Network => ({
  ...network,
  connect: (url, options, handlers) =>
    network.connect(url, options, {
      ...handlers,
      onMessage: (message) => {
        const text = textOf(message);
        const end = text.indexOf(SECRET) + SECRET.length;
        const quoted = text.slice(Math.max(0, end - QUOTED_BYTES), end);
        if (text.includes(SECRET)) report("secrets-kept", `the adversary receives ${JSON.stringify(quoted)}`);
        handlers.onMessage(message);
      },
    }),
});
