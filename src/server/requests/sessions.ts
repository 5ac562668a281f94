/**
 * Manages the sessions of clients on the leader. Opens sessions, and proposes to end a session that has had no
 * connection for too long.
 *
 * A session ends only through an entry in the log. That entry has no effect if the session was used after the entry was
 * proposed. A new leader restarts the timeouts of all sessions.
 */

import { busy, type ConclaveError } from "../../base/errors.ts";
import { maxSessionsOf } from "../../machine/index.ts";
import { UNRESTRICTED } from "../../security/rights.ts";
import type { Peer, Responder } from "../../transport/actor-system/index.ts";
import type { NodeResponse } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";
import type { Proposals } from "./proposals.ts";

/** The maximum number of sessions that one entry ends. */
const MAX_EXPIRED_PER_ENTRY = 1_000;
/** The maximum number of sessions that one connection can open or hold. A normal client needs only one. */
const MAX_SESSIONS_PER_LINK = 1_000;
const RETRY_MS = 1_000;

export class Sessions {
  readonly #context: NodeContext;
  readonly #admission: Pick<Admission, "checkCommand">;
  readonly #proposals: Pick<Proposals, "propose">;
  /** Clients whose session is proposed and not applied yet. */
  readonly #opening = new Set<Responder<NodeResponse>>();
  /** The sessions that each connection uses, and the connection that uses each session. */
  readonly #held = new Map<Peer, Set<number>>();
  readonly #heldBy = new Map<number, Peer>();
  /** Sessions that have not ended, by the connection on which they were opened. */
  readonly #opened = new Map<Peer, Set<number>>();
  /** When each session without a connection was last in use. */
  #lastUsedMs = new Map<number, number>();

  constructor(context: NodeContext, admission: Pick<Admission, "checkCommand">, proposals: Pick<Proposals, "propose">) {
    this.#context = context;
    this.#admission = admission;
    this.#proposals = proposals;
  }

  /** @throws ConclaveError as `Admission.checkCommand`; `BUSY` if too many sessions are open */
  open(peer: Peer | null, secret: string, responder: Responder<NodeResponse>): void {
    const { replicated, limits, actor } = this.#context;
    this.#admission.checkCommand(peer);
    const maxSessions = Math.min(limits.maxSessions, maxSessionsOf(replicated.quotaBytes));
    if (replicated.sessionCount + this.#opening.size >= maxSessions && !this.#evictSession()) {
      throw busy(`${replicated.sessionCount} sessions are open, of at most ${maxSessions}.`, RETRY_MS);
    }
    const principal = peer?.identity ?? UNRESTRICTED;
    if (peer !== null && (this.#opened.get(peer)?.size ?? 0) >= MAX_SESSIONS_PER_LINK) {
      throw busy("Too many sessions of this connection are open.", RETRY_MS);
    }
    if (peer !== null) actor.watch(peer);
    const opening: Responder<NodeResponse> = {
      ok: (opened) => {
        if (!this.#opening.delete(opening)) return;
        if (peer !== null && opened.type === "session") add(this.#opened, peer, opened.session);
        responder.ok(opened);
      },
      fail: (error) => {
        if (this.#opening.delete(opening)) responder.fail(error);
      },
    };
    this.#opening.add(opening);
    this.#proposals.propose({ type: "open-session", secret, principal }, opening, peer);
  }

  get isOpening(): boolean {
    return this.#opening.size > 0;
  }

  /**
   * Fails the requests that wait for a new session. That is safe even if the session opens later, because the client
   * has sent no command in it.
   */
  rejectOpening(error: ConclaveError): void {
    for (const responder of [...this.#opening]) responder.fail(error);
  }

  /** Notes that a connection uses this session. The session does not expire while the connection is open. */
  hold(session: number, peer: Peer): void {
    const known = this.#held.get(peer);
    if (known === undefined) this.#context.actor.watch(peer);
    else if (known.size >= MAX_SESSIONS_PER_LINK) return;
    const before = this.#heldBy.get(session);
    if (before === peer) return;
    if (before !== undefined) this.#held.get(before)?.delete(session);
    this.#heldBy.set(session, peer);
    this.#lastUsedMs.delete(session);
    add(this.#held, peer, session);
  }

  handleLinkLost(peer: Peer): void {
    const { clock, replicated } = this.#context;
    for (const session of this.#held.get(peer) ?? []) {
      this.#heldBy.delete(session);
      if (replicated.hasSession(session)) this.#lastUsedMs.set(session, clock.nowMs());
    }
    this.#held.delete(peer);
    this.#opened.delete(peer);
  }

  /** Called periodically. Forgets sessions that have ended, and on the leader proposes to end idle ones. */
  expire(canPropose: boolean): void {
    const sessions = this.#findIdle();
    this.#forgetEnded();
    for (let i = 0; canPropose && i < sessions.length; i += MAX_EXPIRED_PER_ENTRY) {
      this.#proposals.propose({ type: "expire-sessions", sessions: sessions.slice(i, i + MAX_EXPIRED_PER_ENTRY) });
    }
  }

  /**
   * Called when this node becomes the leader. It can't know when the sessions were last used under the previous leader.
   */
  restartTimeouts(): void {
    this.#lastUsedMs.clear();
  }

  /** How many sessions this node remembers. */
  get size(): number {
    return this.#heldBy.size + this.#lastUsedMs.size;
  }

  /**
   * Ends the oldest sessions without a connection, on a node that processes take turns to run. If only short scripts
   * run that node, no script lives until a session times out, so old sessions would pile up. Returns whether it has
   * proposed to end any.
   */
  #evictSession(): boolean {
    const { downtime, replicated } = this.#context;
    if (downtime === undefined || this.#opening.size > 0) return false;
    const sessions = [...replicated.sessions()]
      .filter(({ id }) => !this.#heldBy.has(id))
      .slice(0, MAX_EXPIRED_PER_ENTRY);
    if (sessions.length > 0) this.#proposals.propose({ type: "expire-sessions", sessions });
    return sessions.length > 0;
  }

  #findIdle(): { readonly id: number; readonly next: number }[] {
    const { clock, limits, replicated } = this.#context;
    const nowMs = clock.nowMs();
    const idle: { readonly id: number; readonly next: number }[] = [];
    const lastUsedMs = new Map<number, number>();
    for (const session of replicated.sessions()) {
      if (this.#heldBy.has(session.id)) continue;
      const usedMs = this.#lastUsedMs.get(session.id) ?? nowMs;
      lastUsedMs.set(session.id, usedMs);
      if (nowMs - usedMs >= limits.sessionTimeoutMs) idle.push(session);
    }
    this.#lastUsedMs = lastUsedMs;
    return idle;
  }

  #forgetEnded(): void {
    const { replicated } = this.#context;
    for (const [session, peer] of this.#heldBy) {
      // The id of a session is the index of its entry. So a session above the applied index might not be open yet.
      if (session > replicated.appliedIndex || replicated.hasSession(session)) continue;
      this.#heldBy.delete(session);
      this.#held.get(peer)?.delete(session);
    }
    for (const [peer, sessions] of this.#opened) {
      for (const session of sessions) if (!replicated.hasSession(session)) sessions.delete(session);
      // Removes the connection here too, because it may have been lost before its session was opened.
      if (sessions.size === 0) this.#opened.delete(peer);
    }
  }
}

function add(sessions: Map<Peer, Set<number>>, peer: Peer, session: number): void {
  const known = sessions.get(peer);
  if (known === undefined) sessions.set(peer, new Set([session]));
  else known.add(session);
}
