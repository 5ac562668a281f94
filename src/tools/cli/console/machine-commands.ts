/** The commands for the state machines of programs. */

import { BUILT_IN_MACHINES } from "../../../features/machines.ts";
import { onOneLine } from "../../../platform/codec/escape.ts";
import type { ConsoleCommand } from "./command.ts";

const machines: ConsoleCommand = {
  name: "machines",
  usage: "machines",
  help: "show the state machines of programs, with their active versions",
  words: [0, 0],
  run: async (_args, { client, signal, print }) => {
    const own = (await client.machines({ signal }))
      .filter(({ name }) => !BUILT_IN_MACHINES.some((builtIn) => builtIn.name === name))
      .map(({ name, version, whySuspended }) => ({ name, version, whySuspended }));
    for (const { name, version, whySuspended } of own) {
      print(onOneLine(`${name}: version ${version}${whySuspended === null ? "" : `, suspended ${whySuspended}`}`));
    }
    if (own.length === 0) print("no machines");
    return { machines: own };
  },
};

const change = (verb: "suspend" | "resume", help: string): ConsoleCommand => ({
  name: `${verb}-machine`,
  usage: `${verb}-machine NAME`,
  help,
  words: [1, 1],
  run: async ({ words: [name = ""] }, { client, signal, print }) => {
    await client.cluster[`${verb}Machine`](name, { signal });
    print("ok");
    return { name };
  },
});

export const MACHINE_COMMANDS: readonly ConsoleCommand[] = [
  machines,
  change("suspend", "stop running a state machine; it keeps its state"),
  change("resume", "run a suspended state machine again"),
];
