/** The clients with which scripts and commands reach the node of one host. */

import type { Client } from "../../features/client.ts";
import { beforePause } from "../../platform/runtime/process/signals.ts";
import type { FollowOptions } from "../options.ts";
import { followNode } from "../takeover/client.ts";
import { type CommandOptions, noDataError } from "../takeover/data.ts";
import { Participant } from "../takeover/participant.ts";
import { type HeldFolder, HostFolder } from "./folder.ts";
import { nodeStarter } from "./node.ts";
import type { OneHostOptions } from "./options.ts";
import { loadProgramSecurity } from "./token-secret.ts";

/** @throws ConclaveError `INVALID_ARGUMENT`, `SECRET_INVALID` */
export async function connectToOneHost(dataDir: string, options: FollowOptions): Promise<Client> {
  const folder = await HostFolder.find(dataDir);
  const security = await loadProgramSecurity({});
  const { environment } = folder;
  return followNode(
    { lock: folder, environment, exists: () => folder.exists(), getTokenSecurity: () => security },
    options,
  );
}

/**
 * Returns the client for a `conclave` command. The command runs the node itself while no program does.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, and as `join`
 */
export async function joinAsCommand(folder: HostFolder, options: CommandOptions): Promise<Client> {
  if (!(await folder.exists())) throw noDataError(folder.place);
  const participant = new Participant<OneHostOptions & CommandOptions, HeldFolder>({
    lock: folder,
    environment: folder.environment,
    clientOptions: {},
    starterOf: (merged) => nodeStarter(folder, merged),
  });
  const { client, stopped } = await participant.join(options);
  // Release the lock before Ctrl-Z pauses the command. Otherwise a program that starts could not run the node.
  void stopped.then(beforePause(() => participant.handOver()));
  return client;
}
