/**
 * The client's part of presence: the lists of the members of topics. Only the leader knows the members, and does not
 * replicate them. After a change of leader, each client therefore joins its topics again.
 */

/// <reference lib="esnext.disposable" preserve="true" />

import type { OptionTypes } from "../../../base/api/options.ts";
import { onAbort } from "../../../base/async/abort.ts";
import { Alarm } from "../../../base/async/alarm.ts";
import { bindContext } from "../../../base/async/async-context.ts";
import { yieldToIo } from "../../../base/async/wait.ts";
import { decodeUntrusted } from "../../../base/codec/value-codec.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { abortedError } from "../../../base/errors.ts";
import { callListener } from "../../../client/call-listener.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import type { Request } from "../../../client/request-queue.ts";
import { MAX_MEMBER_BYTES, MAX_REPORT_BYTES, type PresenceNotification } from "../protocol.ts";
import { checkTopic, encodeTopicValue } from "./checks.ts";
import type { TopicRequests, UnsentRequest } from "./requests.ts";

/** A member of a topic. */
export interface PresentMember {
  /** A random id. Each call of `presence` with a `value` creates a new member with its own id. */
  readonly id: string;
  readonly value: unknown;
}

/** A member that has joined or left. */
export interface PresenceChange extends PresentMember {
  readonly type: "joined" | "left";
}

/** The options of `presence`. */
export interface PresenceOptions extends CallOptions {
  /**
   * A plain value of at most 1 KiB, which all clients see in the list of members. Without a value, this client sees the
   * members but is not a member itself.
   */
  readonly value?: unknown;
  /** Called for each member that joins or leaves after `presence` has resolved. */
  readonly onChange?: (change: PresenceChange) => void;
  /** Leaves the topic. If `presence` has not resolved yet, it fails with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const PRESENCE_OPTIONS: OptionTypes<PresenceOptions> = {
  ...CALL_OPTIONS,
  value: "unknown?",
  onChange: "function?",
};

/** The members of a topic, as returned by `presence`. */
export interface Presence {
  /** The id of this client's own member. Null if `presence` was called without a `value`. */
  readonly id: string | null;
  /** The current members, including this client's own member. */
  readonly members: readonly PresentMember[];
  /** Leaves the topic. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** A member that this client has added. */
interface OwnMember {
  readonly topic: string;
  readonly id: string;
  readonly value: Uint8Array;
}

/** A call of `presence`. */
interface Participant {
  readonly onChange: (change: PresenceChange) => void;
  /** True once `presence` has resolved. `onChange` is not called before that. */
  isActive: boolean;
}

interface MemberList {
  readonly topic: string;
  readonly participants: Set<Participant>;
  readonly members: Map<string, PresentMember>;
  /**
   * The ids of members that were known before the list was reloaded, and that the leader has not reported again yet.
   */
  unconfirmed: Set<string>;
  /** Removes the unconfirmed members. */
  readonly alarm: Alarm;
  /** Until this time, unconfirmed members are kept, because they might still be connecting to the new leader. */
  rejoinUntilMs: number;
}

/** After a change of leader, members have this time to connect to the new one. */
const REJOIN_MS = 5_000;

type Requests = Pick<TopicRequests, "ask" | "restore" | "tell" | "connectingMs">;
type Ask = (request: UnsentRequest) => Promise<number>;

export class MemberLists {
  readonly #environment: ClientEnvironment;
  readonly #requests: Requests;
  readonly #lists = new Map<string, MemberList>();
  readonly #own = new Set<OwnMember>();
  #leadersLost = 0;

  constructor(environment: ClientEnvironment, requests: Requests) {
    this.#environment = environment;
    this.#requests = requests;
  }

  get size(): number {
    return this.#lists.size + this.#own.size;
  }

  /** See `Client.presence`. */
  async open(topic: string, options: PresenceOptions): Promise<Presence> {
    checkTopic(topic);
    const { value, onChange = () => {}, signal } = options;
    const own = value === undefined ? null : this.#add(topic, encodeTopicValue(value, MAX_MEMBER_BYTES));
    const participant: Participant = { onChange: bindContext(onChange), isActive: false };
    const list = this.#lists.get(topic) ?? this.#createList(topic);
    list.participants.add(participant);
    let removeListener: (() => void) | undefined;
    const close = async (): Promise<void> => {
      removeListener?.();
      if (own !== null) this.#leave(own);
      this.#remove(list, participant);
    };
    try {
      await this.#askOneLeader(options, async (ask) => {
        if (own !== null) await this.#join(own, ask);
        await this.#load(topic, ask);
      });
      if (signal?.aborted === true) throw abortedError(signal);
    } catch (error) {
      await close();
      throw error;
    }
    participant.isActive = true;
    if (signal !== undefined) removeListener = onAbort(signal, () => void close());
    return {
      id: own?.id ?? null,
      get members() {
        return [...list.members.values()];
      },
      close,
      [Symbol.asyncDispose]: close,
    };
  }

  /** Adds a member without watching the other members. Returns a function that removes the member. */
  async announce(topic: string, value: unknown, options: CallOptions): Promise<() => void> {
    const own = this.#add(topic, encodeTopicValue(value, MAX_REPORT_BYTES));
    try {
      await this.#askOneLeader(options, (ask) => this.#join(own, ask));
    } catch (error) {
      this.#leave(own);
      throw error;
    }
    return () => this.#leave(own);
  }

  /** Called when the leader is lost or has begun a new term. A list that is being loaded might then be incomplete. */
  leaderLost(): void {
    this.#leadersLost++;
  }

  /** Joins all topics again at a new leader, to which the other members connect at the same time. */
  restore(signal: AbortSignal): void {
    for (const own of this.#own) {
      // The client was closed, or the leader has changed again.
      this.#join(own, (request) => this.#requests.restore(request, signal)).catch(() => {});
    }
    for (const list of this.#lists.values()) {
      list.rejoinUntilMs = Number.POSITIVE_INFINITY;
      this.#reload(list, signal, () => {
        list.rejoinUntilMs = this.#environment.clock.nowMs() + REJOIN_MS + this.#requests.connectingMs;
      });
    }
  }

  /** Fetches all members again, because notifications were lost. */
  reload(signal: AbortSignal): void {
    for (const list of this.#lists.values()) this.#reload(list, signal);
  }

  receive(change: PresenceNotification): void {
    const { topic, memberId: id } = change;
    const list = this.#lists.get(topic);
    if (list === undefined) this.#requests.tell({ type: "unwatch-members", topic });
    else if (change.type === "left") removeMember(list, id);
    else if (!list.unconfirmed.delete(id) && !list.members.has(id)) addMember(list, id, change.value);
  }

  close(): void {
    for (const { alarm } of this.#lists.values()) alarm.cancel();
    this.#lists.clear();
    this.#own.clear();
  }

  #createList(topic: string): MemberList {
    const removeUnconfirmed = (): void => {
      for (const id of list.unconfirmed) removeMember(list, id);
    };
    const list: MemberList = {
      topic,
      participants: new Set(),
      members: new Map(),
      unconfirmed: new Set(),
      alarm: new Alarm(this.#environment.clock, removeUnconfirmed),
      rejoinUntilMs: 0,
    };
    this.#lists.set(topic, list);
    return list;
  }

  /** Sends requests, and starts over if the leader changes in between. All attempts share one timeout. */
  async #askOneLeader(options: CallOptions, send: (ask: Ask) => Promise<unknown>): Promise<void> {
    let first: Request | null = null;
    const onOpen = (call: Request): void => {
      first ??= call;
    };
    const ask: Ask = (request) => {
      const timeoutMs =
        first === null ? options.timeoutMs : Math.max(0, first.deadlineMs - this.#environment.clock.nowMs());
      return this.#requests.ask(request, { ...options, timeoutMs, onOpen });
    };
    let lostBefore: number;
    do {
      lostBefore = this.#leadersLost;
      await send(ask);
    } while (lostBefore !== this.#leadersLost);
  }

  #add(topic: string, value: Uint8Array): OwnMember {
    const own = { topic, id: this.#environment.random.id(), value };
    this.#own.add(own);
    return own;
  }

  async #join(own: OwnMember, ask: Ask): Promise<void> {
    try {
      await ask({ type: "join", topic: own.topic, memberId: own.id, value: own.value });
    } finally {
      // If the member has left in the meantime, its "leave" might have overtaken this "join". Leaves again, even after an
      // abort, because the request might have been sent.
      if (!this.#own.has(own)) this.#requests.tell({ type: "leave", topic: own.topic, memberId: own.id });
    }
  }

  #leave(own: OwnMember): void {
    if (this.#own.delete(own)) this.#requests.tell({ type: "leave", topic: own.topic, memberId: own.id });
  }

  /** Watches the members of a topic, and resolves when all of them are known. */
  async #load(topic: string, ask: Ask): Promise<void> {
    await ask({ type: "watch-members", topic });
    for (let [serial, next] = [-1, 0]; next > serial;) {
      serial = next;
      next = await ask({ type: "list-members", topic, afterSerial: serial });
    }
    // Waits for the end of the tick. The members arrive before the response, but are handled only then.
    await yieldToIo(this.#environment.clock);
  }

  #reload(list: MemberList, signal: AbortSignal, onLoaded = (): void => {}): void {
    list.alarm.cancel();
    list.unconfirmed = new Set(list.members.keys());
    this.#load(list.topic, (request) => this.#requests.restore(request, signal)).then(
      () => {
        onLoaded();
        if (this.#lists.get(list.topic) === list) list.alarm.setFor(list.rejoinUntilMs);
      },
      () => {}, // The client was closed, or the leader has changed again.
    );
  }

  #remove(list: MemberList, participant: Participant): void {
    const { topic, participants, alarm } = list;
    if (!participants.delete(participant)) return;
    if (participants.size > 0 || this.#lists.get(topic) !== list) return;
    alarm.cancel();
    this.#lists.delete(topic);
    this.#requests.tell({ type: "unwatch-members", topic });
  }
}

function addMember(list: MemberList, id: string, bytes: Uint8Array): void {
  let value: unknown;
  try {
    value = decodeUntrusted(bytes);
  } catch {
    return; // Skips an invalid value. The leader passes values on without checking them.
  }
  list.members.set(id, { id, value });
  report(list, { type: "joined", id, value });
}

function removeMember(list: MemberList, id: string): void {
  const member = list.members.get(id);
  list.unconfirmed.delete(id);
  if (list.members.delete(id) && member !== undefined) report(list, { type: "left", ...member });
}

function report({ participants }: MemberList, change: PresenceChange): void {
  for (const { isActive, onChange } of [...participants]) if (isActive) callListener(onChange, change);
}
