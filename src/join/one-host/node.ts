/** The node of one host: a cluster with one voter, which listens on a port that the system chooses. */

import { type ConclaveError, hasCode } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import type { NodeEvent } from "../../server/index.ts";
import { startEmbeddedNode } from "../embedded-node.ts";
import { environmentOf } from "../environment.ts";
import { NODE_ID, sharedConfigOf, withRemedy } from "../takeover/node.ts";
import type { StartNode } from "../takeover/takeover.ts";
import { warnOfFailures } from "../warnings.ts";
import type { HeldFolder, HostFolder } from "./folder.ts";
import type { OneHostOptions } from "./options.ts";

/** A process or thread that ends does not release its two locks in the same instant. */
const LOCK_ATTEMPTS = 50;
const LOCK_RETRY_MS = 20;

export const nodeStarter =
  (folder: HostFolder, given: OneHostOptions): StartNode<HeldFolder> =>
  async (report, { secret }) => {
    const remedy = `Stop all processes, move ${folder.path} aside, and pass a backup as the option \`restore\` of join.`;
    const onFatal = (error: ConclaveError): void => report(withRemedy(error, remedy));
    // All processes would wait for the start of a thread, at each takeover.
    const { oneHost: _, onEvent: log = warnOfFailures, thread = false, ...rest } = given;
    let onListening: (url: string) => void;
    const listening = new Promise<string>((resolve) => (onListening = resolve));
    const onEvent = (event: NodeEvent): void => {
      if (event.type === "listening") onListening(event.url);
      log(event);
    };
    const options = { ...rest, id: NODE_ID, dataDir: folder.path, secret, onEvent, thread };
    const config = sharedConfigOf(given);
    const environment = environmentOf(options, config);
    for (let attempt = 1; ; attempt++) {
      try {
        const node = await startEmbeddedNode({ options, hooks: {}, config, environment, onFatal });
        return { node, address: await listening };
      } catch (error) {
        if (hasCode(error, "DATA_CORRUPT")) throw withRemedy(error, remedy);
        if (!hasCode(error, "DATA_LOCKED") || attempt === LOCK_ATTEMPTS) throw error;
        await sleep(environment.clock, LOCK_RETRY_MS);
      }
    }
  };
