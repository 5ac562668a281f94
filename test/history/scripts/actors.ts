/** Scripts for the machine of actors. They send the commands of the processes that run actors. */

import { describeChange } from "../../../src/features/actors/machine/changes.ts";
import { actors, type SaveRequest } from "../../../src/features/actors/machine/machine.ts";
import { DELETED, packRows, sortChanges } from "../../../src/features/actors/machine/row-pages.ts";
import type { CallAttempt } from "../../../src/features/actors/machine/saved-calls.ts";
import {
  type ActorContent,
  decodeSlots,
  keptSlotOf,
  type SupportedType,
  slotOf,
} from "../../../src/features/actors/machine/state.ts";
import { MAX_DELETED_PAGES } from "../../../src/features/actors/machine/stored-rows.ts";
import { MAX_FAILURES } from "../../../src/features/actors/machine/version-1.ts";
import { MAX_TTL_MS } from "../../../src/transport/protocol/leases.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import { type ScriptedLog, type Scripts, some, times } from "./scripted-log.ts";

const IDS = ["a", "b", "c", "d"];
const BYTES = Uint8Array.of(1);

/** Returns shorthands for the actors of the type `room`. The lease of a process has the id of that process. */
function openRooms(log: ScriptedLog) {
  const call = log.callerOf(actors);
  const listSlots = () => decodeSlots(call("placement", { name: "room/" }) ?? { executors: [], slots: [] });
  const load = (id: string) => call("load", { name: `room/${id}` }) ?? { actor: null, revision: 0 };
  return {
    call,
    load,
    join(executor: string, options: Partial<SupportedType> = {}): void {
      log.lease({ type: "open", id: executor, ttlMs: MAX_TTL_MS });
      call(
        "join",
        { executor, types: [{ name: "room", version: 1, prefer: null, ...options }], zone: `zone ${executor}` },
        executor,
      );
    },
    close: (executor: string) => call("join", { executor, types: [], zone: null }, executor),
    end: (executor: string) => log.lease({ type: "end", id: executor }),
    /** Releases the slots that have to move, and keeps these actors. */
    release(executor: string, kept: readonly string[] = []): void {
      const moving = listSlots().filter(({ owner, isMoving }) => owner === executor && isMoving);
      const keptIn = (slot: unknown) => kept.filter((id) => slotOf(id) === slot).map(keptSlotOf);
      call("release", {
        executor,
        slots: moving.map(({ slot, token }) => ({ type: "room", slot, token, kept: keptIn(slot) })),
      });
    },
    take: (executor: string, maxActors = 9) => call("takeCalls", { executor, maxActors })?.actors.flat() ?? [],
    save(id: string, more: Partial<SaveRequest> = {}, content: Partial<ActorContent> = {}): SaveRequest {
      const { actor: base, revision } = load(id);
      const token = listSlots().findLast(({ slot }) => slot === slotOf(id) || slot === keptSlotOf(id))?.token ?? 0;
      const actor = describeChange(base, { version: 1, state: BYTES, timers: [], rowCount: 0, ...base, ...content });
      const [saveId, timeMs] = [log.state.appliedIndex, log.timeMs];
      const request = { name: `room/${id}`, token, revision, saveId, actor, timeMs, results: [], ...more };
      call("save", request);
      return request;
    },
  };
}

export const ACTOR_SCRIPTS: Scripts = {
  async "actor-calls"(log, prng) {
    openRooms(log).join("p");
    log.append({ type: "revoke-secret", id: "revoked", expiresAt: Infinity });
    for (let i = 0; i < 240; i++) {
      callActor(log, prng, Math.floor(i / 8));
      if (i === 140) await log.snapshot();
      if (i === 200) log.setQuota(log.state.stateBytes);
    }
    for (let i = 0; i < 3; i++) log.tick(120_000);
  },

  /** A user's inner calls reach the limit, and their results are then omitted. The user's own call stays with them. */
  async "caused-calls"(log) {
    const { call, join, save } = openRooms(log);
    join("p");
    log.setQuota(32 * 1024 * 1024);
    const own = { conversation: "own", number: 0, attempt: 1, sinceMs: 0, timer: null, root: "own.0" };
    for (let i = 0; i < 12; i++) {
      const attempt = { ...own, conversation: `${i}`, causedBy: "eve" };
      save("a", { results: [[attempt, new Uint8Array(200_000)]] });
      call("closeCall", { name: "room/a", call: { ...attempt, conversation: `closed ${i}` } });
    }
    save("b", { results: [[own, BYTES]] });
    log.tick(120_000);
    call("keepCall", { name: "room/a", call: { ...own, conversation: "open" } });
    for (let i = 0; i < 3; i++) log.tick(120_000);
  },

  async executors(log) {
    const { call, join, close, end, release, take, save } = openRooms(log);
    const sendToAll = () => save("a", { sent: IDS.map((id) => [`room/${id}`, "method", BYTES]) });
    log.setQuota(300_000);
    join("unused");
    end("unused");

    // A call is returned, and keeps failing.
    join("p", { pages: { forViewers: ["read"], volatile: true } });
    save("a", { sent: [["room/b", "method", BYTES, "ann"]] });
    for (let i = -9; i < MAX_FAILURES; i++) {
      for (const { name, id, failures } of take("p")) {
        if (i < 0) call("returnCalls", { executor: "p", name, ids: [id] });
        else save("b", { receipts: [{ id, failures, repeatMs: 100 }] });
      }
      log.tick(i < 0 ? 61_000 : 200);
    }

    // The call is retried, and then removed while it runs.
    const { id: failing = "" } = call("failing", { after: null })?.calls[0] ?? {};
    for (const isDiscarded of [false, true]) {
      const taken = take("p");
      if (isDiscarded) call("resumeSetAside", { id: failing, isDiscarded });
      for (const { id, failures } of taken) save("b", { receipts: [{ id, failures, repeatMs: 60_000 }] });
      call("resumeSetAside", { id: failing, isDiscarded });
    }
    for (const { id, failures } of take("p")) save("b", { receipts: [{ id, failures, repeatMs: null }] });

    // A scheduled call that keeps failing is removed.
    save("d", {}, { timers: [{ id: "t", atMs: log.timeMs + 60_000, method: "method", args: BYTES, failures: 10 }] });
    call("resumeSetAside", { id: "t", isDiscarded: true });
    take("p");
    save("d", {}, { timers: [] });

    // A call for a time of day is due after the host has slept.
    const dated = { id: "u", atMs: log.timeMs + 60_000, isTimeOfDay: true, method: "method", args: BYTES } as const;
    save("d", {}, { timers: [{ ...dated, failures: 0 }] });
    log.jumpClock(61_000);
    take("p");
    save("d", {}, { timers: [] });

    // An actor sends itself a call, and is destroyed while a user is there.
    save("d", { sent: [["room/d", "method", BYTES]], ownCalls: [0] });
    save("d", { actor: null, joins: [["ann", true]], formerJoins: [0] });
    for (const { id } of take("p")) save("d", { actor: null, receipts: [{ id, failures: 0, repeatMs: null }] });

    // A save without a base replaces the rows.
    save("a", { rows: packRows([["key", BYTES]]) });
    save("a", { actor: { version: 1, state: BYTES, timers: [] } });

    // Calls crash their processes.
    sendToAll();
    for (let i = 0; i < 5; i++) {
      take("p", i === 0 ? 1 : 3);
      if (i > 0) take("p");
      end("p");
      join("p");
    }
    for (const [i, { id }] of (call("setAside", { skip: 0 })?.calls ?? []).entries()) {
      call("resumeSetAside", { id, isDiscarded: i === 0 });
    }

    // Slots move to other processes, to a preferred zone, and to newer versions.
    join("q");
    release("p");
    take("p");
    close("p");
    release("p", ["a", "b"]);
    await log.snapshot();
    sendToAll();
    for (const executor of ["p", "q"]) take(executor);
    release("p");
    end("p");
    join("r", { version: 2, hasDowngrade: true, prefer: "zone r" });
    save("c", {}, { version: 2, previous: BYTES });
    join("s", { version: 3 });
    close("q");
    end("q");
    end("r");
    for (let i = 0; i < 3; i++) log.tick(5_000);
    save("c", {}, { version: 3, previous: undefined });
    join("t");
    end("s");
  },

  /** An actor with more pages than one command deletes. */
  async "many-rows"(log) {
    const { join, save } = openRooms(log);
    log.setQuota(100_000_000);
    join("p");
    for (let first = 0; first <= MAX_DELETED_PAGES; first += 201) {
      save("a", { rows: packRows(times(201, (i) => [`${1_000 + first + i}`, new Uint8Array(1_024)])) });
    }
    save("a", { actor: null });
    log.tick(1);
  },
};

/** Sends the commands of a random call. Calls have about this `number`, so some of them are repeated or late. */
function callActor(log: ScriptedLog, prng: Prng, number: number): void {
  const { call, load, take, save } = openRooms(log);
  const id = prng.pick(IDS);
  const name = `room/${id}`;
  const timersOf = (one: string) => load(one).actor?.timers ?? [];
  const attempt = (): CallAttempt => {
    const [conversation, [timer]] = [prng.pick(["k", "l", "1:um"]), timersOf(id)];
    return {
      conversation,
      number: number + prng.below(2),
      attempt: prng.below(3),
      sinceMs: prng.chance(0.2) ? 0 : (call("generation", undefined) ?? 0),
      timer: timer !== undefined && prng.chance(0.4) ? { name, id: timer.id, failures: prng.below(2) } : null,
      ...some(prng, { root: prng.pick([`${conversation}.${number}`, "k.0"]) }, 0.7),
    };
  };
  const change = (): void => {
    const value = () => (prng.chance(0.4) ? DELETED : new Uint8Array(prng.pick([1, 200, 700])));
    const rows = packRows(sortChanges(new Map(times(6, () => [prng.pick(["k", "é"]) + prng.below(11), value()]))));
    const timer = { id: `t${log.state.appliedIndex}`, atMs: log.timeMs + prng.pick([-5, 100, 99_000]), method: "m" };
    const timers = [...timersOf(id).slice(-2), { ...timer, args: BYTES, failures: 0 }];
    const state = new Uint8Array(prng.pick([9, 300])).fill(number, 4, 8);
    const parts: Partial<SaveRequest> = {
      ...some(prng, { rows, results: [[attempt(), BYTES]] }, 0.6),
      ...some(prng, { overtaken: [[attempt(), BYTES]], sent: [[`room/${prng.pick(IDS)}`, "m", BYTES]] }),
      ...some(prng, { joins: times(2, () => [prng.pick(["ann", "bob"]), prng.chance(0.6)] as const) }),
      ...some(prng, { actor: null, token: 0, revision: 1, secretIds: ["revoked"] }, 0.04),
    };
    const request = save(id, parts, some(prng, { state, timers }, 0.5));
    if (prng.chance(0.15)) call("save", { ...request, ...some(prng, { saveId: 0 }) });
  };
  const runDueCalls = (): void => {
    for (const { name: target, id: due, failures, sent } of take("p", 2)) {
      const [actor, repeatMs] = [target.slice("room/".length), prng.pick([null, null, 100])];
      const setAside = some(prng, { setAside: [{ id: due, failures: failures + 1 }] });
      const next = (timer: ActorContent["timers"][number]) =>
        timer.id !== due ? timer : repeatMs === null ? [] : { ...timer, failures: failures + 1 };
      if (sent === null) save(actor, setAside, { timers: timersOf(actor).flatMap(next) });
      else times(prng.pick([1, 1, 2]), () => save(actor, { ...setAside, receipts: [{ id: due, failures, repeatMs }] }));
    }
  };
  prng.pick<() => unknown>([
    change,
    change,
    change,
    change,
    runDueCalls,
    () => call("keepCall", { name, call: attempt() }),
    () => times(2, () => call("closeCall", { name, call: attempt() })),
    () => log.tick(prng.pick([200, 60_000])),
  ])();
}
