/** Runs commands of the REPL against a cluster with a secret. */

import { stripVTControlCharacters } from "node:util";
import { standardClock } from "../../../../src/base/async/clock.ts";
import type { Client, ConnectOptions } from "../../../../src/client.ts";
import type { FixedHostsOptions } from "../../../../src/index.ts";
import { demoCommands } from "../../../../src/tools/cli/demo/commands.ts";
import { jsonText } from "../../../../src/tools/cli/output/text.ts";
import { Supervisor } from "../../../../src/tools/cli/processes/supervisor.ts";
import { type ReplContext, splitLine } from "../../../../src/tools/cli/repl/command.ts";
import { CLIENT_COMMANDS, runCommand } from "../../../../src/tools/cli/repl/commands.ts";
import { complete } from "../../../../src/tools/cli/repl/repl.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { type Nodes, withNodes } from "../../../support/nodes.ts";
import { SECRET } from "../../../support/secrets.ts";

export interface TestRepl {
  readonly client: Client;
  /** Returns the printed lines, with " | " between columns; or the code and the message of the error. */
  run(line: string): Promise<string[]>;
  /** Returns the result as `--json` prints it. */
  json(line: string): Promise<unknown>;
  complete(line: string): Promise<string[]>;
  /** Starts a command that runs until Ctrl-C. It can be a command of the demo. */
  start(line: string): Started;
}

interface Started {
  readonly printed: readonly string[];
  /** The results for `--json`. */
  readonly emitted: readonly unknown[];
  /** Resolves with the code of the command's error, or with "ok". */
  readonly ended: Promise<string>;
  /** Presses Ctrl-C. Resolves as `ended`. */
  stop(): Promise<string>;
}

/** Sets the title of the terminal, clears it, and reverses the rest of the line. */
export const ESCAPES = "\u001b]0;x\u0007\u009b2J\r\n\u202e";
export const ESCAPED = "\\x1b]0;x\\x07\\x9b2J\\x0d\\n\\u202e";
const THIS_PROCESS = new RegExp(`\\S+( host)?, pid ${process.pid}, [\\w.-]+`, "g");

/** Only colours are removed: other escape sequences have to be visible to the tests. */
const withoutColours = (text: string): string => text.replace(/\p{Cc}\[\d+m/gu, stripVTControlCharacters);

function start(line: string, context: ReplContext): Started {
  const commands = [...CLIENT_COMMANDS, ...demoCommands(new Supervisor(() => {}), "")];
  const ctrlC = new AbortController();
  const printed: string[] = [];
  const emitted: unknown[] = [];
  const ended = runCommand(commands, splitLine(line), {
    ...context,
    signal: ctrlC.signal,
    print: (text) => printed.push(withoutColours(text)),
    emit: (result) => emitted.push(result),
  }).then(
    () => "ok",
    ({ code }) => code,
  );
  const stop = (): Promise<string> => {
    ctrlC.abort();
    return ended;
  };
  return { printed, emitted, ended, stop };
}

type Connect = (options?: ConnectOptions) => Promise<TestRepl>;

export const withRepl = (
  body: (repl: TestRepl, connect: Connect, cluster: Nodes) => Promise<void>,
  quotas: Pick<FixedHostsOptions, "diskQuotaBytes"> = {},
): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    await cluster.start("n1", quotas);
    const connect: Connect = async (options = {}) => {
      const secret = options.secret ?? SECRET;
      const client = await cluster.connect({ ...options, secret });
      const { signal } = new AbortController();
      const context = { client, clock: standardClock, disk: new MemoryDisk(), nodes: [], signal, print() {} };
      return {
        client,
        run: async (line) => {
          const outputs: string[] = [];
          const print = (text: string) => outputs.push(withoutColours(text));
          await runCommand(CLIENT_COMMANDS, splitLine(line), { ...context, print }).catch(({ code, message }) =>
            outputs.push(`${code} ${message}`),
          );
          return outputs.join("\n").replace(THIS_PROCESS, "PROCESS").replace(/ {2,}/g, " | ").split("\n");
        },
        json: async (line) => JSON.parse(jsonText(await runCommand(CLIENT_COMMANDS, splitLine(line), context))),
        complete: async (line) => (await complete(CLIENT_COMMANDS, [], line, context))[0],
        start: (line) => start(line, context),
      };
    };
    await body(await connect(), connect, cluster);
  });
