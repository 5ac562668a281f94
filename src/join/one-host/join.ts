/** `join` on one host: processes with the same data directory share a node, and the calls of one process a client. */

import { machineOf } from "../../features/machines.ts";
import { GlobalMap } from "../../platform/runtime/global-map.ts";
import { parseSecret } from "../../platform/security/secret.ts";
import { VERSION } from "../../server/version.ts";
import type { ClusterNode } from "../cluster-node.ts";
import { environmentOf } from "../environment.ts";
import { NODE_ID, sharedConfigOf } from "../takeover/node.ts";
import { Participant } from "../takeover/participant.ts";
import { requireThread } from "../thread/start.ts";
import { DEFAULT_DATA_DIR, HostFolder } from "./folder.ts";
import { nodeStarter } from "./node.ts";
import { checkOneHostOptions, type OneHostOptions } from "./options.ts";

const participants = new GlobalMap<string, Participant<OneHostOptions>>("oneHost");

/** @throws ConclaveError as `join` */
export async function joinOneHost(given: OneHostOptions): Promise<ClusterNode> {
  const options = await checkOneHostOptions(given);
  const config = sharedConfigOf(options);
  // These must fail now, and not at a takeover.
  machineOf(options);
  if (options.thread) await requireThread(options);
  const folder = await HostFolder.create(options.dataDir ?? DEFAULT_DATA_DIR);
  const name = `${VERSION} ${folder.path} ${parseSecret(folder.secret).authority.id}`;
  const starterOf = (merged: OneHostOptions) => nodeStarter(folder, merged);
  const participant =
    participants.get(name) ??
    new Participant<OneHostOptions>({
      lock: folder,
      environment: environmentOf({ id: NODE_ID, secret: folder.secret }, config),
      clientOptions: { ttlMs: options.ttlMs },
      starterOf,
      onClosing: () => participants.delete(name),
    });
  participants.set(name, participant);
  return participant.join(options, starterOf);
}
