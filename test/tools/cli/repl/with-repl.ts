/** Runs commands of the REPL against a cluster with a secret. */

import { stripVTControlCharacters } from "node:util";
import type { Client, ConnectOptions } from "../../../../src/client.ts";
import type { FixedHostsOptions } from "../../../../src/index.ts";
import { standardClock } from "../../../../src/platform/runtime/clock.ts";
import { MemoryDisk } from "../../../../src/platform/runtime/disk/memory-disk.ts";
import { jsonText } from "../../../../src/tools/cli/output/text.ts";
import { splitLine } from "../../../../src/tools/cli/repl/command.ts";
import { CLIENT_COMMANDS, runCommand } from "../../../../src/tools/cli/repl/commands.ts";
import { complete } from "../../../../src/tools/cli/repl/repl.ts";
import { withNodes } from "../../../support/nodes.ts";
import { SECRET } from "../../../support/secrets.ts";

export interface TestRepl {
  readonly client: Client;
  /** Returns the printed lines, with " | " between columns; or the code and the message of the error. */
  run(line: string): Promise<string[]>;
  /** Returns the result as `--json` prints it. */
  json(line: string): Promise<unknown>;
  complete(line: string): Promise<string[]>;
}

/** Sets the title of the terminal, clears it, and reverses the rest of the line. */
export const ESCAPES = "\u001b]0;x\u0007\u009b2J\r\n\u202e";
export const ESCAPED = "\\x1b]0;x\\x07\\x9b2J\\x0d\\n\\u202e";
const THIS_PROCESS = new RegExp(`\\S+( host)?, pid ${process.pid}, [\\w.-]+`, "g");

type Connect = (options?: ConnectOptions) => Promise<TestRepl>;

export const withRepl = (
  body: (repl: TestRepl, connect: Connect) => Promise<void>,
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
          // Only colours are removed: other escape sequences have to be visible to the tests.
          const print = (text: string) => outputs.push(text.replace(/\p{Cc}\[\d+m/gu, stripVTControlCharacters));
          await runCommand(CLIENT_COMMANDS, splitLine(line), { ...context, print }).catch(({ code, message }) =>
            outputs.push(`${code} ${message}`),
          );
          return outputs.join("\n").replace(THIS_PROCESS, "PROCESS").replace(/ {2,}/g, " | ").split("\n");
        },
        json: async (line) => JSON.parse(jsonText(await runCommand(CLIENT_COMMANDS, splitLine(line), context))),
        complete: async (line) => (await complete(CLIENT_COMMANDS, [], line, context))[0],
      };
    };
    await body(await connect(), connect);
  });
