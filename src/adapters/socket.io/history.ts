/**
 * The latest events and sessions, for Socket.IO's connection state recovery: a client that connects again, to any
 * server, gets the events that it has missed.
 *
 * All servers receive all events in the same order, except that each server sends its own events to its clients at
 * once. A client has therefore received all events up to some position in that order, and its own server's events up to
 * some number. The client's offset contains both the position and the number.
 *
 * A client can send an earlier offset, or make one up. So a session also has the offsets at which its socket joined its
 * rooms, and a client gets no event that it could not have received live.
 */

import type { Clock } from "../../base/environment.ts";
import type { Room, SocketSession, SocketTarget } from "./messages.ts";

/** An event for the clients of a namespace. */
export interface StoredEvent {
  readonly namespace: string;
  readonly target: SocketTarget<Room[]>;
  readonly data: readonly unknown[];
  /** The server that has sent the event. */
  readonly from: string;
  /** Counts the events of that server. */
  readonly number: number;
}

export interface RestoredSession extends SocketSession {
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

/** A position, the id of a server, and a number. The length is limited, because each missed event repeats the last two. */
const OFFSET = /^(\S{1,64}) (\S{1,64}) (\d{1,16})$/;

const positionOf = ({ from, number }: StoredEvent): string => `${from}:${number}`;

export class EventHistory {
  readonly #options: HistoryOptions;
  /** All events in the order in which servers receive them, by position. */
  readonly #events = new Map<string, StoredEvent & { readonly timeMs: number; readonly index: number }>();
  /** Events of this server that it has sent, but not received yet. */
  readonly #sent = new Map<number, StoredEvent>();
  /** For each server the number of its latest event that was deleted. */
  readonly #deleted = new Map<string, number>();
  /** For each server the number of its latest event that was received. */
  readonly #received = new Map<string, number>();
  readonly #sessions = new Map<string, SocketSession & { readonly timeMs: number }>();
  #position = "";
  #lastNumber = 0;
  #lastIndex = 0;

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
    this.#position = positionOf(event);
    this.#events.set(this.#position, { ...event, timeMs, index: ++this.#lastIndex });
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

  addSession(session: SocketSession): void {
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
    const [, position = "", server = "", number = ""] = OFFSET.exec(offset) ?? [];
    if (!this.#events.has(position) && !this.#wasDeleted(position)) return null;
    const { rooms, changes } = session;
    const followsClient = this.#follows(offset);
    const followsConnect = this.#follows(changes.connectedAt);
    const followsLeave = this.#follows(changes.leftAt);
    const joinedAt = new Map(changes.joinedAt);
    const followsJoin = new Map(rooms.map((room) => [room, this.#follows(joinedAt.get(room))]));
    const missedPackets: unknown[][] = [];
    for (const event of [...this.#events.values(), ...this.#sent.values()]) {
      if (event.namespace !== namespace || !followsClient(event)) continue;
      if (!followsConnect(event)) return null; // The offset is not from this session.
      const { rooms: targets, except = [] } = event.target;
      const hadJoined = (room: Room): boolean => followsJoin.get(room)?.(event) === true;
      if (except.some(hadJoined)) continue;
      const isTarget = targets.length === 0 || targets.some(hadJoined);
      // A session does not say which rooms its socket has left. Such a room might be excluded, or be joined again now.
      const dependsOnLeftRooms = isTarget ? except.length > 0 : targets.some((room) => followsJoin.has(room));
      if (dependsOnLeftRooms && !followsLeave(event)) return null;
      if (!isTarget) continue;
      const newOffset =
        "index" in event
          ? `${positionOf(event)} ${server} ${number}`
          : `${this.#position} ${event.from} ${event.number}`;
      missedPackets.push([...event.data, newOffset]);
    }
    return { ...session, missedPackets };
  }

  /**
   * Returns a test of whether an event came after an offset. A position that is not stored precedes all stored events, and
   * an event that this server has sent but not received follows all positions.
   */
  #follows(offset = ""): (event: StoredEvent & { readonly index?: number }) => boolean {
    const [position = "", server, number] = offset.split(" ");
    const lastIndex = this.#events.get(position)?.index ?? 0;
    return ({ index = Number.POSITIVE_INFINITY, from, number: own }) =>
      index > lastIndex && !(from === server && own <= Number(number));
  }

  /**
   * Whether the event at a position was deleted because of its age. A client at that position has then missed all
   * stored events.
   */
  #wasDeleted(position: string): boolean {
    const [server = "", number] = position.split(":");
    return Number(number) <= (this.#deleted.get(server) ?? Number.NEGATIVE_INFINITY);
  }
}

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
