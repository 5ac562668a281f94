/** The subscriptions of pages to rooms. With `load`, a page keeps a copy of the room's data, as the guide shows. */

import { onAbort } from "../../../../../src/base/async/abort.ts";
import { hasCode } from "../../../../../src/base/errors.ts";
import type { FeatureContext } from "../../features/feature.ts";
import type { Tab } from "../tab.ts";
import { VIEWER_MARKER } from "./hooks.ts";
import { isFor, type LOADS, type Room, type RoomData, type RoomMessage, typeOf } from "./rooms.ts";

interface View {
  readonly tab: Tab;
  readonly room: string;
  isActive: boolean;
  /** Null without `load`, and before the first `onLoad`. */
  data: RoomData | null;
  loads: number;
}

export const getRoom = ({ browser }: Tab, room: string) => browser.actor<Room>(typeOf(room), room);

export class Views {
  readonly #context: FeatureContext;
  readonly #views = new Set<View>();

  constructor(context: FeatureContext) {
    this.#context = context;
  }

  get #open(): View[] {
    return [...this.#views].filter(({ tab }) => tab.process.isAlive);
  }

  /** Returns the room of each subscription of a tab. */
  getRooms(tab: Tab): string[] {
    return this.#open.filter((view) => view.tab === tab).map(({ room }) => room);
  }

  /** Returns the first subscription of a tab. */
  find(tab: Tab): Readonly<View> | undefined {
    return this.#open.find((view) => view.tab === tab);
  }

  /** Returns the sorted users that a room must have, once each gateway uses the current token of its pages. */
  getUsers(room: string): string[] {
    const subjects = this.#open.filter((view) => view.room === room).map(({ tab }) => tab.login.current.subject);
    return [...new Set(subjects)].sort();
  }

  /** Subscribes until the signal is aborted, or a token no longer allows the room. */
  subscribe(tab: Tab, room: string, load: (typeof LOADS)[number] | null, signal: AbortSignal): Promise<void> {
    const view: View = { tab, room, isActive: false, data: null, loads: 0 };
    const startMs = this.#context.nowMs();
    const hasLoad = load !== null;
    this.#views.add(view);
    return tab.attempt(room, async () => {
      const { promise: ended, resolve, reject } = Promise.withResolvers<void>();
      const onMessage = (given: unknown): void => {
        const message = given as RoomMessage;
        if (message.type === "line") this.#checkReceiver(tab, startMs, message.line);
        if (hasLoad) this.#apply(view, message);
      };
      const onLoad = (data: RoomData): void => {
        if (view.loads++ > 0) this.#context.count("browserGaps");
        view.data = data;
      };
      const options = { onError: reject, signal };
      try {
        await (hasLoad
          ? getRoom(tab, room).subscribe(onMessage, { ...options, load, onLoad })
          : getRoom(tab, room).subscribe(onMessage, { ...options, timeoutMs: Number.POSITIVE_INFINITY }));
        if (hasLoad && view.data === null) this.#report(view, "is subscribed before its first onLoad");
        view.isActive = true;
        onAbort(signal, () => resolve());
        if (signal.aborted) resolve();
        await ended;
      } catch (error) {
        // Only the first load ends the subscription if it throws.
        if (view.data !== null || !hasCode(error, "ACTOR_FAILED")) throw error;
      } finally {
        this.#views.delete(view);
      }
    });
  }

  /** Describes a subscription that has not started, or that the current token of its page does not allow. */
  findUnsettled(): string | null {
    const view = this.#open.find(({ tab, room, isActive }) => !isActive || !tab.login.current.rooms.includes(room));
    if (view === undefined) return null;
    return `the subscription of ${view.tab.name} to ${view.room} has not ${view.isActive ? "ended" : "started"}`;
  }

  /** Describes a copy that differs from the actor's data. */
  findOutdated(room: string, actual: Pick<RoomData, "lines"> & Partial<RoomData>): string | null {
    for (const { tab, data } of this.#open.filter((view) => view.room === room)) {
      if (data === null) continue;
      const hasUsers = actual.users === undefined || `${data.users.toSorted()}` === `${actual.users.toSorted()}`;
      const lines = actual.lines.filter((line) => isFor(tab.login.current.subject, line));
      if (hasUsers && `${data.lines}` === `${lines}`) continue;
      return `${tab.name} has ${JSON.stringify(data)} for room ${room}, instead of ${JSON.stringify(actual)}`;
    }
    return null;
  }

  #checkReceiver({ name, login }: Tab, sinceMs: number, line: string): void {
    if (line !== VIEWER_MARKER && login.findSince(sinceMs).some(({ subject }) => isFor(subject, line))) return;
    this.#context.report("access-limited", `${name} gets the broadcast "${line}"`);
  }

  #apply(view: View, message: RoomMessage): void {
    const { data } = view;
    if (data === null) this.#report(view, "gets a broadcast before its first onLoad");
    else if (message.type === "users") view.data = { ...data, users: message.users };
    else if (message.type === "destroyed") view.data = { ...data, lines: [] };
    else if (data.lines.includes(message.line)) this.#report(view, `gets ${message.line}, which it already has`);
    else view.data = { ...data, lines: [...data.lines, message.line] };
  }

  #report({ tab, room }: View, detail: string): void {
    this.#context.report("loads-exact", `${tab.name} in room ${room} ${detail}`);
  }
}
