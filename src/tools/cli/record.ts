/** `conclave record`: writes what the nodes of a running cluster receive and decide to a file, for `conclave replay`. */

import type { Command } from "commander";
import { DEFAULT_LIMITS } from "../../platform/limits.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { ANY_CLUSTER } from "../../transport/link/index.ts";
import { byteSize, colourOf, errorText } from "./console/index.ts";
import { recordIncident } from "./incident/recorder.ts";
import { CONFIG_OPTION, chooseConfig, URL_OPTION } from "./processes/cluster.ts";
import { integer, onStop } from "./processes/command.ts";

const MAX_SECONDS = 24 * 3_600;

export const define = (command: Command) =>
  command
    .description(
      "Writes everything that the nodes of a running cluster receive and decide to a file, until Ctrl-C. The " +
        'data of clients is not recorded. If the cluster has a secret, this needs one with the right "admin".\n\n' +
        "The exit code is 1 if no node could be recorded.",
    )
    .argument("<file>", "a new file")
    .addOption(URL_OPTION)
    .addOption(CONFIG_OPTION)
    .option("--seconds <n>", "stop after N seconds", integer(1, MAX_SECONDS));

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const [path] = command.processedArgs;
  const { seconds } = values;
  const config = await chooseConfig(values);

  const stopping = new AbortController();
  onStop(() => stopping.abort());
  if (seconds !== undefined) setTimeout(() => stopping.abort(), seconds * 1_000);
  let isRecorded = false;
  const options = {
    environment: realEnvironment,
    cluster: config?.cluster ?? ANY_CLUSTER,
    urls: config?.nodes.map(({ url }) => url) ?? values.url ?? [],
    maxMessageBytes: (config?.limits ?? DEFAULT_LIMITS).maxMessageBytes,
    path,
    onChange: (node: string, error: Error | null): void => {
      isRecorded ||= error === null;
      const name = colourOf(node)(node);
      if (error === null) console.log(`${name} is being recorded`);
      else console.error(`${name} can't be recorded, trying again: ${errorText(error)}`);
    },
  };
  const bytes = await recordIncident(options, stopping.signal);
  console.log(`saved ${byteSize(bytes)}`);
  process.exit(isRecorded ? 0 : 1);
}
