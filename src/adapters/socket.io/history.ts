/**
 * The latest events and sessions, for Socket.IO's connection state recovery: a client that connects again, to any
 * server, gets the events that it has missed.
 *
 * All servers receive all events in the same order, except that each server sends its own events to its clients at
 * once. A client has therefore received all events up to some position in that order, and its own server's events up to
 * some number. The client's offset contains both the position and the number.
 */

import type { Clock } from "../../platform/runtime/environment.ts";
import type { Room, Session, Target } from "./messages.ts";

/** An event for the clients of a namespace. */
export interface StoredEvent {
  readonly namespace: string;
  readonly target: Target<Room[]>;
  readonly data: readonly unknown[];
  /** The server that has sent the event. */
  readonly from: string;
  /** Counts the events of that server. */
  readonly number: number;
}

export interface RestoredSession extends Session {
  readonly missedPackets: unknown[][];
}

export interface HistoryOptions {
  readonly clock: Clock;
  /** The id of this server. */
  readonly server: string;
  /** The time after which a session has expired. */
  readonly sessionMs: number;
  /**
   * The time after which all clients have received an event, or have lost their connection and their session has
   * expired.
   */
  readonly eventMs: number;
}

/** If more events than this are stored, all are deleted, so that no session can be recovered. */
const MAX_EVENTS = 100_000;

export class History {
  readonly #options: HistoryOptions;
  /** All events in the order in which servers receive them, by position. */
  readonly #events = new Map<string, StoredEvent & { readonly timeMs: number }>();
  /** Events of this server that it has sent, but not received yet. */
  readonly #sent = new Map<number, StoredEvent>();
  /** For each server the number of its latest event that was deleted. */
  readonly #deleted = new Map<string, number>();
  /** For each server the number of its latest event that was received. */
  readonly #received = new Map<string, number>();
  readonly #sessions = new Map<string, Session & { readonly timeMs: number }>();
  #position = "";
  #lastNumber = 0;

  constructor(options: HistoryOptions) {
    this.#options = options;
  }

  /** The offset of clients of this server that have received everything. */
  get offset(): string {
    return `${this.#position} ${this.#options.server} ${this.#lastNumber}`;
  }

  get nextNumber(): number {
    return this.#lastNumber + 1;
  }

  /** Adds an event that this server has sent. */
  send(event: Omit<StoredEvent, "from" | "number">): void {
    const number = ++this.#lastNumber;
    this.#sent.set(number, { ...event, from: this.#options.server, number });
  }

  /**
   * Adds an event that this server has received, which can be its own event. If an earlier event of the same sender is
   * missing, first deletes all stored events, because they are incomplete.
   */
  receive(event: StoredEvent): void {
    const timeMs = this.#options.clock.nowMs();
    if (event.number > (this.#received.get(event.from) ?? event.number) + 1) this.clear();
    this.#received.set(event.from, event.number);
    if (event.from === this.#options.server) this.#sent.delete(event.number);
    this.#position = `${event.from}:${event.number}`;
    this.#events.set(this.#position, { ...event, timeMs });
    for (const [position, { from, number }] of expired(this.#events, timeMs - this.#options.eventMs)) {
      this.#events.delete(position);
      this.#deleted.set(from, number);
    }
    if (this.#events.size > MAX_EVENTS) this.clear();
  }

  /** Deletes all events. Has to be called if some events might be missing. */
  clear(): void {
    for (const map of [this.#events, this.#sent, this.#deleted]) map.clear();
  }

  addSession(session: Session): void {
    const timeMs = this.#options.clock.nowMs();
    this.#sessions.delete(session.pid);
    this.#sessions.set(session.pid, { ...session, timeMs });
    for (const [pid] of expired(this.#sessions, timeMs - this.#options.sessionMs)) this.#sessions.delete(pid);
  }

  /** Returns false if there is no such session. */
  removeSession(pid: string): boolean {
    return this.#sessions.delete(pid);
  }

  /**
   * Returns a session with the events that the client has missed; null if it has expired, or if events might be
   * missing.
   */
  restore(namespace: string, pid: string, offset: string): RestoredSession | null {
    const session = this.#sessions.get(pid);
    // Middleware has admitted the client only to the namespace of its session.
    if (session === undefined || session.namespace !== namespace) return null;
    if (session.timeMs < this.#options.clock.nowMs() - this.#options.sessionMs) return null;
    const [position = "", server = "", number = ""] = offset.split(" ");
    const missedPackets: unknown[][] = [];
    const add = (event: StoredEvent, newOffset: string): void => {
      const isKnown = event.from === server && event.number <= Number(number);
      if (isKnown || event.namespace !== namespace || !isFor(event.target, session.rooms)) return;
      missedPackets.push([...event.data, newOffset]);
    };
    let isMissed = this.#wasDeleted(position);
    for (const [next, event] of this.#events) {
      if (isMissed) add(event, `${next} ${server} ${number}`);
      if (next === position) isMissed = true;
    }
    if (!isMissed) return null;
    for (const event of this.#sent.values()) add(event, `${this.#position} ${event.from} ${event.number}`);
    return { ...session, missedPackets };
  }

  /**
   * Whether the event at a position was deleted because of its age. A client at that position has then missed all
   * stored events.
   */
  #wasDeleted(position: string): boolean {
    const [server = "", number] = position.split(":");
    return Number(number) <= (this.#deleted.get(server) ?? 0);
  }
}

const isFor = ({ rooms, except = [] }: Target<Room[]>, joined: readonly Room[]): boolean =>
  (rooms.length === 0 || rooms.some((room) => joined.includes(room))) && !except.some((room) => joined.includes(room));

/** Returns the oldest entries, up to a time. */
function* expired<Value extends { readonly timeMs: number }>(
  entries: ReadonlyMap<string, Value>,
  untilMs: number,
): Generator<[string, Value]> {
  for (const entry of entries) {
    if (entry[1].timeMs > untilMs) return;
    yield entry;
  }
}
