/** `conclave record`: writes what the nodes of a running cluster receive and decide to a file, for `conclave replay`. */

import { DEFAULT_LIMITS } from "../../platform/limits.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { ANY_CLUSTER } from "../../transport/link/index.ts";
import { byteSize, colourOf, errorText } from "./console/index.ts";
import { recordIncident } from "./incident/recorder.ts";
import { CLUSTER_HELP, CLUSTER_OPTIONS, chooseConfig } from "./processes/cluster.ts";
import { type CommandCall, helpFor, integerOption, onStop, parseOptions } from "./processes/command.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["[--url URL | --config FILE] [--seconds N] FILE"],
    `Writes everything that the nodes of a running cluster receive and decide to a new FILE, until Ctrl-C. The data of
clients is not recorded. If the cluster has a key, this needs one with the right "admin".

${CLUSTER_HELP}
  --seconds N    stop after N seconds

The exit code is 1 if no node could be recorded.`,
  );

const OPTIONS = { ...CLUSTER_OPTIONS, seconds: { type: "string" } } as const;
const SECONDS_MAX = 24 * 3_600;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values, positionals } = parseOptions(help(command), args, OPTIONS, ["FILE"]);
  const [path = ""] = positionals;
  const seconds = values.seconds === undefined ? null : integerOption("seconds", values.seconds, 1, SECONDS_MAX);
  const config = await chooseConfig(values);

  const stopping = new AbortController();
  onStop(() => stopping.abort());
  if (seconds !== null) setTimeout(() => stopping.abort(), seconds * 1_000);
  let isRecorded = false;
  const options = {
    environment: realEnvironment,
    cluster: config?.cluster ?? ANY_CLUSTER,
    urls: config?.nodes.map(({ url }) => url) ?? values.url ?? [],
    messageBytesMax: (config?.limits ?? DEFAULT_LIMITS).messageBytesMax,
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
