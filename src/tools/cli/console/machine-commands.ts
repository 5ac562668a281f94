/** The commands for the state machines of programs. */

import type { PinResult } from "../../../client.ts";
import { BUILT_IN_MACHINES } from "../../../features/machines.ts";
import { onOneLine } from "../../../platform/codec/escape.ts";
import { NO_VERSION } from "../../../transport/protocol/machine-entries.ts";
import type { ConsoleCommand } from "./command.ts";

const machines: ConsoleCommand = {
  name: "machines",
  usage: "machines",
  help: "show the state machines of programs, with their active versions",
  words: [0, 0],
  run: async (_args, { client, signal, print }) => {
    const own = (await client.machines({ signal }))
      .filter(({ name }) => !BUILT_IN_MACHINES.some((builtIn) => builtIn.name === name))
      .map(({ name, version, isPinned }) => ({ name, version, isPinned }));
    for (const { name, version, isPinned } of own) {
      const state = version === NO_VERSION ? "removed" : `version ${version}${isPinned ? ", pinned" : ""}`;
      print(onOneLine(`${name}: ${state}`));
    }
    if (own.length === 0) print("no machines");
    return { machines: own };
  },
};

/** Returns the text for a pin or a removal. */
const describePin = ({ unprepared }: PinResult): string =>
  unprepared.length === 0
    ? "ok, the older program can start on every member"
    : onOneLine(`done, but not on ${unprepared.join(", ")}: start the newer program there, and repeat this command`);

const pinMachine: ConsoleCommand = {
  name: "pin-machine",
  usage: "pin-machine NAME VERSION",
  help: "take a state machine back to a version and keep it there, before a rollback",
  words: [2, 2],
  run: async ({ words: [name = "", version] }, { client, signal, print }) => {
    const result = await client.cluster.pinMachine(name, Number(version), { signal });
    print(describePin(result));
    return result;
  },
};

const unpinMachine: ConsoleCommand = {
  name: "unpin-machine",
  usage: "unpin-machine NAME",
  help: "let the cluster upgrade a pinned state machine, or add a removed one again",
  words: [1, 1],
  run: async ({ words: [name = ""] }, { client, signal, print }) => {
    await client.cluster.unpinMachine(name, { signal });
    print("ok");
    return {};
  },
};

const removeMachine: ConsoleCommand = {
  name: "remove-machine",
  usage: "remove-machine NAME",
  help: "delete a state machine with all its data",
  words: [1, 1],
  run: async ({ words: [name = ""] }, { client, signal, print }) => {
    const result = await client.cluster.removeMachine(name, { signal });
    print(describePin(result));
    return result;
  },
};

export const MACHINE_COMMANDS: readonly ConsoleCommand[] = [machines, pinMachine, unpinMachine, removeMachine];
