/** The commands that only the demo has: they cause failures and end them, or complete the jobs of a queue. */

import { untilAborted } from "../../../base/async/wait.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { SHORT_TIMEOUT_MS } from "../../../client/call.ts";
import { colours, valueText } from "../output/text.ts";
import type { Supervisor } from "../processes/supervisor.ts";
import { type ReplCommand, type ReplContext, type SplitLine, splitLine, untilCtrlC } from "../repl/command.ts";
import { CLIENT_COMMANDS, runCommand } from "../repl/commands.ts";
import { toJson } from "../repl/listing.ts";
import { completeQueue, readQueue } from "../repl/queue-listings.ts";
import { logsCommand } from "./logs.ts";
import { FAULTS } from "./remedies.ts";

/** @param dataDir the folder that contains the data directories of the nodes */
export function demoCommands(supervisor: Supervisor, dataDir: string): ReplCommand[] {
  const runNext: RunNext = (line, context) => runCommand([...CLIENT_COMMANDS, ...commands], line, context);
  const commands = [work, ...failureCommands(supervisor, runNext), logsCommand(dataDir)];
  return commands;
}

/** Runs the command of `--then`. */
type RunNext = (line: SplitLine, context: ReplContext) => Promise<unknown>;

/** Only the demo has this command, because it would destroy real jobs. */
const work: ReplCommand = {
  name: "work",
  topic: "queues",
  usage: "work QUEUE",
  help: "print and complete jobs, until Ctrl-C",
  details: 'Add the jobs with "push": before, or in a second terminal. Only the demo has this command.',
  example: "work mails",
  words: [1, 1],
  complete: completeQueue,
  run: ({ words: [queue = ""] }, context) =>
    untilCtrlC(context, async (signal) => {
      const { client, print, emit } = context;
      await readQueue(queue, { ...context, signal }); // Fails for an invalid name or without a leader, unlike a worker.
      const failed = new AbortController();
      const worker = client.queue(queue).work(() => {}, {
        onCompleted: ({ id, data }) => {
          print(onOneLine(`completed job ${id}: ${valueText(data)}`));
          emit?.({ queue, id, data: toJson(data) });
        },
        onError: (error, job) => {
          if (job === null) failed.abort(error); // The worker has stopped. A job that it has lost only runs again.
        },
      });
      print(colours.dim(onOneLine(`waiting for the jobs of ${queue}`)));
      await untilAborted(signal, failed.signal);
      await worker.close({ timeoutMs: SHORT_TIMEOUT_MS }); // Without a majority, its last job would never end.
      if (!signal.aborted) throw failed.signal.reason;
    }),
};

function failureCommands(supervisor: Supervisor, runNext: RunNext): ReplCommand[] {
  const cause = (name: "kill" | "pause" | "isolate", help: string, done: (id: string) => string): ReplCommand => ({
    name,
    topic: "demo",
    usage: `${name} NODE`,
    help,
    details: `NODE is an id such as n1, or "leader"${name === "isolate" ? "" : ', or "directory"'}.`,
    example: `${name} leader`,
    words: [1, 1],
    run: async ({ words: [target = ""], options }, context) => {
      const next = splitLine(options.get("--then") ?? "");
      const process = target === "leader" ? await findLeader(context) : target;
      await supervisor[name](process);
      context.print(done(process));
      if (next.words.length > 0) await runNext(next, context);
      return { process };
    },
  });

  const undo = (name: keyof typeof FAULTS, help: string, done: string): ReplCommand => ({
    name,
    topic: "demo",
    usage: `${name} [NODE]`,
    help,
    details: `Without NODE, it applies to all that are ${FAULTS[name].state}.`,
    example: `${name} n1`,
    words: [0, 1],
    run: async ({ words }, { print, demo }) => {
      const isNeeded = (id: string): boolean => FAULTS[name].isIn(supervisor.stateOf(id));
      const processes = words.length > 0 ? words : supervisor.names.filter(isNeeded);
      await Promise.all(processes.map((id) => supervisor[name](id)));
      const nothing = [`nothing to ${name}`, demo?.describeFaults()].filter(Boolean).join(", but ");
      print(processes.length === 0 ? nothing : `${done} ${processes.join(", ")}`);
      return { processes };
    },
  });

  return [
    cause("kill", 'crash a node; try "kill leader"', (id) => `killed ${id}; "restart ${id}" starts it again`),
    { ...undo("restart", "start the killed nodes again", "restarted"), aliases: ["start"] },
    cause("pause", "freeze a node, as an overloaded host would", (id) => `paused ${id}; "resume ${id}" continues it`),
    undo("resume", "continue the paused nodes", "resumed"),
    {
      ...cause("isolate", "cut a node off from the other nodes", (id) => `isolated ${id}; "reconnect ${id}" ends that`),
      // An isolated leader steps down within an election timeout, which is too soon to type another command.
      options: { "--then": { value: '"COMMAND"', help: "run a command immediately; clients still reach the node" } },
      example: 'isolate leader --then "put color red"',
    },
    undo("reconnect", "connect the isolated nodes again", "reconnected"),
  ];
}

/** Waits until there is a leader, and the client is connected to it. */
async function findLeader({ client, signal }: ReplContext): Promise<string> {
  await client.cluster.members({ signal });
  return client.leader?.id ?? "";
}
