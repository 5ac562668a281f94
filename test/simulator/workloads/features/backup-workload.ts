/**
 * Clients that write to three state machines, and save backups. Each backup has to contain the state of all three at
 * one moment.
 */

import { saveBackup } from "../../../../src/backup.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { encodeQuery } from "../../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../../src/features/key-value/machine.ts";
import { decodePage } from "../../../../src/features/key-value/responses.ts";
import { ReplicatedState } from "../../../../src/machine/replicated-state.ts";
import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";
import { readBackup } from "../../../../src/storage/backup-file.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { decodeCallResult, encodeCall } from "../../../../src/transport/protocol/machine-calls.ts";
import { joinParts, overrideMachine } from "../../checkers/observed-machine.ts";
import { History } from "../../history/history.ts";
import { checkLinearizability, type Model } from "../../history/linearizability.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";
import { createProgram } from "./programs.ts";

const KEY = "backed-up";
const FOLDER = "/backups";
const PATH = `${FOLDER}/1`;
/**
 * Large enough that a backup is sent in several parts. Small enough that the results in all sessions fit into one
 * simulated message.
 */
const PADDING = " ".repeat(500);
const TIMEOUT_MS = 2_000;
const BACKUP_SHARE = 0.06;
const MAX_CHECK_STEPS = 100_000_000;

class Cell extends Tables {
  readonly values = this.addTable<{ readonly id: ""; readonly value: number }>("values");
}

const cell = {
  state: () => new Cell(),
  commands: { set: ({ values }: Cell, value: number) => values.put(NO_NAME, { id: "", value }) },
  queries: { get: ({ values }: Cell) => values.get(NO_NAME, "")?.value ?? 0 },
};
const CELLS = [defineMachine({ ...cell, name: "cell" }), defineMachine({ ...cell, name: "other-cell" })];
/** Registers 0 and 1 are the machines in `CELLS`. Register 2 is `KEY` in the key-value store. */
const REGISTERS = [0, 1, 2];

/** A write sets the registers whose entry in `values` is not null. Reads and backups have no `values`. */
interface Operation {
  readonly type: "read" | "write" | "backup";
  readonly values: readonly (number | null)[];
}

type Values = readonly (number | null)[];

const model: Model<Values, Operation, Values> = {
  initialState: REGISTERS.map(() => 0),
  step: (state, { values }, outcome) => {
    if (outcome?.result.some((value, i) => value !== null && value !== state[i])) return [];
    return [state.map((value, i) => values[i] ?? value)];
  },
  describeState: (state) => state.join(),
  describeOperation: ({ type, values }) => `${type} ${values.join()}`,
  describeResult: (result) => result.join() || "ok",
};

const only = (register: number, value: number): Values => REGISTERS.map((i) => (i === register ? value : null));

/** @param onDeadData called if the backup has more than live data */
async function readContent(disk: MemoryDisk, index: number, onDeadData: () => void): Promise<Values> {
  const store = new KeyValueMachine();
  const program = createProgram(store, CELLS);
  const machine = overrideMachine(program, {
    restore: (parts, payloads) => program.restore(joinParts(parts), payloads),
  });
  const replicated = new ReplicatedState(machine);
  await replicated.restore(index, readBackup(disk, PATH));
  if (program.hasHistory || replicated.sessionCount > 0) onDeadData();
  const values = CELLS.map((definition) => {
    const result = decodeCallResult(program.query(encodeCall(definition, { type: "query", name: "get", args: null })));
    return result.type === "done" ? Number(result.value) : 0; // The machine might not have been active yet.
  });
  const [entry] = decodePage(store.query(encodeQuery({ op: "get", key: KEY }))).entries;
  return [...values, Number(entry?.value ?? 0)];
}

/** A fault can hit the node that writes the snapshot for a backup. */
function ignoreDiskError(error: unknown): void {
  if (!(hasCode(error, "DISK_FAILED") && error.message.includes("EIO"))) throw error;
}

export const createBackupWorkload: CreateFeatureWorkload = ({ nowMs, report }) => {
  const history = new History<Operation, Values>(nowMs);
  let written = 0;

  const record = async ({ name }: Worker, operation: Operation, call: () => Promise<Values>): Promise<Values> => {
    const pending = history.invoke(name, operation);
    try {
      const result = await call();
      pending.ok(result);
      return result;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) pending.fail();
      throw error;
    }
  };

  const write = (worker: Worker, register: number): Promise<Values> => {
    const [{ client }, target, value] = [worker, CELLS[register], ++written];
    return record(worker, { type: "write", values: only(register, value) }, async () => {
      await (target === undefined ? client.put(KEY, `${value}${PADDING}`) : client.machine(target).set(value));
      return [];
    });
  };

  const read = (worker: Worker, register: number): Promise<Values> => {
    const [{ client }, target] = [worker, CELLS[register]];
    return record(worker, { type: "read", values: [] }, async () =>
      only(
        register,
        target === undefined ? Number((await client.get(KEY))?.value ?? 0) : await client.machine(target).get(),
      ),
    );
  };

  const backUp = async (worker: Worker): Promise<void> => {
    const options = { disk: new MemoryDisk([FOLDER]), timeoutMs: TIMEOUT_MS };
    const onDeadData = (): void => report("backup-exact", "a backup has a history of changes, or sessions");
    const save = async () =>
      readContent(options.disk, (await saveBackup(worker.client, PATH, options)).index, onDeadData);
    await record(worker, { type: "backup", values: [] }, save).catch((error: unknown) => {
      // Simulated nodes have a smaller message limit than a real configuration allows, so a chunk of a snapshot might
      // not fit.
      if (!hasCode(error, "RESPONSE_TOO_LARGE")) throw error;
    });
  };

  return {
    machines: CELLS,
    work: async (worker) => {
      const { prng } = worker;
      if (prng.chance(BACKUP_SHARE)) await backUp(worker).catch(ignoreDiskError);
      else await prng.pick([read, write])(worker, prng.pick(REGISTERS));
    },
    finish: backUp,
    check: () => {
      const { calls } = history;
      const seen = new Set(calls.flatMap(({ outcome }) => outcome?.result ?? []));
      // Leaves out calls with an unknown outcome whose value no read has returned. They would only prolong the search.
      const relevant = calls.filter(
        ({ operation, outcome }) =>
          outcome !== null || operation.values.some((value) => value !== null && seen.has(value)),
      );
      const finding = checkLinearizability(model, relevant, { maxSteps: MAX_CHECK_STEPS });
      if (finding !== null) report("backup-exact", finding.explanation);
    },
  };
};
