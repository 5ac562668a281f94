/**
 * An attacker: a process with a limited secret that sends raw messages, without the checks of the real client. Reports
 * a violation if the bytes that it receives contain confidential data.
 */

import { ByteWriter } from "../../../../platform/codec/bytes.ts";
import { decodeValue } from "../../../../platform/codec/value-codec.ts";
import { ConclaveError } from "../../../../platform/errors.ts";
import type { Network } from "../../../../platform/runtime/environment.ts";
import type { Grant, Principal } from "../../../../platform/security/rights.ts";
import { deriveBytes, parseSecret } from "../../../../platform/security/secret.ts";
import { SecretAuthenticator } from "../../../../platform/security/secret-authenticator.ts";
import { ActorSystem, type Protocol } from "../../../../transport/mailbox/index.ts";
import {
  commandsIn,
  decodeList,
  encodeBatch,
  encodeList,
  withPrincipal,
} from "../../../../transport/protocol/entry.ts";
import { callsAmong } from "../../../../transport/protocol/leases.ts";
import { NODE_ACTOR, type NodeAnswer, type NodeMessage, nodeProtocol } from "../../../../transport/protocol/node.ts";
import { decodeOutcomes, type Outcome } from "../../../../transport/protocol/outcome.ts";
import {
  subscriberProtocol,
  TOPICS_ACTOR,
  type TopicRequest,
  topicsProtocol,
} from "../../../../transport/protocol/topics.ts";
import { CLUSTER } from "../../cluster/settings.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { textOf } from "../features/feature.ts";
import { SECRET } from "./names.ts";
import type { ScopeChecker } from "./scope-checker.ts";

export interface AdversaryOptions {
  readonly worker: Worker;
  readonly checker: ScopeChecker;
  readonly report: ReportViolation;
  /** The limited access token that the adversary was given. */
  readonly token: string;
  /** An additional grant that the adversary appends to its token. It can ask for more than the token allows. */
  readonly grant: Grant;
}

const TIMEOUT_MS = 1_000;
const QUOTED_BYTES = 100;

/** The methods return null if a message gets no answer, or an error. */
export class Adversary {
  /** The most recent message of each type from the leader. */
  readonly received = new Map<string, unknown>();
  /** Changes each message before it is sent. */
  mutate = (bytes: Uint8Array): Uint8Array => bytes;
  /** The id of the adversary's session. Null if it has to open a new session. */
  session: number | null = null;
  #lastCommand = 0;
  readonly #options: AdversaryOptions;
  readonly #system: ActorSystem;

  constructor(options: AdversaryOptions) {
    const { worker, report, token, grant } = options;
    const { environment } = worker.process;
    const given = parseSecret(token);
    const text = JSON.stringify(grant);
    const secret = { ...given, grants: [...given.grants, text], bytes: deriveBytes(given.parent, [text]) };
    const security = { authenticator: new SecretAuthenticator({ secrets: [secret] }) };
    this.#options = options;
    this.#system = new ActorSystem({
      environment: { ...environment, security, network: findingSecrets(environment.network, report) },
      cluster: CLUSTER,
      name: "adversary",
    });
    this.#system.spawn(TOPICS_ACTOR, subscriberProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message") continue;
        const { type, value } = delivery.message;
        if (type === "answer") this.received.set(type, decodeValue(value));
        else this.received.set(type, value);
      }
    });
  }

  /** @param url the node to ask; the leader by default */
  ask(message: NodeMessage, url?: string): Promise<NodeAnswer | null> {
    return this.#send(NODE_ACTOR, nodeProtocol, message, url);
  }

  request(request: TopicRequest): Promise<number | null> {
    return this.#send(TOPICS_ACTOR, topicsProtocol, request);
  }

  async query(query: Uint8Array): Promise<Uint8Array | null> {
    const queries = encodeList([query]);
    const answer = await this.ask({ type: "queries", consistency: "stale", anywhere: true, minIndex: 0, queries });
    return answer?.type === "results" ? (decodeList(answer.results, 1)[0] ?? null) : null;
  }

  async openSession(): Promise<number | null> {
    const answer = await this.ask({ type: "open-session", secret: "" });
    return answer?.type === "session" ? answer.session : null;
  }

  /**
   * @param principal a forged identity. The adversary appends it to the batch, which only the leader is allowed to do.
   */
  async submit(commands: readonly Uint8Array[], principal?: Principal): Promise<readonly Outcome[] | null> {
    this.session ??= await this.openSession();
    if (this.session === null) return null;
    const first = this.#lastCommand + 1;
    this.#lastCommand += commands.length;
    const batch = encodeBatch({ type: "commands", session: this.session, floor: first, first, commands });
    const answer = await this.ask({ type: "commands", batch: withPrincipal(batch, principal) });
    return answer?.type === "outcomes" ? decodeOutcomes(answer.outcomes) : null;
  }

  close(): Promise<void> {
    return this.#system.close();
  }

  async #send<M, A>(actor: string, protocol: Protocol<M, A>, message: M, url?: string): Promise<A | null> {
    const { worker, checker } = this.#options;
    const address = url ?? worker.client.leader?.url;
    if (address === undefined) return null;
    const writer = new ByteWriter();
    protocol.message.write(writer, message);
    const bytes = this.mutate(writer.finish());
    if (actor === NODE_ACTOR) for (const command of commandsOf(bytes)) checker.add(command);
    const raw = { ...protocol, message: { ...protocol.message, write: (frame: ByteWriter) => void frame.raw(bytes) } };
    try {
      return await this.#system.ref(`${address}/${actor}`, raw).ask(message, { timeoutMs: TIMEOUT_MS });
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      if (error.code === "SESSION_EXPIRED") this.session = null;
      return null;
    }
  }
}

/** Returns the commands of machines in a message to a node; none if it is not a valid batch. */
function commandsOf(bytes: Uint8Array): readonly Uint8Array[] {
  try {
    return callsAmong(commandsIn(bytes));
  } catch {
    return [];
  }
}

const findingSecrets = (network: Network, report: ReportViolation): Network => ({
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
