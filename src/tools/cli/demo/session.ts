/** The part of `conclave start` that uses the cluster: its client, the live page, and the REPL or piped commands. */

import { standardClock } from "../../../base/async/clock.ts";
import type { Client } from "../../../client.ts";
import type { Config } from "../../../config/index.ts";
import { disk } from "../../../os/disk/disk.ts";
import type { LocalServer } from "../page/local-server.ts";
import { serveLivePage } from "../page/server.ts";
import { connectToCluster } from "../processes/connect.ts";
import type { Supervisor } from "../processes/supervisor.ts";
import type { ReplCommand } from "../repl/command.ts";
import { CLIENT_COMMANDS } from "../repl/commands.ts";
import type { Line } from "../repl/input.ts";
import { Pipe } from "../repl/pipe.ts";
import { type Repl, startRepl } from "../repl/repl.ts";
import { demoCommands } from "./commands.ts";
import type { Remedies } from "./remedies.ts";

/** The longest wait for the first leader. After it, the commands themselves report why there is none. */
const LEADER_TIMEOUT_MS = { repl: 5_000, pipe: 60_000 };

interface SessionOptions {
  readonly config: Config;
  readonly supervisor: Supervisor;
  readonly remedies: Remedies;
  /** The folder that contains the data directories of the nodes. */
  readonly dataDir: string;
  /** Aborted when the cluster stops. */
  readonly signal: AbortSignal;
}

export const openSession = async (options: SessionOptions): Promise<DemoSession> =>
  new DemoSession(await connectToCluster(options.config), options);

export class DemoSession {
  readonly #client: Client;
  readonly #options: SessionOptions;
  readonly #commands: readonly ReplCommand[];
  #page: LocalServer | null = null;
  #repl: Repl | null = null;
  #pipe: Pipe | null = null;

  constructor(client: Client, options: SessionOptions) {
    this.#client = client;
    this.#options = options;
    const { supervisor, remedies, dataDir } = options;
    this.#commands = [...CLIENT_COMMANDS, ...demoCommands(supervisor, dataDir)].map((command) => ({
      ...command,
      run: (args, context) => command.run(args, context).catch((error) => Promise.reject(remedies.explain(error))),
    }));
  }

  /** Null unless the REPL is open. */
  get repl(): Repl | null {
    return this.#repl;
  }

  /** Whether a piped command has failed. */
  get hasFailed(): boolean {
    return this.#pipe?.hasFailed === true;
  }

  /** Returns the URL of the live page. */
  async servePage(): Promise<string> {
    const { config, supervisor, remedies } = this.#options;
    const urls = config.nodes.map(({ url }) => url);
    this.#page = await serveLivePage({
      client: this.#client,
      urls,
      supervisor,
      explain: (error) => remedies.explain(error),
    });
    return this.#page.url;
  }

  async waitForLeader(input: keyof typeof LEADER_TIMEOUT_MS): Promise<void> {
    const { signal } = this.#options;
    await this.#client.cluster.members({ signal, timeoutMs: LEADER_TIMEOUT_MS[input] }).catch(() => {});
  }

  /** Resolves when the user leaves the REPL. */
  async runRepl(): Promise<void> {
    const processes = [...this.#options.supervisor.names, "leader"];
    this.#repl = startRepl({ context: this.#context, commands: this.#commands, processes });
    await this.#repl.closed;
    this.#repl = null;
  }

  /** Runs one command per line. Returns whether it has stopped at `quit`. */
  runPipe(lines: AsyncIterable<Line>, isJson: boolean): Promise<boolean> {
    const context = { ...this.#context, signal: this.#options.signal };
    this.#pipe = new Pipe(this.#commands, context, isJson);
    // An input that can't be read, as under `nohup`, counts as ended.
    return this.#pipe.runLines(lines).catch(() => false);
  }

  async close(): Promise<void> {
    this.#repl?.close();
    await this.#page?.close();
    await this.#client.close();
  }

  get #context() {
    const { config, remedies } = this.#options;
    return {
      client: this.#client,
      clock: standardClock,
      disk,
      nodes: config.nodes.map(({ id }) => id),
      demo: remedies,
    };
  }
}
