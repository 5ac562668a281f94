/**
 * The users whose browsers are subscribed to the actors of one type. Gateways report them in batches, as the members of
 * a presence topic: see `gateway/user-reports.ts`.
 *
 * Every executor of the type follows all reports, so that it already knows the users of an actor that moves to it.
 */

import * as v from "valibot";
import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { ClientEnvironment, Timer } from "../../../base/environment.ts";
import { MAX_TOPIC_LENGTH } from "../../../base/limits.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import { text } from "../../shared/arguments.ts";
import type { PresenceChange } from "../../topics/client/presence.ts";
import { USERS_PREFIX } from "../../topics/protocol.ts";
import type { AnyActor } from "../definition.ts";
import { USER } from "../machine/arguments.ts";
import type { Messenger, UserReport } from "../messages.ts";

export interface PresentUsersOptions {
  readonly environment: ClientEnvironment;
  readonly messenger: Messenger;
  readonly definition: AnyActor;
  /** Called when a user joins or leaves an actor. */
  onChange(id: string, user: string): void;
}

/** One user of one actor. */
interface Stay {
  readonly id: string;
  readonly user: string;
  /** The number of reports that list the user. */
  reports: number;
  /** Ends the stay. Null while a report lists the user. */
  timer: Timer | null;
}

const LEAVE_AFTER_MS = 10_000;
const REPORT: v.GenericSchema<UserReport> = v.array(
  v.strictTuple([v.pipe(text(MAX_TOPIC_LENGTH), v.nonEmpty()), USER]),
);

export class PresentUsers {
  readonly #options: PresentUsersOptions;
  /** By the id of the actor, and by the user. */
  readonly #stays = new SeededMap<SeededMap<Stay>>();
  /** The stays of each report, by the id of its member. */
  readonly #reports = new Map<string, readonly Stay[]>();
  /** The timers that end stays, with these stays. */
  readonly #timers = new Map<Timer, readonly Stay[]>();

  constructor(options: PresentUsersOptions) {
    this.#options = options;
  }

  /** The ids of the actors that have users. */
  get ids(): string[] {
    return Array.from(this.#stays, ([id]) => id);
  }

  /** Follows the reports until the signal is aborted. Resolves when all current reports are known. */
  async watch(signal: AbortSignal): Promise<void> {
    const { environment, messenger, definition } = this.#options;
    const onChange = (change: PresenceChange): void => this.#handle(change);
    const watch = () => messenger.presence(USERS_PREFIX + definition.name, { ...OWN_REQUEST, onChange, signal });
    const { members } = await retryUntilAvailable(environment, watch, signal);
    for (const member of members) this.#handle({ type: "joined", ...member });
  }

  usersOf(id: string): string[] {
    const users: string[] = [];
    for (const { user } of this.#stays.get(id)?.values() ?? []) users.push(user);
    return users;
  }

  has(id: string, user: string): boolean {
    return this.#stays.get(id)?.has(user) === true;
  }

  /** Treats users as if their last browsers had just disconnected, unless a report lists them. */
  expect(id: string, users: readonly string[]): void {
    this.#release(users.map((user) => this.#hold(id, user)));
  }

  /** Restarts the grace period of disconnected users, because they could not return while the leader was missing. */
  restartTimers(): void {
    const unlisted = [...this.#timers].flatMap(([timer, stays]) => stays.filter((stay) => stay.timer === timer));
    this.stop();
    this.#endLater(unlisted);
  }

  stop(): void {
    for (const timer of this.#timers.keys()) timer.cancel();
    this.#timers.clear();
  }

  #handle({ type, id: member, value }: PresenceChange): void {
    const known = this.#reports.get(member);
    if (type === "left") {
      this.#reports.delete(member);
      this.#release(known ?? []);
    } else if (known === undefined && v.is(REPORT, value)) {
      const stays = value.map(([id, user]) => this.#hold(id, user));
      this.#reports.set(member, stays);
    }
  }

  #hold(id: string, user: string): Stay {
    const stays = this.#stays.get(id) ?? new SeededMap<Stay>();
    const known = stays.get(user);
    const stay = known ?? { id, user, reports: 0, timer: null };
    stay.reports++;
    stay.timer = null;
    if (known !== undefined) return stay;
    stays.set(user, stay);
    this.#stays.set(id, stays);
    this.#options.onChange(id, user);
    return stay;
  }

  #release(stays: readonly Stay[]): void {
    this.#endLater(stays.filter((stay) => --stay.reports === 0));
  }

  #endLater(unlisted: readonly Stay[]): void {
    const { environment, definition } = this.#options;
    if (unlisted.length === 0) return;
    const timer = (environment.clock.test ?? environment.clock).setTimer(
      definition.leaveAfterMs ?? LEAVE_AFTER_MS,
      () => {
        this.#timers.delete(timer);
        for (const stay of unlisted) if (stay.timer === timer) this.#end(stay);
      },
    );
    this.#timers.set(timer, unlisted);
    for (const stay of unlisted) stay.timer = timer;
  }

  #end({ id, user }: Stay): void {
    const stays = this.#stays.get(id);
    stays?.delete(user);
    if (stays?.size === 0) this.#stays.delete(id);
    this.#options.onChange(id, user);
  }
}
