/** The actor type `journal`. Its state lists the calls that have taken effect. Each call has a unique name. */

import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import { type ActorContext, defineActor } from "../../../../src/features/actors/definition.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { defineOpenActor } from "../../../support/open-actors.ts";

export interface JournalState {
  /** The number of calls before `calls`. Saved calls are dropped, so that the state stays small. */
  dropped: number;
  /** A constant text between the fields that change, so that a save is a patch with several separate changes. */
  readonly filler: string;
  readonly calls: string[];
}

/** The result of a call that changes a journal. */
export interface Entry {
  readonly call: string;
  /** The position of the call in the journal, from 1 on. It is 0 if the call has destroyed the actor. */
  readonly position: number;
}

type Context = ActorContext<JournalState>;

/** The part of the methods that depends on the process that runs them. */
export interface JournalOptions {
  readonly version: number;
  readonly hasDowngrade: boolean;
  /** Called at the start of each method that can change the state. */
  onRun(context: Context, call: string): void;
  /** Returns the number of calls that an actor has saved. */
  getSavedLength(id: string): number;
  /** Returns true at random, for a method that should throw. */
  shouldRefuse(): boolean;
  sleep(ms: number): Promise<void>;
}

const TYPE = "journal";
/** The actor that other actors call. It calls no actor itself, so that no two actors wait for each other. */
export const LAST_ID = "c";
/** The only actor that is destroyed. It has no scheduled calls. */
export const DESTROYED_ID = "d";
export const KEPT_IDS = [LAST_ID, ..."abefghijklm"];
export const nameOf = (id: string): string => `${TYPE}/${id}`;
export const NAMES = [...KEPT_IDS, DESTROYED_ID].map(nameOf);

const IDLE_MS = 300;
export const HANG_MS = 1_000;
const CALLS_KEPT = 4;

const FILLER = Array.from({ length: 100 }, (_, i) => i).join();

const createState = (): JournalState => ({ dropped: 0, filler: FILLER, calls: [] });

/**
 * Returns the state with its keys in a different order for each version, so that the versions are encoded differently.
 */
const convert = ({ dropped, filler, calls }: JournalState, version: number): JournalState =>
  version === 1 ? { dropped, filler, calls } : { calls, filler, dropped };

/** Returns null if the bytes are not a state. */
export function readJournal(bytes: Uint8Array): JournalState | null {
  try {
    const state = decodeValue(bytes) as JournalState;
    return state.filler === FILLER && state.dropped >= 0 && Array.isArray(state.calls) ? state : null;
  } catch {
    return null;
  }
}

/**
 * A stub of the actor type, through which its methods call other journals. The real definition can't refer to itself.
 */
const OTHER = defineActor({
  name: TYPE,
  state: createState,
  methods: { add: (_context, call: string, _durationMs: number): Entry => ({ call, position: 0 }) },
});

export function createJournal({ version, hasDowngrade, onRun, getSavedLength, shouldRefuse, sleep }: JournalOptions) {
  const append = ({ id, state }: Context, call: string): Entry => {
    const droppable = id === DESTROYED_ID ? 0 : getSavedLength(id) - CALLS_KEPT - state.dropped;
    state.dropped += state.calls.splice(0, Math.max(0, droppable)).length;
    return { call, position: state.dropped + state.calls.push(call) };
  };
  const refuseSometimes = (): void => {
    if (shouldRefuse()) throw new Rejection("REFUSED");
  };
  return defineOpenActor({
    name: TYPE,
    version,
    state: createState,
    ...(version > 1 && { upgrade: (old: JournalState) => convert(old, version) }),
    ...(hasDowngrade && { downgrade: (state: JournalState) => convert(state, 1) }),
    methods: {
      async add(context, call: string, durationMs: number, _padding?: string) {
        onRun(context, call);
        const entry = append(context, call);
        context.broadcast(call);
        if (durationMs > 0) await sleep(durationMs);
        refuseSometimes();
        return entry;
      },
      /** Adds the calls one by one, and streams an entry for each. */
      async *addAll(context, calls: readonly string[], durationMs: number) {
        for (const call of calls) {
          onRun(context, call);
          const entry = append(context, call);
          context.broadcast(call);
          await sleep(durationMs);
          yield entry;
        }
        refuseSometimes();
      },
      /** Ignores its signal, and uses its context long after its caller has given up. */
      async hang(context, call: string) {
        await sleep(HANG_MS);
        append(context, call);
        context.broadcast(call);
      },
      end(context, call: string): Entry {
        onRun(context, call);
        context.destroy();
        return { call, position: 0 };
      },
      /** Calls `add` on the actor `LAST_ID`. Even if this method runs again, `add` must take effect only once. */
      forward(context, call: string) {
        onRun(context, `forward ${call}`);
        return context.actor(OTHER, LAST_ID).add(call, 0);
      },
      /** Fails with `CALL_CYCLE`, because the actor would wait for itself. */
      loop: (context, call: string) => context.actor(OTHER, context.id).add(call, 0),
      schedule(context, method: "addScheduled" | "forwardScheduled", call: string, isCancelled: boolean) {
        onRun(context, `schedule ${call}`);
        const timer = context.schedule({ delayMs: 0 }, method, call);
        if (isCancelled) context.cancel(timer);
      },
      /**
       * Never fails, because a failed call would be repeated at an unpredictable time: the wall clocks of the processes
       * differ by minutes.
       */
      addScheduled(context, call: string) {
        onRun(context, call);
        append(context, call);
        context.broadcast(call);
      },
      async forwardScheduled(context, call: string) {
        await context.actor(OTHER, LAST_ID).add(call, 0);
        refuseSometimes();
      },
      read: ({ state }) => state,
      peek: ({ state }) => state,
      /** Fails, because an interleaving method must not change the actor. */
      cheat: ({ destroy }) => destroy(),
      /** Fails, because the message is too large. */
      flood(context, call: string) {
        append(context, call);
        context.broadcast(new Uint8Array(2 ** 20));
      },
    },
    interleave: ["peek", "cheat"],
    idleAfterMs: IDLE_MS,
  });
}

export type Journal = ReturnType<typeof createJournal>;
