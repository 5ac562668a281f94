/**
 * Decides which process should run the node. A process defers to one that has a machine that it lacks, and a command
 * defers to any program: it hands the node over, and leaves the free lock to the others for a while.
 *
 * A process asks for the node only if it has all active machines. Its own machines then become active, too, so the
 * node never moves back. The messages are broadcasts of actors, which the tokens of users can't send.
 */

import type { Client } from "../../features/client.ts";
import { BUILT_IN_MACHINES } from "../../features/machines.ts";
import type { AnyMachine } from "../../machine/typed/definition.ts";
import { machineMissing, versionsOf } from "../../machine/typed/versions.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import type { Environment } from "../../platform/runtime/environment.ts";
import { NO_VERSION } from "../../transport/protocol/machine-entries.ts";
import type { JoinOptions } from "../options.ts";
import type { CommandOptions } from "./data.ts";
import { isMachineLacking } from "./node.ts";
import type { Takeover } from "./takeover.ts";

/** The names of actors have a slash, so these topics are free. Each names the processes that listen. */
const PROGRAMS = "programs";
const COMMANDS = "commands";
/** Stands for the option `machine`, which has no name. */
const ROOT = "";
/** The interval at which a process that can't run its new machine looks whether another process has started it. */
const RECHECK_MS = 250;

type Program = Pick<JoinOptions, "machines" | "machine"> & Pick<CommandOptions, "command">;

/** The machines of the sender. The holder sends this when it begins to listen, so that the others ask again. */
interface Announcement {
  readonly names: readonly string[];
  readonly isHolder: boolean;
}

/** The result of comparing the machines of this process with the active ones. */
export interface MachineComparison {
  /** This process has an active machine, but not its version. */
  readonly outdated: ConclaveError | null;
  /** This process has a new machine, but can't run the node for it, because it lacks an active one. */
  readonly conflict: ConclaveError | null;
}

interface CandidateOptions {
  readonly client: Client;
  readonly takeover: Pick<Takeover, "node" | "failure" | "isDeferring" | "handOver" | "retry">;
  readonly environment: Pick<Environment, "clock" | "random">;
  onCompared(): void;
}

export class Candidate {
  /** Null until the present node has answered. */
  comparison: MachineComparison | null = null;
  readonly #options: CandidateOptions;
  #program: Program = {};
  #round = new AbortController();

  constructor(options: CandidateOptions) {
    this.#options = options;
    options.client.on("leader", () => this.#restart());
  }

  setProgram(program: Program): void {
    this.#program = program;
    this.#options.takeover.isDeferring = false;
    this.#restart();
  }

  get #names(): string[] {
    const { machines = [], machine } = this.#program;
    return [...machines.map(({ name }) => name), ...(machine === undefined ? [] : [ROOT])];
  }

  #restart(): void {
    const { client, takeover } = this.#options;
    this.#round.abort();
    this.#round = new AbortController();
    this.comparison = null;
    if (client.leader === null) return;
    const { signal } = this.#round;
    const isCommand = this.#program.command !== undefined;
    takeover.isDeferring = isCommand;
    const channel = { kind: "broadcast", topic: isCommand ? COMMANDS : PROGRAMS } as const;
    const onMessage = (message: unknown): void => this.#receive(message, signal);
    this.#repeat(signal, async () => {
      await client.messenger.listen(channel, onMessage, { signal });
      this.#repeat(signal, () => this.#announce(signal));
    });
  }

  /** A final error means that the round has ended, or that the secret lacks a right. */
  #repeat(signal: AbortSignal, call: () => Promise<void>): void {
    retryUntilAvailable(this.#options.environment, call, signal).catch(() => {});
  }

  async #announce(signal: AbortSignal): Promise<void> {
    const { client, takeover, environment, onCompared } = this.#options;
    const listed = await client.machines({ signal });
    if (signal.aborted) return;
    const { machines = [], machine, command } = this.#program;
    const active = listed.filter(({ name, version }) => version !== NO_VERSION && !isBuiltIn(name));
    const lacking = active.find(({ name }) => !machines.some((own) => own.name === name));
    const added = machines.find((own) => !listed.some(({ name }) => name === own.name));
    const outdated = findOutdated(machines, active);
    const conflict = lacking && added ? conflictError(added.name, lacking.name) : null;
    const canRun = lacking === undefined && outdated === null;
    if (!canRun) takeover.isDeferring = true;
    else if (isMachineLacking(takeover.failure)) takeover.retry();
    this.comparison = { outdated, conflict };
    onCompared();
    if (conflict !== null) {
      await sleep(environment.clock, RECHECK_MS, signal);
      return this.#repeat(signal, () => this.#announce(signal));
    }

    const isHolder = takeover.node !== null;
    if (!isHolder && (command !== undefined || !canRun || takeover.failure !== null)) return;
    const isRemoved = (own: string): boolean =>
      listed.some(({ name, version }) => name === own && version === NO_VERSION);
    const announcement: Announcement = { names: this.#names.filter((name) => !isRemoved(name)), isHolder };
    const send = (topic: string) => client.messenger.send({ type: "broadcast", topic }, announcement, { signal });
    if (!isHolder) await send(COMMANDS);
    if (isHolder || added !== undefined || machine !== undefined) await send(PROGRAMS);
  }

  #receive(message: unknown, signal: AbortSignal): void {
    const { names, isHolder } = (message ?? {}) as Partial<Announcement>;
    if (!Array.isArray(names)) return;
    const { takeover } = this.#options;
    const own = this.#names;
    if (isHolder && takeover.node === null) this.#repeat(signal, () => this.#announce(signal));
    // The list of the active machines does not show the root machine, so the sender may lack it.
    if (own.includes(ROOT) && !names.includes(ROOT)) return;
    if (this.#program.command === undefined && names.every((name) => own.includes(name))) return;
    takeover.isDeferring = true;
    if (!isHolder) void takeover.handOver();
  }
}

const isBuiltIn = (name: string): boolean => BUILT_IN_MACHINES.some((machine) => machine.name === name);

function findOutdated(
  machines: readonly AnyMachine[],
  active: readonly Pick<AnyMachine, "name" | "version">[],
): ConclaveError | null {
  for (const { name, version } of active) {
    const own = machines.find((one) => one.name === name);
    if (own === undefined || versionsOf(own).some((one) => one.version === version)) continue;
    return machineMissing({ name, version }, own.version);
  }
  return null;
}

const conflictError = (added: string, lacking: string): ConclaveError =>
  new ConclaveError(
    "MACHINE_MISSING",
    `No process can run machine "${added}": this one lacks machine "${lacking}", which the cluster uses, and the node ` +
      "needs all machines. Pass both to `join` in one program. If the programs have nothing in common, give each its " +
      `own dataDir or schema. If "${lacking}" is no longer needed, run \`conclave client remove-machine ${lacking}\`.`,
  );
