/** Measures the same calls with several systems, in alternating rounds. */

import { readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { createCommand, integer } from "../../src/tools/cli/processes/command.ts";
import { failed } from "./failure.ts";
import type { Figures } from "./job.ts";
import { runCallers } from "./load/callers.ts";
import { seconds as duration } from "./plan.ts";
import { rounded } from "./samples.ts";
import { usageOf } from "./usage.ts";

/** Creates a command with the options of all comparisons of speed. */
export const createComparison = (typed: string, { rounds }: { readonly rounds: number }) =>
  createCommand(typed)
    .option("--rounds <n>", "how often each speed is measured", integer(1, 1_000), rounds)
    .option("--seconds <n>", "the duration of each measurement", duration({ canBeZero: false }), 1.5)
    .option("--save <file>", "also write the results of all rounds to a file, as JSON");

export const onProgress = (text: string): void => void process.stderr.write(`${text}\n`);

/** @param client is the index of the client that this caller uses */
export type Call = (caller: number, client: number) => Promise<void>;

/** Callers that each wait for a result before their next call, and share some clients. */
export interface Load {
  readonly callers: number;
  readonly clients: number;
}

export const ONE_PROGRAM: readonly Load[] = [1, 64].map((callers) => ({ callers, clients: 1 }));

export interface Contender {
  readonly name: string;
  readonly call: Call;
  /** The processes of its servers, whose CPU time is measured. */
  readonly pids?: readonly number[];
}

export interface Round extends Figures {
  /** The CPU time of this process for each call, in microseconds. */
  readonly client_us: number;
  /** The same for all servers together. */
  readonly servers_us: number;
}

export interface Measurement extends Load {
  readonly work: string;
  readonly system: string;
  readonly rounds: Round[];
}

/** The systems take turns, and in every other round their order is reversed: none profits from a quiet moment. */
export async function measureSpeed(
  work: string,
  loads: readonly Load[],
  contenders: readonly Contender[],
  { rounds, seconds }: { readonly rounds: number; readonly seconds: number },
): Promise<Measurement[]> {
  const all = loads.flatMap((load) => contenders.map((contender) => ({ contender, ...load, rounds: [] as Round[] })));
  for (const { contender, ...load } of all.slice(-contenders.length)) {
    onProgress(`warming up: ${work}, ${contender.name}`);
    await measureRound(contender, load, FIRST_WARM_UP * seconds);
  }
  for (let round = 1; round <= rounds; round++) {
    for (const { contender, rounds: results, ...load } of round % 2 === 0 ? [...all].reverse() : all) {
      onProgress(`round ${round} of ${rounds}: ${work}, ${load.callers} callers, ${contender.name}`);
      await measureRound(contender, load, WARM_UP * seconds);
      results.push(await measureRound(contender, load, seconds));
    }
  }
  return all.map(({ contender, ...measured }) => ({ work, system: contender.name, ...measured }));
}

/** Multiples of the duration: once under the last load, while V8 compiles the code, and then before each measurement. */
const FIRST_WARM_UP = 3;
const WARM_UP = 0.2;
/** A call that takes this long was lost. */
export const TIMEOUT_MS = 60_000;

async function measureRound(contender: Contender, { callers, clients }: Load, seconds: number): Promise<Round> {
  const { name, call, pids = [] } = contender;
  const serversMs = async (): Promise<number> => {
    const usages = await Promise.all(pids.map(usageOf)).catch(() =>
      Promise.reject(failed(`${name} has lost a server.`)),
    );
    return usages.reduce((sum, { cpuMs }) => sum + cpuMs, 0);
  };
  const [serversBeforeMs, clientBefore] = [await serversMs(), process.cpuUsage()];
  const endMs = performance.now() + 1_000 * seconds;
  let calls = 0;
  const figures = await new Promise<Figures>((resolve, reject) => {
    const onTimeout = (): void => reject(failed(`${name} has not answered a call for ${TIMEOUT_MS / 1_000} s.`));
    const timer = setTimeout(onTimeout, 1_000 * seconds + TIMEOUT_MS);
    runCallers({
      connections: callers,
      outstanding: 1,
      call: (caller) => call(caller, caller % clients),
      shouldContinue: (nowMs) => nowMs < endMs || calls === 0,
      onResult: () => calls++,
    })
      .then(resolve, reject)
      .finally(() => clearTimeout(timer));
  });
  const { user, system } = process.cpuUsage(clientBefore);
  const serversUs = 1_000 * ((await serversMs()) - serversBeforeMs);
  return { ...figures, client_us: rounded((user + system) / calls, 2), servers_us: rounded(serversUs / calls, 2) };
}

/** The jobs for which callers wait. */
export class PendingJobs {
  readonly #waiting = new Map<string, () => void>();
  #added = 0;

  get added(): number {
    return this.#added;
  }

  /** Returns a call that adds a job, and waits until its id is passed to `onDone`. */
  callOf(addJob: (id: string) => Promise<unknown>): Call {
    return async () => {
      const id = `job-${this.#added++}`;
      const done = new Promise<void>((resolve) => this.#waiting.set(id, resolve));
      await addJob(id);
      await done;
    };
  }

  readonly onDone = (id: string): void => {
    this.#waiting.get(id)?.();
    this.#waiting.delete(id);
  };
}

export const grouped = (value: number, maximumFractionDigits = 0): string =>
  value.toLocaleString("en-US", { maximumFractionDigits });

/** Returns the version of an installed package. */
export function versionOf(name: string): string {
  const file = path.join(import.meta.dirname, "..", "..", "node_modules", name, "package.json");
  return `${name} ${JSON.parse(readFileSync(file, "utf8")).version.replace(/^v/, "")}`;
}

/** Returns a line with these versions, that of Node, and the processors. */
export function setupText(versions: readonly string[]): string {
  const processors = `${os.availableParallelism()} x ${os.cpus()[0]?.model}`;
  return [...versions, `node ${process.versions.node}`, processors].join(", ");
}
