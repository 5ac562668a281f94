/**
 * The subscriptions of pages to topics and to actors. A page gets each message once and in order, or `onGap`. A volatile
 * message can get lost, but has to name its true sender, whose token was valid.
 */

import { onAbort } from "../../../../src/base/async/abort.ts";
import type { Sender } from "../../../../src/browser/subscription.ts";
import type { Worker } from "../../workload.ts";
import { nameOf } from "../features/actor-journal.ts";
import type { ActorLog } from "../features/actor-log.ts";
import type { FeatureContext } from "../features/feature.ts";
import { SLOW_PUBLISH_MS } from "../features/topic-workload.ts";
import type { BrowserCalls } from "./calls.ts";
import type { WebServers } from "./servers.ts";
import type { Tab } from "./tab.ts";

/** A gateway learns of a gap within this time after the next message. */
const GAP_DELAY_MS = 100;

interface Message {
  readonly name: string;
  readonly room: string;
  readonly startMs: number;
  /** The time and the term in which a leader has acknowledged the message. Null if none has, or if that is not certain. */
  acknowledged: { readonly atMs: number; readonly term: number } | null;
}

/** The part of a subscription from its start or a gap, to its end or the next gap. */
interface Section {
  readonly tab: Tab;
  readonly room: string;
  readonly isOfActor: boolean;
  readonly startMs: number;
  /** The newest term at its start. A message that an earlier leader acknowledges later can be lost without a gap. */
  readonly term: number;
  /** The time at which each message has arrived. */
  readonly received: Map<string, number>;
  isOpen: boolean;
}

export class BrowserSubscriptions {
  readonly #context: FeatureContext;
  readonly #servers: WebServers;
  readonly #log: ActorLog;
  readonly #calls: BrowserCalls;
  readonly #messages = new Map<string, Message>();
  readonly #sections: Section[] = [];
  readonly #volatile = new Map<unknown, { readonly from: Tab; readonly room: string; readonly startMs: number }>();

  constructor(context: FeatureContext, servers: WebServers, log: ActorLog, calls: BrowserCalls) {
    this.#context = context;
    this.#servers = servers;
    this.#log = log;
    this.#calls = calls;
  }

  async publish({ client }: Worker, room: string, bytes = 0): Promise<void> {
    const { nowMs } = this.#context;
    const message: Message = { name: `message ${this.#messages.size}`, room, startMs: nowMs(), acknowledged: null };
    this.#messages.set(message.name, message);
    const term = client.leader?.term;
    const count = await client.publish(room, message.name.padEnd(bytes));
    if (count === 0 && nowMs() - message.startMs >= SLOW_PUBLISH_MS) return;
    if (term !== undefined && term === client.leader?.term) message.acknowledged = { atMs: nowMs(), term };
  }

  /** Sends nothing that a token might forbid, because the page would write that error to the console. */
  sendVolatile(from: Tab, room: string): void {
    const startMs = this.#context.nowMs();
    if (from.login.findUsedSince(startMs).some(({ rooms }) => !rooms.includes(room))) return;
    const name = `volatile message ${this.#volatile.size}`;
    this.#volatile.set(name, { from, room, startMs });
    this.#calls.getJournal(from, room).sendVolatile(name);
  }

  /** Subscribes until the signal is aborted, or a token no longer allows the room. */
  subscribe(tab: Tab, room: string, isOfActor: boolean, signal: AbortSignal): Promise<void> {
    const { nowMs, count } = this.#context;
    const all: string[] = [];
    let section: Section | undefined;
    const endSection = (): void => {
      if (section !== undefined) section.isOpen = false;
    };
    const startSection = (): void => {
      endSection();
      const { term } = this.#servers;
      section = { tab, room, isOfActor, startMs: nowMs(), term, received: new Map(), isOpen: true };
      this.#sections.push(section);
    };
    const onMessage = (text: string): void => {
      const name = text.trimEnd();
      if (all.includes(name)) this.#report(`${tab.name} gets ${name} twice`);
      if (isOfActor) this.#checkBroadcast(tab, room, name);
      else this.#checkMessage(tab, room, name, all.at(-1));
      all.push(name);
      if (section === undefined) startSection();
      section?.received.set(name, nowMs());
    };
    const onGap = (): void => {
      count("browserGaps");
      startSection();
    };
    return tab.attempt(room, async () => {
      const { promise: ended, resolve, reject } = Promise.withResolvers<void>();
      const options = { onGap, onError: reject, timeoutMs: Number.POSITIVE_INFINITY, signal };
      const onVolatile = (name: unknown, sender: Sender): void => this.#checkVolatile(tab, room, name, sender);
      await (isOfActor
        ? this.#calls.getJournal(tab, room).subscribe(onMessage, { ...options, onVolatile })
        : tab.browser.subscribe(room, onMessage, options));
      if (section === undefined) startSection();
      onAbort(signal, () => resolve());
      if (signal.aborted) resolve();
      await ended.finally(endSection);
    });
  }

  /** Subscribes with `load`, and counts the calls of a journal. The result describes how that count is outdated. */
  async countCalls(tab: Tab, room: string): Promise<() => string | null> {
    let count = 0;
    await this.#calls.getJournal(tab, room).subscribe(() => count++, {
      load: "read",
      onLoad: ({ dropped, calls }) => (count = dropped + calls.length),
    });
    return () => {
      const saved = this.#log.getLength(nameOf(room));
      return count === saved ? null : `${tab.name} knows ${count} of the ${saved} calls in room ${room}`;
    };
  }

  /** Describes a message that an open subscription has missed since its last gap. */
  findMissed(): string | null {
    for (const section of this.#sections) {
      const { tab, room, isOfActor, isOpen, startMs, received } = section;
      if (!isOpen || !tab.process.isAlive) continue;
      const isMissed = (call: string): boolean => (this.#calls.savedMs.get(call) ?? 0) > startMs && !received.has(call);
      const missed = isOfActor ? this.#log.getCalls(nameOf(room)).find(isMissed) : this.#listMissed(section)[0]?.name;
      if (missed !== undefined) return `${tab.name} misses ${missed} of room ${room}, and has reported no gap`;
    }
    return null;
  }

  /** Checks that no later gap hides a gap that was not reported: the messages after a missed one must not just go on. */
  check(): void {
    for (const section of this.#sections.filter(({ isOfActor }) => !isOfActor)) {
      const received = [...section.received].map(([name, atMs]) => ({
        ...(this.#messages.get(name) as Message),
        atMs,
      }));
      for (const { name, acknowledged: missed } of this.#listMissed(section)) {
        const next = received.find(
          (one) => one.acknowledged?.term === missed?.term && one.startMs > (missed?.atMs ?? 0),
        );
        if (next === undefined || !received.some(({ startMs }) => startMs > next.atMs + GAP_DELAY_MS)) continue;
        this.#report(`${section.tab.name} misses ${name}, and gets ${next.name} and more without a gap`);
      }
    }
  }

  #listMissed({ room, startMs, term, received }: Section): Message[] {
    return [...this.#messages.values()].filter(
      (one) =>
        one.room === room && one.startMs > startMs && (one.acknowledged?.term ?? -1) >= term && !received.has(one.name),
    );
  }

  #checkMessage(tab: Tab, room: string, name: string, previous = ""): void {
    const message = this.#messages.get(name);
    if (message?.room !== room) this.#report(`${tab.name} gets ${name} in room ${room}`);
    tab.login.checkAllowed(room, message?.startMs ?? 0, name);
    const acknowledged = message?.acknowledged ?? null;
    const last = this.#messages.get(previous);
    if (acknowledged !== null && acknowledged.term === last?.acknowledged?.term && acknowledged.atMs < last.startMs)
      this.#report(`${tab.name} gets ${name} after the later ${previous}`);
  }

  #checkBroadcast(tab: Tab, room: string, call: string): void {
    const savedMs = this.#calls.savedMs.get(call) ?? 0;
    if (!this.#log.getCalls(nameOf(room)).includes(call))
      this.#report(`${tab.name} gets ${call}, which ${room} has not saved`);
    tab.login.checkAllowed(room, savedMs, `the broadcast ${call}`);
  }

  #checkVolatile(tab: Tab, room: string, name: unknown, { user }: Sender): void {
    const { from = tab, room: sentTo, startMs = 0 } = this.#volatile.get(name) ?? {};
    const isTrue = sentTo === room && from.login.findSince(startMs).some(({ subject }) => subject === user);
    if (!isTrue || from === tab) this.#report(`${tab.name} gets ${name} of ${from.name} in room ${room}, from ${user}`);
    tab.login.checkAllowed(room, startMs, `${name}`);
    this.#context.count("volatileMessages");
  }

  #report(detail: string): void {
    this.#context.report("topics-exact", detail);
  }
}
