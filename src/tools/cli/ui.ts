/** `conclave ui`: serves the live page on this computer, with the data of the cluster and actions. */

import type { Command } from "commander";
import { serveLivePage } from "./page/server.ts";
import { exitCodeOf, integerOption, onStop } from "./processes/command.ts";
import { connectByOptions, withClusterOptions } from "./processes/connect.ts";

export const define = (command: Command) =>
  withClusterOptions(command)
    .description(
      "Serves a page on this computer that shows the cluster live: its leader, elections, log, members, " +
        "keys, jobs, locks and actors. It can change jobs and members if the secret in CONCLAVE_SECRET allows that.",
    )
    .option("--port <port>", "the port of the page; 0 for a free one", integerOption(0, 65_535), 0);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { client, config, hasStoredSecret = false } = await connectByOptions(values);
  const urls = config?.nodes.map(({ url }) => url) ?? values.url ?? [];
  const page = await serveLivePage({ client, urls, port: values.port, hasStoredSecret, supervisor: null });
  onStop((reason) => {
    void Promise.all([page.close(), client.close()]).then(() => process.exit(exitCodeOf(reason)));
  });
  console.log(`The cluster is shown at ${page.url} until you press Ctrl-C.`);
}
