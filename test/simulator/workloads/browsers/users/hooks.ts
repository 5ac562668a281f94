/**
 * Checks that the joins and leaves of a user alternate, according to the log. Each run of a hook that changes its actor
 * puts a unique marker into that change, so the checker finds the run in a save without trusting the saved joins.
 * Also checks that no hook of an earlier join creates a destroyed actor again.
 */

import { decodeValue } from "../../../../../src/base/codec/value-codec.ts";
import type { SaveRequest } from "../../../../../src/features/actors/machine/machine.ts";
import { loadActor } from "../../features/actor-log.ts";
import { type FeatureContext, textOf } from "../../features/feature.ts";
import type { MachineReader } from "../../features/log-observer.ts";

export interface HookRun {
  readonly hook: "onJoin" | "onLeave";
  /** The name of the actor. */
  readonly name: string;
  readonly user: string;
}

/** The hooks of one user in one actor. The numbers are those of runs, which grow with time; -1 means none. */
interface Visits {
  readonly name: string;
  readonly user: string;
  readonly saved: Record<HookRun["hook"], number>;
  /** The runs that have ended without a change. The log does not show when these take effect. */
  readonly unchanged: Record<HookRun["hook"], number[]>;
}

const MARKER = /<hook (\d+)>/g;

export const markerOf = (run: number): string => `<hook ${run}>`;

/** The text that the methods of a viewer try to save and to send. */
export const VIEWER_MARKER = "<viewer>";

export class HookChecker {
  /** All runs that have started, by their numbers. */
  readonly runs: HookRun[] = [];
  readonly #context: FeatureContext;
  readonly #saved = new Set<number>();
  /** The users whose joins the cluster stores, by the name of the actor. */
  readonly #storedJoins = new Map<string, readonly string[]>();
  /** The names of the actors that have a saved state. */
  readonly #existing = new Set<string>();
  /** The users whose stored joins are older than the deletion of their actor, by the name of the actor. */
  readonly #formerUsers = new Map<string, readonly string[]>();
  readonly #visits = new Map<string, Visits>();

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.on("actors", (event, machine) => {
      if (event.type !== "command" || event.name !== "save" || event.result.type !== "done") return;
      this.#checkSave(event.args as SaveRequest, machine);
    });
  }

  /** Returns the number of the run. */
  start(run: HookRun): number {
    return this.runs.push(run) - 1;
  }

  endUnchanged(number: number): void {
    const run = this.runs[number] as HookRun;
    this.#getVisits(run).unchanged[run.hook].push(number);
  }

  /** Describes a hook that the actor still has to run if exactly these users are here. */
  findMissing(name: string, users: readonly string[]): string | null {
    for (const user of users) {
      const visits = this.#getVisits({ name, user });
      if (!mayHaveJoined(visits, Infinity)) return `${name} has not run onJoin for ${user}`;
    }
    for (const visits of this.#visits.values()) {
      if (visits.name !== name || users.includes(visits.user) || !needsLeave(visits, Infinity)) continue;
      return `${name} has saved the join ${visits.saved.onJoin} of ${visits.user}, who has gone, but no leave`;
    }
    const gone = this.#storedJoins.get(name)?.find((user) => !users.includes(user));
    return gone === undefined ? null : `the cluster keeps the join of ${gone}, who has left ${name}`;
  }

  #getVisits({ name, user }: Pick<HookRun, "name" | "user">): Visits {
    const key = `${name} ${user}`;
    const visits = this.#visits.get(key) ?? {
      name,
      user,
      saved: { onJoin: -1, onLeave: -1 },
      unchanged: { onJoin: [], onLeave: [] },
    };
    this.#visits.set(key, visits);
    return visits;
  }

  #checkSave({ name, rows, sent = [] }: SaveRequest, machine: MachineReader): void {
    const actor = loadActor(machine, name);
    const joins = machine.query("joins", { name, skip: 0 }) as string[];
    this.#checkDeletion(name, actor?.state, joins);
    this.#storedJoins.set(name, joins);
    const calls = [...(actor?.timers ?? []).map(({ args }) => args), ...sent.map(([, , args]) => args)];
    const parts = [actor?.state, rows, ...calls];
    const text = parts.map((bytes) => (bytes === undefined ? "" : textOf(bytes))).join();
    if (text.includes(VIEWER_MARKER)) this.#context.report("access-limited", `${name} saves the change of a viewer`);
    const numbers = [...text.matchAll(MARKER)].map(([, number]) => Number(number));
    for (const number of numbers.sort((a, b) => a - b)) if (!this.#saved.has(number)) this.#checkSaved(number);
  }

  /** @param state the state after a save; undefined if the actor does not exist */
  #checkDeletion(name: string, state: Uint8Array | undefined, joins: readonly string[]): void {
    let former = this.#formerUsers.get(name) ?? [];
    if (state === undefined) {
      if (this.#existing.delete(name)) former = this.#storedJoins.get(name) ?? [];
    } else if (!this.#existing.has(name)) {
      this.#existing.add(name);
      const { lines, markers } = decodeValue(state) as Record<"lines" | "markers", string[]>;
      const creator = lines.length > 0 ? undefined : this.runs.find((_, number) => markerOf(number) === markers[0]);
      // Cluster version 1 does not store which joins are older than a deletion.
      if (creator !== undefined && former.includes(creator.user) && !this.#context.isUpgrade)
        this.#context.report("hooks-paired", `${creator.hook} of ${creator.user} brings back the destroyed ${name}`);
    }
    this.#formerUsers.set(
      name,
      former.filter((user) => joins.includes(user)),
    );
  }

  #checkSaved(number: number): void {
    const { report, count } = this.#context;
    const run = this.runs[number] as HookRun;
    const visits = this.#getVisits(run);
    const { name, user, hook } = run;
    if (hook === "onJoin" ? needsLeave(visits, number) : !mayHaveJoined(visits, number))
      report("hooks-paired", `${name} saves the run ${number} of ${hook} for ${user} after ${JSON.stringify(visits)}`);
    this.#saved.add(number);
    visits.saved[hook] = number;
    count(hook === "onJoin" ? "joinsSaved" : "leavesSaved");
  }
}

/** Whether a saved join has had no leave before the given run. */
const needsLeave = ({ saved, unchanged }: Visits, before: number): boolean =>
  saved.onJoin > saved.onLeave && !unchanged.onLeave.some((run) => run > saved.onJoin && run < before);

/** Whether any join lies between the last saved leave and the given run. */
const mayHaveJoined = ({ saved, unchanged }: Visits, before: number): boolean =>
  saved.onJoin > saved.onLeave || unchanged.onJoin.some((run) => run > saved.onLeave && run < before);
