/**
 * Writes the data directory of a node from a script, which acts as the leader and as its clients. Only the recorder runs
 * scripts, so a change of a script does not affect the logs that are already stored.
 */

import { crc32 } from "node:zlib";
import { standardClock } from "../../../src/base/async/clock.ts";
import type { Hole } from "../../../src/base/codec/payload.ts";
import { fillHoles } from "../../../src/base/codec/value-codec.ts";
import { type AnyMachine, ReplicatedState } from "../../../src/machine/index.ts";
import { createConfiguration, EntryKind, encodeConfiguration } from "../../../src/raft/index.ts";
import { type EntryId, IdentityFile, SnapshotStore, Wal, type WalEntry } from "../../../src/storage/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { CLUSTER_VERSIONS } from "../../../src/transport/link/hello.ts";
import {
  type CommandBatch,
  type EntryData,
  encodeEntryData,
  stampTimes,
} from "../../../src/transport/protocol/entry.ts";
import { encodeLeaseCommand, type LeaseCommand } from "../../../src/transport/protocol/leases.ts";
import { decodeCallResult, encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import type { Applied, Outcome } from "../../../src/transport/protocol/outcome.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import { PlainLog } from "../../storage/plain-log.ts";
import { DATA_DIR } from "../files.ts";
import { createMachine } from "../replay.ts";

type Script = (log: ScriptedLog, prng: Prng) => Promise<void>;

/** Each script writes one log, which gets its name. Small logs keep the states small, and so the replay fast. */
export type Scripts = Readonly<Record<string, Script>>;

type CallsOf<Machine extends AnyMachine> = Machine["commands"] & Machine["queries"];
type ArgsOf<Call> = Call extends (state: never, args: infer Args, context: never) => unknown ? Args : never;
type ResultOf<Call> = Call extends (...args: never) => infer Result ? Result : never;

/** Sends a command, or runs a query. Returns undefined if the call was rejected, or has a lease. */
export type Caller<Machine extends AnyMachine> = <Name extends keyof CallsOf<Machine> & string>(
  name: Name,
  args: ArgsOf<CallsOf<Machine>[Name]>,
  lease?: string,
) => ResultOf<CallsOf<Machine>[Name]> | undefined;

const MEMBER = { id: "n1", url: "ws://127.0.0.1:7001", priority: 1 };
const CONFIGURATION = encodeConfiguration(createConfiguration([MEMBER]));
const ENTRIES_PER_FRAME = 100;

/** Returns each of the fields with a probability. */
export const some = <const Fields extends object>(prng: Prng, fields: Fields, chance = 0.3): Partial<Fields> =>
  Object.fromEntries(Object.entries(fields).filter(() => prng.chance(chance))) as Partial<Fields>;

export const times = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));

export class ScriptedLog {
  readonly state = new ReplicatedState(createMachine());
  /** The term and the clocks of the leader. */
  term = 1;
  timeMs = Date.UTC(2026, 0, 1);
  clockMs = 0;
  /** The session in which `send` sends its commands. `first` is the number of the next command. */
  sender: Omit<CommandBatch, "type" | "commands" | "floor"> = { session: 0, first: 1 };
  readonly #store: SnapshotStore;
  #start: EntryId | null = null;
  #entries: WalEntry[] = [];

  private constructor(store: SnapshotStore) {
    this.#store = store;
    this.#add(EntryKind.configuration, CONFIGURATION);
    this.append({ type: "activate-version", version: CLUSTER_VERSIONS.highest });
    this.append({ type: "activate-machine" });
    this.setQuota(1_000_000);
    this.openSession();
  }

  /** Runs a script, and returns the disk with its files. The same code always writes the same files. */
  static async record(name: string, script: Script): Promise<MemoryDisk> {
    const disk = new MemoryDisk([DATA_DIR]);
    const random = { next: () => 0, id: () => name };
    const identity = await IdentityFile.open({ disk, random }, DATA_DIR, "history", MEMBER.id, [MEMBER]);
    const log = new ScriptedLog(await SnapshotStore.open(disk, DATA_DIR, { salt: identity.clusterSalt }));
    await script(log, new Prng(crc32(name)));
    const options = { salt: identity.salt, record: identity, clock: standardClock, reserveBytes: 0 };
    const wal = await Wal.open(disk, DATA_DIR, { ...options, maxSegmentBytes: 128 * 1024 }, new PlainLog());
    for (let reset = log.#start; log.#entries.length > 0; reset = null) {
      const entries = log.#entries.splice(0, ENTRIES_PER_FRAME);
      const { term, index } = entries.at(-1) as WalEntry;
      await wal.append({ reset, entries, state: { term, votedFor: MEMBER.id, commitIndex: index } });
    }
    await wal.close();
    return disk;
  }

  append(content: EntryData): Applied | null {
    const bytes = encodeEntryData(content);
    stampTimes(bytes, this);
    return this.#add(EntryKind.command, bytes);
  }

  setQuota(bytes: number): void {
    this.append({ type: "set-quota", bytes, canRaise: true });
  }

  openSession(client: Pick<CommandBatch, "secret" | "principal"> = {}): void {
    this.append({ type: "open-session", ...client });
    this.sender = { ...client, session: this.state.appliedIndex, first: 1 };
  }

  /** Appends one entry with these commands. */
  send(...commands: Uint8Array[]): readonly Outcome[] {
    const { first } = this.sender;
    const applied = this.append({ type: "commands", ...this.sender, floor: first, commands });
    if (applied?.type !== "outcomes") return [];
    this.sender = { ...this.sender, first: first + applied.outcomes.filter(({ type }) => type !== "gap").length };
    return applied.outcomes;
  }

  lease(command: LeaseCommand): void {
    this.send(encodeLeaseCommand(command));
  }

  callerOf<Machine extends AnyMachine>(machine: Machine): Caller<Machine> {
    return (name, args, lease) => {
      const type = name in machine.commands ? "command" : "query";
      const call = encodeCall(machine, { type, name, args });
      if (lease !== undefined) return void this.lease({ type: "call", id: lease, handle: 1, call });
      const holes: Hole[] = [];
      const [outcome] = type === "query" ? [{ result: this.state.query(call, 0, holes), holes }] : this.send(call);
      if (outcome === undefined || !("result" in outcome)) return undefined;
      const result = decodeCallResult(fillHoles(outcome.result, outcome.holes ?? [], () => new Uint8Array()));
      // Only `malformed.ts` sends invalid arguments on purpose. Any other script would no longer reach its rule.
      if (result.type === "error") throw new Error(`The script has sent invalid arguments. ${result.message}`);
      return result.type === "done" ? (result.value as never) : undefined;
    };
  }

  /** Lets time pass without an entry, so that the next command can meet a deadline that has not fired yet. */
  skip(ms: number): void {
    this.timeMs += ms;
    this.clockMs += ms;
  }

  /** Moves only the time of day, as a sleep of the host does, and then fires the deadlines that are due. */
  jumpClock(ms: number): void {
    this.timeMs += ms;
    this.tick(0);
  }

  /** Lets time pass, and then fires one batch of the deadlines that are due. */
  tick(ms: number): void {
    this.skip(ms);
    this.append({ type: "tick", readings: [] });
  }

  async snapshot(): Promise<void> {
    const { index, pieces } = this.state.snapshot();
    await this.#store.write({ index, term: this.term, configuration: CONFIGURATION }, pieces);
  }

  /** Continues as a restored cluster does: the log begins at a snapshot, and all numbers are large. */
  async startGeneration(): Promise<void> {
    this.state.skipTo(this.timeMs * 1_000);
    this.#start = { index: this.state.appliedIndex, term: ++this.term };
    this.#entries = [];
    await this.snapshot();
    this.openSession();
  }

  #add(kind: EntryKind, data: Uint8Array): Applied | null {
    const index = this.state.appliedIndex + 1;
    this.#entries.push({ index, term: this.term, kind, data });
    return this.state.apply(index, kind === EntryKind.command ? data : null, this.term);
  }
}
