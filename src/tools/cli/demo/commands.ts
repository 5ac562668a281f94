/** The commands of the demo's prompt that cause failures, and that end them. */

import type { ProcessState } from "../../../live-page/protocol/live-data.ts";
import { CLIENT_COMMANDS, type ConsoleCommand, type ConsoleContext, runCommand, splitLine } from "../console/index.ts";
import type { Supervisor } from "../processes/supervisor.ts";

export function failureCommands(supervisor: Supervisor): ConsoleCommand[] {
  const cause = (name: "kill" | "pause" | "isolate", help: string, done: (id: string) => string): ConsoleCommand => ({
    name,
    usage: `${name} NODE`,
    help,
    words: [1, 1],
    run: async ({ words: [target = ""], options }, context) => {
      const next = splitLine(options.get("--then") ?? "");
      const process = target === "leader" ? await findLeader(context) : target;
      await supervisor[name](process);
      context.print(done(process));
      if (next.length > 0) await runCommand(CLIENT_COMMANDS, next, context);
      return { process };
    },
  });

  const undo = (
    name: "restart" | "resume" | "reconnect",
    help: string,
    done: string,
    isNeeded: (state: ProcessState) => boolean,
  ): ConsoleCommand => ({
    name,
    usage: `${name} [NODE]`,
    help: `${help}; without NODE, all of them`,
    words: [0, 1],
    run: async ({ words }, { print }) => {
      const processes = words.length > 0 ? words : supervisor.names.filter((id) => isNeeded(supervisor.stateOf(id)));
      await Promise.all(processes.map((id) => supervisor[name](id)));
      print(processes.length === 0 ? `nothing to ${name}` : `${done} ${processes.join(", ")}`);
      return { processes };
    },
  });

  return [
    cause(
      "kill",
      'kill a process as a crash would; NODE can also be "leader" or "directory"',
      (id) => `killed ${id}; "restart ${id}" starts it again`,
    ),
    {
      ...undo("restart", "start a killed process again", "restarted", ({ isRunning }) => !isRunning),
      aliases: ["start"],
    },
    cause(
      "pause",
      "stop a process for a while, as an overloaded computer would",
      (id) => `paused ${id}; "resume ${id}" continues it`,
    ),
    undo("resume", "continue a paused process", "resumed", ({ isRunning, isPaused }) => isRunning && isPaused),
    {
      ...cause(
        "isolate",
        "cut a node off from the other nodes, but not from clients; --then runs a command right after that",
        (id) => `isolated ${id}; "reconnect ${id}" ends that`,
      ),
      // An isolated leader steps down within an election timeout, which is too soon to type another command.
      usage: 'isolate NODE [--then "COMMAND"]',
      options: { "--then": "a command in quotes" },
    },
    undo("reconnect", "connect an isolated node again", "reconnected", ({ isIsolated }) => isIsolated),
  ];
}

/** Waits until there is a leader, and the client is connected to it. */
async function findLeader({ client, signal }: ConsoleContext): Promise<string> {
  await client.cluster.members({ signal });
  return client.leader?.id ?? "";
}
