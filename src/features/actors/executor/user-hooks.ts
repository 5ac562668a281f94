/**
 * Decides which hooks an awake actor has to run. `PresentUsers` is the truth, and a hook is due for each user for whom
 * the most recent hook disagrees with that truth.
 *
 * An actor knows of the hooks that it has run since it was loaded, and of its *saved joins*. A join is saved together
 * with the changes of its hook, and deleted together with the changes of its leave hook. So each saved join gets exactly
 * one leave, in whichever process. A hook that changes nothing costs no log entry. Its join is saved only if the user
 * changes the actor later, or if the actor moves. After a crash, such a hook can therefore run again.
 *
 * A user who is there when the actor is destroyed is a *former user* until the leave. The hooks of such a user still run,
 * but can't create the actor again. `destroy` saves these joins with a mark, so that this also holds in the next process.
 */

import { Alarm } from "../../../base/async/alarm.ts";
import { RetryBackoff } from "../../../base/async/retry.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import type { AnyActor } from "../definition.ts";
import { GAP } from "../messages.ts";
import type { PresentUsers } from "./present-users.ts";
import type { SavedJoins } from "./saved-state.ts";

export type Hook = "onJoin" | "onLeave";

export interface UserHooksOptions {
  readonly environment: ClientEnvironment;
  readonly name: string;
  readonly id: string;
  readonly presentUsers: PresentUsers;
  broadcast(name: string, message: typeof GAP): void;
}

interface UserState {
  readonly user: string;
  /** Whether `context.users` has the user. It changes when a hook begins, so that each hook sees its own change. */
  isListed: boolean;
  /** Whether the most recent hook that has succeeded is `onJoin`. */
  hasJoined: boolean;
  /** Whether a hook runs, or waits for its save. */
  isRunning: boolean;
  isFormer: boolean;
}

/** Failed hooks are repeated after this delay, which doubles up to the maximum. */
const FIRST_RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;

export const hasHooks = ({ onJoin, onLeave }: AnyActor): boolean => onJoin !== undefined || onLeave !== undefined;

export class UserHooks {
  readonly #options: UserHooksOptions;
  readonly #onDue: () => void;
  readonly #states = new SeededMap<UserState>();
  /** The users whose hooks might have to run, in their order. */
  readonly #due = new Set<UserState>();
  /** The users whose most recent hooks have failed. */
  readonly #failed = new Set<UserState>();
  readonly #retryAlarm: Alarm;
  readonly #backoff: RetryBackoff;
  #hasStopped = false;

  /** @param onDue is called when `hasDue` has become true */
  constructor(options: UserHooksOptions, onDue: () => void) {
    this.#options = options;
    this.#onDue = onDue;
    this.#backoff = new RetryBackoff(options.environment, FIRST_RETRY_MS, MAX_RETRY_MS);
    this.#retryAlarm = new Alarm(options.environment.clock, () => {
      for (const { user } of this.#failed) this.update(user);
    });
    // Lists the users who are already here before their hooks run, so that `users` does not shrink when the actor moves.
    for (const user of options.presentUsers.usersOf(options.id)) this.update(user).isListed = true;
  }

  get users(): string[] {
    const users: string[] = [];
    for (const { user, isListed } of this.#states.values()) if (isListed) users.push(user);
    return users;
  }

  /** False while the actor has to stay awake, because it would forget the joins that it has not saved. */
  get isEmpty(): boolean {
    return this.#states.size === 0;
  }

  get hasDue(): boolean {
    return this.#due.size > 0;
  }

  get firstDue(): string | undefined {
    return this.#due.size > 0 ? this.#due.values().next().value?.user : undefined;
  }

  hasDueExcept(user: string | undefined): boolean {
    return this.#due.size > 1 || (this.hasDue && this.firstDue !== user);
  }

  isDue(user: string): boolean {
    return this.#due.has(this.#states.get(user) as UserState);
  }

  /** Whether a user has returned, but the `onJoin` can't begin, because the previous `onLeave` has not ended. */
  isReturning(user: string): boolean {
    const state = this.#states.get(user);
    return state?.isRunning === true && !state.isListed && this.#isHere(state);
  }

  /** Whether `onJoin` has returned for a user, and `onLeave` has not. Must not be called while a hook runs. */
  hasJoined(user: string): boolean {
    const state = this.#states.get(user);
    return state?.isRunning === true ? state.isListed : state?.hasJoined === true;
  }

  isFormer(user: string): boolean {
    return this.#states.get(user)?.isFormer === true;
  }

  /** Makes former users of those who are listed, or whose `onLeave` has yet to succeed. Returns the new former users. */
  addFormerUsers(): string[] {
    const users: string[] = [];
    for (const state of this.#states.values()) {
      if (state.isFormer || !(state.isListed || this.hasJoined(state.user))) continue;
      state.isFormer = true;
      users.push(state.user);
    }
    return users;
  }

  /** Undoes `addFormerUsers`, because the deletion could not be saved. */
  removeFormerUsers(users: readonly string[]): void {
    for (const state of users.map((user) => this.#states.get(user))) if (state !== undefined) state.isFormer = false;
  }

  /**
   * Adds the saved joins. Their users get time to return, because their browsers might be waiting for this very
   * process.
   */
  restore({ users, formerUsers }: SavedJoins): void {
    if (this.#hasStopped) return;
    for (const user of users) Object.assign(this.#stateOf(user), { isListed: true, hasJoined: true });
    for (const user of formerUsers) this.#stateOf(user).isFormer = true;
    this.#options.presentUsers.expect(this.#options.id, users);
  }

  /** Called when a user joins or leaves. */
  update(user: string): UserState {
    const state = this.#stateOf(user);
    if (state.isRunning) return state;
    this.#due.add(state);
    this.#onDue();
    return state;
  }

  /** Returns the hook that has to run now for a due user, after which `end` has to be called. Returns null if there is none. */
  begin(user: string): Hook | null {
    const state = this.#stateOf(user);
    this.#due.delete(state);
    // A method might have told browsers of a listed user, so that user gets both hooks even after leaving.
    const isOwedJoin = state.isListed && !state.hasJoined && !this.#failed.has(state);
    const wasListed = state.isListed;
    state.isListed = isOwedJoin || this.#isHere(state);
    state.isRunning = state.isListed !== state.hasJoined;
    if (state.isRunning) return state.isListed ? "onJoin" : "onLeave";
    // A failed hook no longer applies. Browsers might have loaded its change of the list, and no hook will correct
    // that.
    if (state.isListed !== wasListed) this.#options.broadcast(this.#options.name, GAP);
    this.#settle(state);
    return null;
  }

  /** @param isDone false if the hook has thrown, or its changes could not be saved */
  end(user: string, isDone: boolean): void {
    if (this.#hasStopped) return;
    const state = this.#stateOf(user);
    const hasChanged = state.isListed !== this.#isHere(state);
    state.isRunning = false;
    if (isDone) {
      state.hasJoined = state.isListed;
      this.#settle(state);
    } else {
      this.#failed.add(state);
      this.#backoff.fail();
      this.#retryAlarm.setFor(this.#options.environment.clock.nowMs() + this.#backoff.remainingMs);
    }
    if (hasChanged) this.update(user);
  }

  stop(): void {
    this.#hasStopped = true;
    this.#retryAlarm.cancel();
  }

  #isHere({ user }: UserState): boolean {
    return this.#options.presentUsers.has(this.#options.id, user);
  }

  #stateOf(user: string): UserState {
    const state = this.#states.get(user) ?? {
      user,
      isListed: false,
      hasJoined: false,
      isRunning: false,
      isFormer: false,
    };
    this.#states.set(user, state);
    return state;
  }

  #settle(state: UserState): void {
    if (!state.isListed) this.#states.delete(state.user);
    if (this.#failed.delete(state) && this.#failed.size === 0) this.#backoff.reset();
  }
}
