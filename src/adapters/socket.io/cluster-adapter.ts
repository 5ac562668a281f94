/** The adapter of one namespace. It extends Socket.IO's own, which knows only the sockets of its server. */

import { bindCallbacks } from "../../base/async/async-context.ts";
import { unsupportedVersion } from "../../os/process/package-versions.ts";
import { withNumbers } from "../shared/numbers.ts";
import type { RestoredSession } from "./history.ts";
import {
  type AdapterRequest,
  type FetchRequest,
  isSmall,
  type Room,
  type RoomChanges,
  type SocketSession,
  type SocketTarget,
} from "./messages.ts";
import type { Replies, ResponseHandlers, ServerGroup } from "./server-group.ts";

type OnCount = (clients: number) => void;
type OnAck = (value: unknown) => void;

interface Packet {
  readonly type: number;
  readonly data: unknown[];
  /** Set in packets that one client acknowledges. */
  readonly id?: number;
}

interface SocketDetails {
  readonly id: string;
  readonly handshake: { readonly auth?: unknown; readonly sessionStore?: unknown };
  readonly rooms: Iterable<Room>;
  readonly data: unknown;
}

/** Decides whether clients can connect to a dynamic namespace. */
type IsAllowed = (name: string, auth: object, next: (error: null, isAllowed: boolean) => void) => void;

/** The parts of Socket.IO's class `Namespace` that the adapter uses. */
export interface Namespace {
  readonly name: string;
  readonly server: {
    of(name: IsAllowed): { readonly adapter: object };
    readonly opts: {
      readonly connectionStateRecovery?: { readonly maxDisconnectionDuration?: number } | false;
      readonly pingInterval?: number;
      readonly pingTimeout?: number;
    };
  };
  _onServerSideEmit(args: unknown[]): void;
}

interface LocalAdapter {
  readonly nsp: Namespace;
  readonly rooms: ReadonlyMap<Room, unknown>;
  addAll(id: string, rooms: Set<Room>): void;
  del(id: string, room: Room): void;
  delAll(id: string): void;
  broadcast(packet: Packet, target: SocketTarget): void;
  broadcastWithAck(packet: Packet, target: SocketTarget, onCount: OnCount, onAck: OnAck): void;
  fetchSockets(target: SocketTarget): Promise<SocketDetails[]>;
  addSockets(target: SocketTarget, rooms: Room[]): void;
  delSockets(target: SocketTarget, rooms: Room[]): void;
  disconnectSockets(target: SocketTarget, close: boolean): void;
}

type LocalAdapterClass = new (namespace: Namespace) => LocalAdapter;

const INHERITED = [
  "addAll",
  "del",
  "delAll",
  "broadcast",
  "broadcastWithAck",
  "fetchSockets",
  "addSockets",
  "delSockets",
  "disconnectSockets",
];

/**
 * Returns the class of Socket.IO's own adapter, which the package does not export. This creates a parent of dynamic
 * namespaces that allows none, because the adapter of such a parent extends that class.
 *
 * @throws ConclaveError `NOT_SUPPORTED` if this version of Socket.IO lacks a method that the adapter calls
 */
export function findLocalAdapter({ server, _onServerSideEmit }: Namespace): LocalAdapterClass {
  const { adapter } = server.of((_name, _auth, next) => next(null, false));
  const Adapter = Object.getPrototypeOf(Object(adapter).constructor);
  const methods = [_onServerSideEmit, ...INHERITED.map((name) => Adapter.prototype?.[name])];
  if (methods.some((method) => typeof method !== "function")) throw unsupportedVersion("socket.io", "4.7.5");
  return Adapter;
}

const EVENT = 2;

const encodeTarget = ({ rooms, except = new Set(), flags = {} }: SocketTarget): SocketTarget<Room[]> => ({
  rooms: [...rooms],
  except: [...except],
  flags: withNumbers(flags, ["timeout"]),
});

const decodeTarget = ({ rooms, except, flags = {} }: SocketTarget<Room[]>): SocketTarget => ({
  rooms: new Set(rooms),
  except: new Set(except),
  flags,
});

export function extendAdapter(Adapter: LocalAdapterClass): new (namespace: Namespace, group: ServerGroup) => object {
  return class ClusterAdapter extends Adapter {
    readonly #group: ServerGroup;
    /** By the id of the socket. Empty if clients can't recover their sessions. */
    readonly #changes = new Map<string, RoomChanges>();

    constructor(namespace: Namespace, group: ServerGroup) {
      super(namespace);
      this.#group = group;
      group.addNamespace(namespace.name, (request, replies) => this.#handle(request, replies));
    }

    close(): Promise<void> {
      return this.#group.removeNamespace(this.nsp.name);
    }

    serverCount(): Promise<number> {
      return this.#group.count();
    }

    override addAll(id: string, rooms: Set<Room>): void {
      const { offset } = this.#group;
      if (offset !== null) {
        const changes = this.#changes.get(id) ?? { connectedAt: offset, joinedAt: new Map(), leftAt: offset };
        this.#changes.set(id, changes);
        for (const room of rooms) if (!changes.joinedAt.has(room)) changes.joinedAt.set(room, offset);
      }
      super.addAll(id, rooms);
    }

    override del(id: string, room: Room): void {
      const changes = this.#changes.get(id);
      if (changes?.joinedAt.delete(room)) changes.leftAt = this.#group.offset ?? "";
      super.del(id, room);
    }

    override delAll(id: string): void {
      this.#changes.delete(id);
      super.delAll(id);
    }

    override broadcast(packet: Packet, target: SocketTarget): void {
      // A packet with an id is for one client of this server, which acknowledges it.
      const isForAll = packet.id === undefined;
      const data = isForAll ? this.#group.broadcast(this.nsp.name, encodeTarget(target), packet.data) : packet.data;
      super.broadcast({ ...packet, data }, target);
    }

    override broadcastWithAck(packet: Packet, target: SocketTarget, onCount: OnCount, onAck: OnAck): void {
      const onResponse = ([clients = 0]: readonly unknown[]): void => onCount(clients as number);
      const request = { type: "broadcast-with-ack", target: encodeTarget(target), data: packet.data } as const;
      // Ignores the timeout, because Socket.IO has the same time limit, and reports missing responses itself.
      this.#ask(request, { timeoutMs: request.target.flags?.timeout, onResponse, onAck }).catch(() => {});
      super.broadcastWithAck(packet, target, onCount, onAck);
    }

    override addSockets(target: SocketTarget, rooms: Room[]): void {
      this.#send({ type: "join", target: encodeTarget(target), rooms });
      super.addSockets(target, rooms);
    }

    override delSockets(target: SocketTarget, rooms: Room[]): void {
      this.#send({ type: "leave", target: encodeTarget(target), rooms });
      super.delSockets(target, rooms);
    }

    override disconnectSockets(target: SocketTarget, close: boolean): void {
      this.#send({ type: "disconnect", target: encodeTarget(target), close });
      super.disconnectSockets(target, close);
    }

    override async fetchSockets(target: SocketTarget): Promise<SocketDetails[]> {
      const [own, others] = await Promise.all([
        super.fetchSockets(target),
        this.#fetch({ target: encodeTarget(target) }),
      ]);
      return [...own, ...others];
    }

    /** Returns the rooms of all servers, like the method of `@socket.io/redis-adapter`. */
    async allRooms(): Promise<Set<Room>> {
      const own = [...this.rooms.keys()];
      const others = await this.#fetch({ target: { rooms: [] }, onlyRooms: true });
      return new Set([...own, ...others.flatMap(({ rooms }) => [...rooms])]);
    }

    /** Returns the ids of the sockets in these rooms, for `allSockets`. */
    async sockets(rooms: Set<Room>): Promise<Set<string>> {
      return new Set((await this.fetchSockets({ rooms })).map(({ id }) => id));
    }

    /** Is not `async`, because Socket.IO ignores the result, and an error has to reach its caller. */
    serverSideEmit(args: unknown[]): void {
      const callback = args.at(-1);
      if (typeof callback !== "function") {
        this.#send({ type: "emit", args });
        return;
      }
      const responses: unknown[] = [];
      const onResponse = (values: readonly unknown[]): void => void responses.push(...values);
      const request = { type: "emit-with-ack", args: args.slice(0, -1) } as const;
      void this.#ask(request, { onResponse }).then(
        () => callback(null, responses),
        (error: unknown) => callback(error, responses),
      );
    }

    /** Called if the server has the option `connectionStateRecovery`, and so is `restoreSession`. */
    persistSession(session: Omit<SocketSession, "namespace" | "changes">): void {
      const kept = this.#changes.get(session.sid);
      if (kept === undefined) return; // The program has removed the socket from all rooms, even from its own.
      const changes = { ...kept, joinedAt: [...kept.joinedAt] };
      this.#group.saveSession({ ...session, namespace: this.nsp.name, changes });
    }

    async restoreSession(pid: string, offset: string): Promise<RestoredSession | null> {
      const session = this.#group.restoreSession(this.nsp.name, pid, offset);
      // Keeps the earlier offsets, because the client might lose this connection before it has the missed events.
      if (session !== null) {
        this.#changes.set(session.sid, { ...session.changes, joinedAt: new Map(session.changes.joinedAt) });
      }
      return session;
    }

    #send(request: AdapterRequest): void {
      this.#group.send(this.nsp.name, request);
    }

    #ask(request: AdapterRequest, handlers: ResponseHandlers): Promise<void> {
      return this.#group.ask(this.nsp.name, request, bindCallbacks(handlers));
    }

    async #fetch(request: Omit<FetchRequest, "type">): Promise<SocketDetails[]> {
      const responses: (readonly unknown[])[] = [];
      const onResponse = (values: readonly unknown[]): void => void responses.push(values);
      await this.#ask({ ...request, type: "fetch" }, { timeoutMs: request.target.flags?.timeout, onResponse });
      return responses.flat() as SocketDetails[];
    }

    #handle(request: AdapterRequest, { respond, ack }: Replies): void {
      if (request.type === "emit" || request.type === "emit-with-ack") {
        const callback = request.type === "emit" ? [] : [(value: unknown) => respond([value])];
        this.nsp._onServerSideEmit([...request.args, ...callback]);
        return;
      }
      if (!("target" in request)) return;
      const target = decodeTarget(request.target);
      switch (request.type) {
        case "broadcast":
          super.broadcast({ type: EVENT, data: request.data }, target);
          break;
        case "broadcast-with-ack":
          super.broadcastWithAck({ type: EVENT, data: request.data }, target, (count) => respond([count]), ack);
          break;
        case "join":
          super.addSockets(target, request.rooms);
          break;
        case "leave":
          super.delSockets(target, request.rooms);
          break;
        case "disconnect":
          super.disconnectSockets(target, request.close);
          break;
        case "fetch":
          if (request.onlyRooms === true) respond(Array.from(this.rooms.keys(), (room) => ({ rooms: [room] })));
          else void super.fetchSockets(target).then((sockets) => respond(sockets.map(describeSocket), shrinkSocket));
      }
    }
  };
}

/**
 * Describes a socket for another server. Leaves out the session store that programs might add to Socket.IO's
 * `handshake` object, because it can't be encoded.
 */
const describeSocket = ({ id, handshake, rooms, data }: SocketDetails): SocketDetails => ({
  id,
  handshake: { ...handshake, sessionStore: undefined },
  rooms: [...rooms],
  data,
});

/**
 * Empties the fields of a description that a client can make too large or too deep for a message. The socket stays in the
 * list, so that a client can't hide from other servers.
 */
const shrinkSocket = ({ id, handshake, rooms, data }: SocketDetails): SocketDetails => ({
  id,
  handshake: { ...handshake, auth: isSmall(handshake.auth) ? handshake.auth : {} },
  rooms: isSmall(rooms) ? rooms : [id],
  data: isSmall(data) ? data : {},
});
