/** The route from which one page gets its tokens. It also knows what these tokens have allowed, and until when. */

import { createToken } from "../../cluster/secrets.ts";
import type { Prng } from "../../engine/prng.ts";
import { getVirtualClock } from "../../engine/process.ts";
import { nameOf } from "../features/actor-journal.ts";
import type { FeatureContext } from "../features/feature.ts";

/** Each room is a topic, a prefix of keys, and the id of an actor. */
export const ROOMS = [..."abc"];
/** There are few subjects, so some pages have the same. */
const SUBJECTS = ["ann", "bob"];
/** The tokens of this subject have their actors only in `read`. */
export const VIEWER = "val";
/** A hidden tab renews a token in time only if the token lasts for several heartbeats. */
const LONG_LIFE_MS = 150_000;
const LIVES_MS = [4_000, 30_000, LONG_LIFE_MS];
const ROOM_CHANCE = 0.75;
const SUBJECT_CHANGE_CHANCE = 0.6;

/** The content of all tokens between two changes. Its times are infinite until the event has happened. */
export interface Session {
  readonly id: string;
  readonly subject: string;
  readonly rooms: readonly string[];
  /** The time by which its last token has expired, even for a gateway with a slow clock. */
  expiredMs: number;
  /** The time at which the page has seen that its gateway uses a later token. */
  replacedMs: number;
  /** The time at which `revokeSecret` has returned. */
  revokedMs: number;
}

export interface LoginOptions {
  readonly subjects?: readonly string[];
  /** Returns the name of a room's actor. By default, it is a journal. */
  readonly getActorName?: (room: string) => string;
  /** The user and the rooms of the first tokens. By default, they are random. */
  readonly first?: Pick<Session, "subject" | "rooms"> | undefined;
}

export class Login {
  /** While this is true, the route returns its last token again, as a cache would. */
  isStuck = false;
  readonly #name: string;
  readonly #context: FeatureContext;
  readonly #prng: Prng;
  readonly #subjects: readonly string[];
  readonly #getActorName: (room: string) => string;
  #lifeMs: number;
  readonly #sessions: Session[] = [];
  #current: Session;
  #lastToken: string | null = null;

  constructor(name: string, context: FeatureContext, prng: Prng, options: LoginOptions = {}) {
    const { subjects = SUBJECTS, getActorName = nameOf, first } = options;
    this.#subjects = subjects;
    this.#getActorName = getActorName;
    this.#name = name;
    this.#context = context;
    this.#prng = prng;
    this.#lifeMs = prng.pick(LIVES_MS);
    this.#current = this.#addSession(first?.subject ?? prng.pick(subjects), first?.rooms);
  }

  get current(): Session {
    return this.#current;
  }

  /** Gives the next tokens another id, other rooms, and sometimes another subject. */
  change(lifeMs = this.#lifeMs): Session {
    const prng = this.#prng;
    this.#lifeMs = lifeMs;
    this.#current = this.#addSession(
      prng.chance(SUBJECT_CHANGE_CHANCE) ? prng.pick(this.#subjects) : this.#current.subject,
    );
    return this.#current;
  }

  /** Ends the faults of this route. The next tokens have the same rights as before, and last long. */
  settle(): Session {
    this.isStuck = false;
    this.#lifeMs = LONG_LIFE_MS;
    this.#current = this.#addSession(this.#current.subject, this.#current.rooms);
    return this.#current;
  }

  /** Returns a token. Only the tokens of one session allow the key that is named like the id of that session. */
  issue(): string {
    if (this.isStuck && this.#lastToken !== null) return this.#lastToken;
    const { id, subject, rooms } = this.#current;
    const nowMs = this.#context.nowMs();
    this.#current.expiredMs = nowMs + 2 * this.#lifeMs;
    const actors = rooms.map(this.#getActorName);
    const allow = {
      keys: [id, ...rooms.map((room) => `${room}/`)],
      topics: rooms,
      actors: subject === VIEWER ? { read: actors } : actors,
    };
    const expiresAt = getVirtualClock({ nowMs }).timeMs() + this.#lifeMs;
    this.#lastToken = createToken({ id, subject, allow, expiresAt });
    return this.#lastToken;
  }

  /** Records that the page's gateway has used a token of this session. */
  confirm(session: Session): void {
    for (const earlier of this.#sessions.slice(0, this.#sessions.indexOf(session))) {
      earlier.replacedMs = Math.min(earlier.replacedMs, this.#context.nowMs());
    }
  }

  /** Returns the sessions whose tokens might have been valid at this time or later. */
  findSince(sinceMs: number): Session[] {
    return this.#sessions.filter((one) => sinceMs <= Math.min(one.expiredMs, one.replacedMs, one.revokedMs));
  }

  /** Checks that a token has allowed the page to get data of a room. The data did not exist before `createdMs`. */
  checkAllowed(room: string, createdMs: number, data: string): void {
    if (this.findSince(createdMs).some(({ rooms }) => rooms.includes(room))) return;
    const detail = `${this.#name} gets ${data} of room ${room}, from ${createdMs} ms, with the tokens`;
    this.#context.report("access-limited", `${detail} ${JSON.stringify(this.#sessions)}`);
  }

  /** Returns the sessions whose tokens a gateway might have used at this time or later, even if they are not valid. */
  findUsedSince(sinceMs: number): Session[] {
    return this.#sessions.filter(({ replacedMs }) => sinceMs <= replacedMs);
  }

  /** Checks that a token explains why a request that began at `startMs` has failed with `FORBIDDEN`. */
  checkForbidden(room: string, startMs: number): void {
    if (this.findUsedSince(startMs).some(({ rooms }) => !rooms.includes(room))) return;
    this.#context.report("pages-served", `${this.#name} gets FORBIDDEN for room ${room}, which all its tokens allow`);
  }

  #addSession(subject: string, rooms: readonly string[] = ROOMS.filter(() => this.#prng.chance(ROOM_CHANCE))): Session {
    const session = {
      id: `${this.#name} session ${this.#sessions.length + 1}`,
      subject,
      rooms,
      expiredMs: -1,
      replacedMs: Infinity,
      revokedMs: Infinity,
    };
    this.#sessions.push(session);
    return session;
  }
}
