/** The actors of the rooms. The type `hall` has hooks, and the type `lobby` has none. */

import { type ActorContext, defineActor } from "../../../../../src/features/actors/definition.ts";
import { defineOpenActor } from "../../../../support/open-actors.ts";
import type { Prng } from "../../../engine/prng.ts";
import type { Worker } from "../../../workload.ts";
import type { FeatureContext } from "../../features/feature.ts";
import { ROOMS, VIEWER } from "../login.ts";
import { type HookChecker, type HookRun, markerOf, VIEWER_MARKER } from "./hooks.ts";

const LEAVE_AFTER_MS = [0, 0, 500, 5_000, 5_000, 10_000];
const IDLE_AFTER_MS = [100, 2_000, 60_000];
const CHANGE_SHARES = [1, 1, 0.5, 0];
const THROW_SHARES = [0, 0, 0.3];
const ASYNC_SHARES = [0, 0.5];
const MAX_HOOK_MS = 2_000;
const MAX_PEEK_MS = 300;
const DESTROY_CHANCE = 0.3;
const SCHEDULED_MS = 100;
/** The id of the actor that the hooks call. */
const ARCHIVE = "archive";

/** The methods for `load`. */
export const LOADS = ["read", "peek", "query"] as const;

interface RoomState {
  lines: string[];
  markers: string[];
  padding: string;
}

export interface RoomData {
  readonly lines: readonly string[];
  readonly users: readonly string[];
}

export type RoomMessage =
  | { readonly type: "line"; readonly line: string; readonly padding?: string }
  | { readonly type: "users"; readonly users: readonly string[] }
  | { readonly type: "destroyed" };

type Context = ActorContext<RoomState>;

/** The behaviour of the hooks of one room, for a whole run. */
interface Plan {
  readonly changeShare: number;
  readonly throwShare: number;
  readonly asyncShare: number;
  readonly isDestroyed: boolean;
}

export const hasHooks = (room: string): boolean => room !== ROOMS.at(-1);
export const typeOf = (room: string): string => (hasHooks(room) ? "hall" : "lobby");
export const getActorName = (room: string): string => `${typeOf(room)}/${room}`;

const createState = (): RoomState => ({ lines: [], markers: [], padding: "" });

/** Returns the users of a line such as "line 7 to ann bob", or null if the line is for all. */
export const receiversOf = (line: string): string[] | null => line.split(" to ")[1]?.split(" ") ?? null;
export const isFor = (user: string | null, line: string): boolean =>
  user === null || (receiversOf(line)?.includes(user) ?? true);

const read = ({ state, users, caller }: Context): RoomData => ({
  lines: state.lines.filter((line) => isFor(caller, line)),
  users,
});

const METHODS = {
  read,
  /** In a server, this method interleaves and takes time, so that broadcasts overtake its result. */
  peek: async (context: Context): Promise<RoomData> => read(context),
  /** In a server, this method needs a database that can be down. */
  query: async (context: Context): Promise<RoomData> => read(context),
  say({ state, broadcast }: Context, line: string, paddingBytes = 0): void {
    const to = receiversOf(line);
    state.lines.push(line);
    broadcast({ type: "line", line, padding: "x".repeat(paddingBytes) } satisfies RoomMessage, to ? { to } : undefined);
  },
  /** Tries to have an effect for a viewer, and so must never return true. A nested call has no caller. */
  async meddle(context: Context, choice: number): Promise<boolean> {
    if ((context.caller ?? VIEWER) !== VIEWER) return false;
    await EFFECTS[Math.floor(choice * EFFECTS.length)]?.(context, VIEWER_MARKER);
    return true;
  },
  pad(context: Context, bytes: number): void {
    if (bytes === 0) context.destroy();
    else context.state.padding = "x".repeat(bytes);
  },
  ignore(_: Context, _markers: readonly string[]): void {},
  destroy,
};

/** Sends the markers away, because a hook can share its save with this call, and the save has to show that hook. */
function destroy(context: Context): void {
  context.send(lobby, ARCHIVE).ignore(context.state.markers);
  context.broadcast({ type: "destroyed" } satisfies RoomMessage);
  context.destroy();
}

/** The definition for callers. Both types have the same methods. */
const lobby = defineOpenActor({ name: "lobby" as string, state: createState, methods: METHODS });

export type Room = typeof lobby;

/** Each way to change an actor. */
const CHANGES: readonly ((context: Context, marker: string) => unknown)[] = [
  ({ state }, marker) => state.markers.push(marker),
  ({ send }, marker) => send(lobby, ARCHIVE).ignore([marker]),
  ({ rows }, marker) => rows.set(marker, marker),
  ({ schedule }, marker) => schedule({ delayMs: SCHEDULED_MS }, "ignore", [marker]),
];

/** The changes in a room that gets destroyed. Each sends its marker, because the room might not save anything else. */
const SENT_CHANGES: typeof CHANGES = [
  ({ state, send }, marker) => {
    state.markers.push(marker);
    send(lobby, ARCHIVE).ignore([marker]);
  },
  ({ send }, marker) => send(lobby, ARCHIVE).ignore([marker]),
];

const EFFECTS: typeof CHANGES = [
  ...CHANGES,
  (context) => context.destroy(),
  ({ broadcast }, line) => broadcast({ type: "line", line } satisfies RoomMessage),
  ({ actor }) => actor(lobby, ARCHIVE).meddle(0),
  ({ actor }, marker) => actor(lobby, ARCHIVE).ignore([marker]),
];

export class Rooms {
  readonly leaveAfterMs: number;
  /** While this is false, no hook throws. */
  hasFaults = true;
  /** Until this time, the method `query` throws. */
  downUntilMs = 0;
  /** The size of the padding in the results of `query`, by the user. */
  readonly loadBytes = new Map<string | null, number>();
  readonly #context: FeatureContext;
  readonly #hooks: HookChecker;
  readonly #idleAfterMs: number;
  readonly #plans: ReadonlyMap<string, Plan>;

  constructor(context: FeatureContext, hooks: HookChecker) {
    const { prng } = context;
    this.#context = context;
    this.#hooks = hooks;
    this.leaveAfterMs = prng.pick(LEAVE_AFTER_MS);
    this.#idleAfterMs = prng.pick(IDLE_AFTER_MS);
    this.#plans = new Map(ROOMS.map((room) => [room, pickPlan(prng)]));
  }

  getPlan(room: string): Plan {
    return this.#plans.get(room) as Plan;
  }

  /** Returns both types for the process of a server. */
  define(worker: Worker) {
    const peek = (context: Context) => worker.sleep(worker.prng.between(0, MAX_PEEK_MS)).then(() => read(context));
    const query = async (context: Context) => {
      if (this.#context.nowMs() < this.downUntilMs) throw new Error("The database is down on purpose.");
      if (context.caller === VIEWER) await context.actor(lobby, ARCHIVE).read();
      return { ...read(context), padding: "x".repeat(this.loadBytes.get(context.caller) ?? 0) };
    };
    const ignore = ({ caller }: Context, markers: readonly string[]): void => {
      if (caller !== VIEWER && !markers.includes(VIEWER_MARKER)) return;
      this.#context.report("access-limited", "a method that is not in forViewers runs for a viewer");
    };
    const options = {
      ...lobby,
      methods: { ...METHODS, peek, query, ignore },
      interleave: ["peek" as const],
      forViewers: [...LOADS, "meddle" as const],
      leaveAfterMs: this.leaveAfterMs,
      idleAfterMs: this.#idleAfterMs,
    };
    const onJoin = (context: Context, user: string) => this.#runHook(worker, context, "onJoin", user);
    const onLeave = (context: Context, user: string) => this.#runHook(worker, context, "onLeave", user);
    return [defineActor(options), defineActor({ ...options, name: "hall", onJoin, onLeave })];
  }

  #runHook({ prng, sleep }: Worker, context: Context, hook: HookRun["hook"], user: string): void | Promise<void> {
    const { id, users, caller } = context;
    const name = getActorName(id);
    if (users.includes(user) !== (hook === "onJoin") || new Set(users).size < users.length || caller !== null)
      this.#context.report(
        "users-exact",
        `${hook} of ${name} for ${user} has the users ${users}, and caller ${caller}`,
      );
    const { changeShare, throwShare, asyncShare, isDestroyed } = this.getPlan(id);
    const run = this.#hooks.start({ hook, name, user });
    const finish = (): void => {
      const isChanging = prng.chance(changeShare);
      if (isChanging) prng.pick(isDestroyed ? SENT_CHANGES : CHANGES)(context, markerOf(run));
      context.broadcast({ type: "users", users: context.users } satisfies RoomMessage);
      if (this.hasFaults && prng.chance(throwShare)) throw new Error("The hook fails on purpose.");
      if (!isChanging) this.#hooks.endUnchanged(run);
      else if (isDestroyed && hook === "onLeave" && users.length === 0) destroy(context);
    };
    if (!prng.chance(asyncShare)) return finish();
    const waiting = prng.chance(0.7) ? sleep(prng.skewed(0, MAX_HOOK_MS)) : context.actor(lobby, ARCHIVE).ignore([]);
    return waiting.then(finish);
  }
}

const pickPlan = (prng: Prng): Plan => ({
  changeShare: prng.pick(CHANGE_SHARES),
  throwShare: prng.pick(THROW_SHARES),
  asyncShare: prng.pick(ASYNC_SHARES),
  isDestroyed: prng.chance(DESTROY_CHANCE),
});
