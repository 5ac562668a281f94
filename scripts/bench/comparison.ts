/** Measures the same calls with several systems, in alternating rounds. */

import { readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { ShortLivedMap } from "../../src/base/collections/short-lived.ts";
import { createCommand, integerOption } from "../../src/tools/cli/processes/command.ts";
import { failed } from "./failure.ts";
import type { Figures } from "./job.ts";
import { runCallers } from "./load/callers.ts";
import { seconds as duration } from "./plan.ts";
import { rounded } from "./samples.ts";
import { usageOf } from "./usage.ts";

/** Creates a command with the options of all comparisons of speed. */
export const createComparison = (
  typed: string,
  { rounds, seconds = 1.5, warmUp }: { rounds: number; seconds?: number; warmUp: number },
) =>
  createCommand(typed)
    .option("--rounds <n>", "how often each speed is measured", integerOption(1, 1_000), rounds)
    .option("--seconds <n>", "the duration of each measurement", duration, seconds)
    .option(
      "--warm-up <n>",
      "the number of calls with which one caller warms a system up",
      integerOption(0, 1_000_000),
      warmUp,
    )
    .option("--save <file>", "also write the results of all rounds to a file, as JSON");

export const onProgress = (text: string): void => void process.stderr.write(`${text}\n`);

/** @param client the index of the client that this caller uses */
export type Call = (caller: number, client: number) => Promise<void>;

/** The number of callers, and of the clients that they share. Each caller waits for a result before its next call. */
export interface Load {
  readonly callers: number;
  readonly clients: number;
}

export const ONE_PROGRAM: readonly Load[] = [1, 64].map((callers) => ({ callers, clients: 1 }));

export interface Contender {
  readonly name: string;
  readonly call: Call;
  /** The number of operations in one call, 1 by default. Rates and CPU times count operations, and latencies count calls. */
  readonly operationsPerCall?: number;
  /** The ids of the system's server processes, whose CPU time is measured. */
  readonly pids?: readonly number[];
  /** Prepares a measurement of about `seconds`, and returns the number of its calls. It is not measured itself. */
  readonly beforeRound?: (load: Load, seconds: number) => Promise<number>;
  /** Cleans up after a measurement. It is not measured itself. */
  readonly afterRound?: (load: Load, figures: Figures) => Promise<void>;
}

export interface Round extends Figures {
  /** The CPU time of this process for each call, in microseconds. */
  readonly client_us: number;
  /** The CPU time of all servers together for each call, in microseconds. */
  readonly servers_us: number;
}

export interface Measurement extends Load {
  readonly work: string;
  readonly system: string;
  /** The calls per second when the servers were new. */
  readonly cold: number;
  readonly rounds: Round[];
}

export interface SpeedOptions {
  readonly rounds: number;
  readonly seconds: number;
  /** The number of calls before the first round with one caller. See `warmUpSystem`. */
  readonly warmUp: number;
}

/**
 * Measures the cold rates, warms all systems up, and then measures the rounds. In each round the systems take turns.
 * Their order is reversed in every other round, so that no system profits from a quiet moment of the host.
 *
 * @param loads in ascending order
 */
export async function measureSpeed(
  work: string,
  loads: readonly Load[],
  contenders: readonly Contender[],
  { rounds, seconds, warmUp }: SpeedOptions,
): Promise<Measurement[]> {
  const rows = loads.flatMap((load) =>
    contenders.map((contender) => ({
      title: `${work}, ${load.callers} callers, ${contender.name}`,
      contender,
      load,
      result: { work, system: contender.name, ...load, cold: 0, rounds: [] as Round[] },
    })),
  );
  // The cold rates start with few callers, because these hardly warm a system up. The warm-up starts with many callers.
  for (const { title, contender, load, result } of rows) {
    onProgress(`cold: ${title}`);
    result.cold = (await measureRound(contender, load, seconds)).ops;
  }
  for (const { title, contender, load } of rows.toReversed()) {
    onProgress(`warming up: ${title}`);
    await warmUpSystem(contender, load, seconds, load.callers === 1 ? warmUp : MANY_CALLERS_FACTOR * warmUp);
  }
  for (let round = 1; round <= rounds; round++) {
    for (const { title, contender, load, result } of round % 2 === 0 ? rows.toReversed() : rows) {
      onProgress(`round ${round} of ${rounds}: ${title}`);
      await measureRound(contender, load, LEAD_IN * seconds);
      result.rounds.push(await measureRound(contender, load, seconds));
    }
  }
  return rows.map(({ result }) => result);
}

/** Before each round, a system runs unmeasured for this share of the round, because it has been idle. */
const LEAD_IN = 0.1;
/** Many callers make this many times as many calls in their warm-up, because their calls share log entries. */
const MANY_CALLERS_FACTOR = 3;

/**
 * Runs unmeasured rounds until a system has completed at least `calls` calls. With one caller, each write is a log entry
 * of its own. V8 optimizes a function after a number of calls, so a fixed time would leave a slow system colder.
 */
async function warmUpSystem(contender: Contender, load: Load, seconds: number, calls: number): Promise<void> {
  let callsMade = 0;
  const call: Call = (caller, client) => {
    callsMade++;
    return contender.call(caller, client);
  };
  while (callsMade < calls) await measureRound({ ...contender, call }, load, seconds);
}

/** A call that takes this long counts as lost. */
export const TIMEOUT_MS = 60_000;

async function measureRound(contender: Contender, load: Load, seconds: number): Promise<Round> {
  const { name, call, operationsPerCall = 1, pids = [] } = contender;
  const { callers, clients } = load;
  let callsLeft = await contender.beforeRound?.(load, seconds);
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
    const onTimeout = (): void => reject(failed(`${name} has not responded to a call for ${TIMEOUT_MS / 1_000} s.`));
    const timer = setTimeout(onTimeout, 1_000 * seconds + TIMEOUT_MS);
    runCallers({
      connections: callers,
      outstanding: 1,
      operationsPerCall,
      call: (caller) => call(caller, caller % clients),
      shouldContinue: (nowMs) => (callsLeft === undefined ? nowMs < endMs || calls === 0 : callsLeft-- > 0),
      onResult: () => calls++,
    })
      .then(resolve, reject)
      .finally(() => clearTimeout(timer));
  });
  const { user, system } = process.cpuUsage(clientBefore);
  const serversUs = 1_000 * ((await serversMs()) - serversBeforeMs);
  await contender.afterRound?.(load, figures);
  const perOperation = (us: number): number => rounded(us / calls / operationsPerCall, 2);
  return { ...figures, client_us: perOperation(user + system), servers_us: perOperation(serversUs) };
}

/** The jobs for which callers wait. */
export class PendingJobs {
  readonly #waiting = new ShortLivedMap<string, () => void>();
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

/** Returns a line with these versions, the version of Node, and the processors. */
export function setupText(versions: readonly string[]): string {
  const processors = `${os.availableParallelism()} x ${os.cpus()[0]?.model}`;
  return [...versions, `node ${process.versions.node}`, processors].join(", ");
}
