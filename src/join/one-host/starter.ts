/** Starts the node of `node.ts` from the program's thread. It is a separate file, so that the node's thread loads no client. */

import { sleep } from "../../base/async/wait.ts";
import { type ConclaveError, hasCode } from "../../base/errors.ts";
import type { NodeEvent } from "../../server/index.ts";
import { NODE_ID } from "../data-dir.ts";
import { startEmbeddedNode } from "../embedded-node.ts";
import { environmentOf } from "../environment.ts";
import { withoutGateway } from "../gateway.ts";
import { describeSharedNode, sharedConfigOf, withRemedy } from "../takeover/node.ts";
import type { StartNode } from "../takeover/takeover.ts";
import { listenerOf } from "../warnings.ts";
import type { HeldFolder, HostFolder } from "./folder.ts";
import { ONE_HOST } from "./node.ts";
import type { OneHostOptions } from "./options.ts";

/**
 * The node's data has its own lock, which a dying process might release slightly after the lock of the shared folder.
 * Starting the node therefore retries on `DATA_LOCKED`.
 */
const LOCK_ATTEMPTS = 50;
const LOCK_RETRY_MS = 20;

export const nodeStarter =
  (folder: HostFolder, given: OneHostOptions, isTakeover: boolean): StartNode<HeldFolder> =>
  async (report, { secret, sockets, onOffer }) => {
    const remedy = `Stop all processes, move ${folder.path} aside, and pass a backup as the option \`restore\` of join.`;
    const onFatal = (error: ConclaveError): void => report(withRemedy(error, remedy));
    // The node has a secret of its own. Only gateways check the clients of the program.
    const { oneHost: _, ...own } = withoutGateway(given);
    const log = listenerOf(own);
    let onListening: (url: string) => void;
    const listening = new Promise<string>((resolve) => (onListening = resolve));
    const onEvent = (event: NodeEvent): void => {
      if (event.type === "listening") onListening(event.url);
      log(event);
    };
    const options = { ...own, id: NODE_ID, dataDir: folder.path, secret, sockets, onOffer, onEvent };
    const config = sharedConfigOf(given);
    const environment = environmentOf(options);
    const hooks = {
      downtime: { hostId: folder.id, idleMs: 0 },
      sharedNode: describeSharedNode(folder.path, environment),
      isTakeover,
    };
    for (let attempt = 1; ; attempt++) {
      try {
        const node = await startEmbeddedNode(ONE_HOST, { options, hooks, config, environment, onFatal });
        return { node, address: await listening };
      } catch (error) {
        if (hasCode(error, "DATA_CORRUPT")) throw withRemedy(error, remedy);
        if (!hasCode(error, "DATA_LOCKED") || attempt === LOCK_ATTEMPTS) throw error;
        await sleep(environment.clock, LOCK_RETRY_MS);
      }
    }
  };
