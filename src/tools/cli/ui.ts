/** `conclave ui`: serves the live page on this computer, with the data of the cluster and actions. */

import { serveLivePage } from "./page/server.ts";
import { CLUSTER_HELP, CLUSTER_OPTIONS, connectByOptions } from "./processes/cluster.ts";
import { type CommandCall, exitCodeOf, helpFor, integerOption, onStop, parseOptions } from "./processes/command.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["[--url URL | --config FILE] [--port PORT]"],
    `Serves a page on this computer that shows the cluster live: its leader, elections, log, members and data. It can change
the members if the key in CONCLAVE_KEY allows that. Without a key, every node serves the same page itself, but without
data and changes: http://HOST:PORT/ui.

${CLUSTER_HELP}
  --port PORT    the port of the page; by default a free one`,
  );

const OPTIONS = { ...CLUSTER_OPTIONS, port: { type: "string", default: "0" } } as const;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values } = parseOptions(help(command), args, OPTIONS);
  const port = integerOption("port", values.port, 0, 65_535);
  const { client, config } = await connectByOptions(values);
  const urls = config?.nodes.map(({ url }) => url) ?? values.url ?? [];
  const page = await serveLivePage({ client, urls, port, supervisor: null });
  onStop((reason) => {
    void Promise.all([page.close(), client.close()]).then(() => process.exit(exitCodeOf(reason)));
  });
  console.log(`The cluster is shown at ${page.url} until you press Ctrl-C.`);
}
