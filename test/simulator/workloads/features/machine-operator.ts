/**
 * A simulated operator with two tasks. One task pins the bank to version 1, and rolls the programs back. The other task
 * removes the machine `tickets`, and adds it again.
 */

import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { hasCode } from "../../../../src/platform/errors.ts";
import { NO_VERSION } from "../../../../src/transport/protocol/machine-entries.ts";
import type { Worker } from "../../workload.ts";
import { bank, oldBank } from "./bank.ts";
import type { FeatureContext } from "./feature.ts";

const MAX_PINNED_MS = 1_500;
const TICKET_MS = 500;
const REMOVAL_SHARE = 0.3;
const TIMEOUT = { timeoutMs: 3_000 };

/** The machine that the operator removes. Its timers must end with it, but its fencing tokens must keep growing. */
export const tickets = defineMachine({
  name: "tickets",
  version: 1,
  state: () => ({}),
  commands: {
    issue(_state, _args: null, context) {
      context.setTimer("expiry", TICKET_MS, "expire");
      return context.fencingToken();
    },
    expire: () => {},
  },
});

/** Returns one operation of the operator. Call it only after the bank is active. */
export function createMachineOperator(
  context: FeatureContext,
  hasDowngrade: boolean,
): (worker: Worker) => Promise<void> {
  const { log, report } = context;
  /** The version of each machine, as the log has set it. */
  const versions = new Map<string, number>();
  const pinned = new Set<string>();
  let unpins = 0;
  let lastToken = 0;

  log.onSwitched = ({ type, name, version: wanted }, version) => {
    const before = versions.get(name) ?? NO_VERSION;
    const isAllowed = type === "pin" ? version === (wanted ?? before) : version > before && !pinned.has(name);
    if (!isAllowed) report("rollback-by-command", `"${type}" takes ${name} from version ${before} to ${version}`);
    versions.set(name, version);
    if (wanted === null) pinned.delete(name);
    else if (type === "pin") pinned.add(name);
    if (wanted === null && name === bank.name) unpins++;
    if (version === NO_VERSION) log.timers.clear(`${name}:expiry`);
  };

  log.on(tickets.name, (event) => {
    if (event.type !== "command" || event.result.type !== "done") return;
    const token = event.result.value as number;
    if (token <= lastToken) report("fencing-tokens", `ticket ${token} is issued after ticket ${lastToken}`);
    lastToken = token;
  });

  const rollBack = async ({ client: { cluster }, prng, sleep }: Worker): Promise<void> => {
    const unpinsBefore = unpins;
    const forMs = prng.between(0, MAX_PINNED_MS);
    const { unprepared } = await cluster.pinMachine(bank.name, oldBank.version, TIMEOUT);
    context.rollBack(forMs, () => unprepared.length === 0 && unpins === unpinsBefore);
    await sleep(forMs);
    await cluster.unpinMachine(bank.name, TIMEOUT);
  };

  const remove = async ({ client }: Worker): Promise<void> => {
    await client.cluster.unpinMachine(tickets.name, TIMEOUT);
    await client.machine(tickets).issue(null, TIMEOUT);
    await client.cluster.removeMachine(tickets.name, TIMEOUT);
  };

  return async (worker) => {
    try {
      await (worker.prng.chance(REMOVAL_SHARE) ? remove(worker) : rollBack(worker));
    } catch (error) {
      const isRefused = !hasDowngrade && hasCode(error, "INVALID_ARGUMENT");
      if (!isRefused && !hasCode(error, "MACHINE_INACTIVE")) throw error;
    }
  };
}
