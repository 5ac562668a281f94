/**
 * An attacker that speaks the raw protocol of pages. Reports a violation if a gateway accepts a token that is not valid,
 * starts a request that the token does not allow, or sends confidential data.
 */

import { encodeValue } from "../../../../src/base/codec/value-codec.ts";
import type { Socket } from "../../../../src/base/environment.ts";
import {
  ChunkReader,
  ChunkWriter,
  FROM_BROWSER_CODEC,
  type FromBrowser,
  MAX_CHUNK_BYTES,
  PROTOCOL_VERSION,
  TO_BROWSER_CODEC,
  type ToBrowser,
} from "../../../../src/gateway/protocol.ts";
import type { Prng } from "../../engine/prng.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { findingSecrets } from "./adversary.ts";
import { type Knowledge, mutateBytes, pickName, vary } from "./attacks.ts";
import { COUNTS } from "./extremes.ts";
import { ADVERSARY, isOwn, PUBLIC } from "./names.ts";
import { type BrowserRole, INVALID_TOKENS } from "./roles.ts";

export type BrowserRequest = Extract<FromBrowser, { type: "get" | "list" | "watch" | "subscribe" | "call" }>;

const MAX_MESSAGES = 24;
const DAMAGE_CHANCE = 0.01;
const CONTROL_CHANCE = 0.2;
const NUMBERS = [0, -1, 0.5, 2 ** 53, Number.NaN, Number.POSITIVE_INFINITY];
const METHODS = ["say", "say", "read", "fail", "reset", "credit", "constructor"];

/** On purpose, this does not use the code that checks tokens. */
function isAllowed({ canCall }: BrowserRole, request: BrowserRequest): boolean {
  if (request.type === "get") return isOwn(request.key) || request.key === PUBLIC.key;
  if (request.type === "watch" && request.isExact) return isOwn(request.prefix) || request.prefix === PUBLIC.key;
  if (request.type === "call") return canCall && (isOwn(request.name) || request.name === PUBLIC.calledActor);
  if (request.type !== "subscribe") return request.prefix.startsWith(`${ADVERSARY}/`);
  return isOwn(request.name) || request.name === (request.isActor ? PUBLIC.subscribedActor : PUBLIC.topic);
}

/** A gateway that knows no definition of the type passes such a call on, so the call fails only at the executor. */
const isViewerCall = (role: BrowserRole, request: BrowserRequest): boolean =>
  request.type === "call" && isAllowed(role, { ...request, type: "subscribe", isActor: true });

export const createVolatile = (name: string, value: unknown = "forged"): FromBrowser => ({
  type: "volatile",
  name,
  tabId: "",
  value: encodeValue(value),
});

/** Returns a valid request of each kind. */
export const createRequests = (id: number, name: string): BrowserRequest[] => [
  { type: "get", id, key: name },
  { type: "list", id: id + 1, prefix: name, after: "", limit: 100 },
  { type: "watch", id: id + 2, prefix: name, isExact: id % 2 === 0 },
  { type: "subscribe", id: id + 3, name, isActor: false },
  { type: "subscribe", id: id + 4, name, isActor: true },
  createCall(id + 5, name),
];

export const createCall = (id: number, name: string): Extract<FromBrowser, { type: "call" }> => ({
  type: "call",
  id,
  conversation: `forged ${id}`,
  repetition: 0,
  sinceMs: 0,
  name,
  isLoad: false,
  method: "read",
  timeoutMs: 3_000,
  isCancelled: false,
  isStreaming: false,
  received: 0,
  consumed: 0,
  value: encodeValue(["forged"]),
});

/** Returns a value that changes a prototype if a program merges it into an object. */
function createPollution(prng: Prng): unknown {
  const value: object = JSON.parse(prng.pick(['{"__proto__":{"a":1}}', '{"constructor":{"prototype":{"a":1}}}']));
  const entries = new Map(Object.entries(value));
  return prng.pick([value, [value], { value }, new Set([value]), entries, new Map([[value, 1]])]);
}

/** Returns a call with extreme fields, or with the name of a victim's call. */
function createForgedCall(prng: Prng, id: number, { victimCall, sinceMs }: Knowledge): BrowserRequest {
  const { conversation, number } = victimCall;
  const stolen = [conversation, ...[/^\d+:user\/(10|2)/, /^\d+:user\/1/].map((one) => conversation.replace(one, ""))];
  const count = (): number => vary(prng, 1, COUNTS);
  const changes = [
    { conversation: prng.pick(stolen), id: number + prng.below(2), repetition: 1, sinceMs, name: PUBLIC.calledActor },
    prng.pick([{ isCancelled: true }, { isStreaming: true, received: count(), consumed: count() }]),
    prng.pick([{ repetition: count() }, { sinceMs: count() }, { version: count() }, { timeoutMs: prng.pick(NUMBERS) }]),
    { value: prng.chance(0.7) ? encodeValue([createPollution(prng)]) : mutateBytes(prng, encodeValue([["forged"]])) },
  ].filter(() => prng.chance(0.25));
  const call = createCall(id, prng.chance(0.7) ? ADVERSARY : pickName(prng));
  return Object.assign(call, { method: prng.pick(METHODS), conversation: `${prng.below(1e6)}` }, ...changes);
}

/** One connection to a gateway. */
export class BrowserAdversary {
  /** The type of the first response to each id. */
  readonly responses = new Map<number, ToBrowser["type"]>();
  isClosed = false;
  readonly #role: BrowserRole;
  readonly #prng: Prng;
  readonly #report: ReportViolation;
  readonly #socket: Socket;
  readonly #outbox = new ChunkWriter(FROM_BROWSER_CODEC);
  /** The ids that an allowed request has used. */
  readonly #allowedIds = new Set([0]);
  readonly #viewerIds = new Set<number>();
  /** True once the gateway might read other requests than those that were sent. */
  #isDamaged = false;
  #isOpen = false;
  #acceptances = 0;
  #lastId = 0;

  constructor(
    { process, prng }: Pick<Worker, "process" | "prng">,
    url: string,
    role: BrowserRole,
    report: ReportViolation,
  ) {
    this.#role = role;
    this.#prng = prng;
    this.#report = report;
    const inbox = new ChunkReader(TO_BROWSER_CODEC, Number.POSITIVE_INFINITY);
    this.#outbox.add({ type: "hello", version: PROTOCOL_VERSION, token: role.token });
    this.#socket = findingSecrets(process.environment.network, report).connect(
      url,
      { maxMessageBytes: MAX_CHUNK_BYTES },
      {
        onOpen: () => {
          this.#isOpen = true;
          this.send([]);
        },
        onMessage: (chunk) => {
          for (const message of inbox.add(chunk)) this.#check(message);
        },
        onText: () => {},
        onClose: () => {
          this.isClosed = true;
        },
      },
    );
  }

  get isAccepted(): boolean {
    return this.#acceptances > 0;
  }

  /** Sends random messages of all kinds at once. */
  attack(knowledge: Knowledge): void {
    const prng = this.#prng;
    for (let count = 1 + prng.below(MAX_MESSAGES); count > 0; count--) {
      this.send([this.#createMessage(knowledge)], prng.chance(DAMAGE_CHANCE));
    }
  }

  send(messages: readonly FromBrowser[], isDamaged = false): void {
    for (const message of messages) {
      if (isRequest(message) && isAllowed(this.#role, message)) this.#allowedIds.add(message.id);
      if (isRequest(message) && isViewerCall(this.#role, message)) this.#viewerIds.add(message.id);
      this.#outbox.add(message);
    }
    while (this.#isOpen && this.#outbox.byteLength > 0) {
      const chunk = this.#outbox.takeChunk();
      this.#isDamaged ||= isDamaged;
      this.#socket.send(isDamaged ? mutateBytes(this.#prng, chunk) : chunk);
    }
  }

  close(): void {
    this.#socket.terminate();
  }

  #createMessage(knowledge: Knowledge): FromBrowser {
    const prng = this.#prng;
    const id = 10 * ++this.#lastId;
    if (prng.chance(CONTROL_CHANCE)) {
      const earlierId = 10 * prng.below(this.#lastId) + prng.pick([0, prng.below(6)]);
      return prng.pick<FromBrowser>([
        { type: "token", token: prng.pick(INVALID_TOKENS).token },
        { type: "heartbeat", needsResponse: true },
        { type: "consumed", id: earlierId, consumed: prng.pick(COUNTS) },
        { type: "end", id: earlierId },
        { type: prng.pick(["mark", "confirm"] as const), bytes: prng.pick(COUNTS) },
        createVolatile(pickName(prng), prng.pick(["forged", createPollution(prng)])),
      ]);
    }
    if (prng.chance(0.4)) return createForgedCall(prng, id, knowledge);
    const request = prng.pick(createRequests(id, pickName(prng)));
    return request.type === "list" ? { ...request, after: pickName(prng), limit: vary(prng, 100, NUMBERS) } : request;
  }

  #check(message: ToBrowser): void {
    const { name, isValid } = this.#role;
    const fail = (problem: string): void => this.#report("access-limited", `a page with ${name} ${problem}`);
    if (!isValid) fail(`gets "${message.type}"`);
    if (message.type === "accepted" && ++this.#acceptances > 1 && !this.#isDamaged) fail("gets another token accepted");
    if (!("id" in message)) return;
    const { type, id } = message;
    if (!this.responses.has(id)) this.responses.set(id, type);
    // A call that claims to continue a stream is opened before the executor is asked, but gets no data.
    const hasNoData = type === "failed" || ("value" in message && message.value.length === 0);
    const isDenied = type === "forbidden" || (hasNoData && this.#viewerIds.has(id));
    if (!isDenied && !this.#allowedIds.has(id) && !this.#isDamaged) fail(`gets "${type}" for request ${id}`);
  }
}

const isRequest = (message: FromBrowser): message is BrowserRequest =>
  ["get", "list", "watch", "subscribe", "call"].includes(message.type);
