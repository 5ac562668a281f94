/**
 * The directory of a simulated cluster, which is the optional service that tells clients who leads, and a subscriber
 * that checks what the directory announces.
 */

import { type DirectoryOptions, startDirectory } from "../../../src/directory/start.ts";
import type { MailboxContext } from "../../../src/transport/actor-system/index.ts";
import { CLIENT_ACTOR, clientProtocol } from "../../../src/transport/protocol/client.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../../../src/transport/protocol/directory.ts";
import type { LeaderView } from "../../../src/transport/protocol/leader.ts";
import { Process } from "../engine/process.ts";
import { createActorSystem, startClientProcess } from "./external-clients.ts";
import { createNodeSecurity } from "./secrets.ts";
import { CLUSTER, type ClusterContext, DIRECTORY, getUrl, PORT } from "./settings.ts";

export interface SimulatedDirectoryOptions extends Pick<DirectoryOptions, "onEvent"> {
  getMembers(): DirectoryOptions["members"];
}

export class SimulatedDirectory {
  readonly #context: ClusterContext;
  readonly #options: SimulatedDirectoryOptions;
  #process: Process | null = null;
  #announced: LeaderView | null = null;

  constructor(context: ClusterContext, options: SimulatedDirectoryOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** The leader that the directory has announced most recently. */
  get announced(): LeaderView | null {
    return this.#announced;
  }

  get exists(): boolean {
    return this.#context.directories.length > 0;
  }

  get isRunning(): boolean {
    return this.#process?.isAlive === true;
  }

  /** Starts the directory, unless it is running or the cluster has none. */
  start(): void {
    if (!this.exists || this.isRunning) return;
    if (this.#process === null) this.#subscribe();
    const { scheduler, network, prng, report, hasSecrets, limits } = this.#context;
    const process = new Process(scheduler, network, prng.fork(), {
      name: DIRECTORY,
      security: hasSecrets ? createNodeSecurity() : undefined,
    });
    this.#process = process;
    startDirectory({
      environment: process.environment,
      cluster: CLUSTER,
      url: getUrl(DIRECTORY),
      host: DIRECTORY,
      port: PORT,
      members: this.#options.getMembers(),
      allowedOrigins: [],
      limits,
      onEvent: (event) => {
        if (!process.isAlive) return;
        this.#options.onEvent(event);
        if (event.type === "handler-failed") report("no-unexpected-error", `the directory failed: ${event.error}`);
      },
    }).catch((error) => report("no-unexpected-error", `the directory did not start: ${String(error)}`));
  }

  /** Returns false if the directory is down. */
  kill(): boolean {
    if (this.#process?.isAlive !== true) return false;
    this.#process.kill(true);
    return true;
  }

  /** Subscribes to the directory for the whole run. */
  #subscribe(): void {
    const { report } = this.#context;
    const process = startClientProcess(this.#context, "observer");
    const system = createActorSystem(process, report);
    let directoryProcess = "";
    let newestTerm = 0;
    const receive = (view: LeaderView): void => {
      if (view.term < newestTerm) {
        report("directory-monotonic", `the directory goes back from term ${newestTerm} to ${view.term}`);
      }
      newestTerm = view.term;
      this.#announced = view;
    };
    system.spawn(CLIENT_ACTOR, clientProtocol, (context: MailboxContext) => {
      context.keepLink(getUrl(DIRECTORY));
      const directory = context.ref(`${getUrl(DIRECTORY)}/${DIRECTORY_ACTOR}`, directoryProtocol);
      return (batch) => {
        for (const delivery of batch) {
          if (delivery.type === "message" && delivery.message.type === "leader") receive(delivery.message.view);
          if (delivery.type !== "link" || !delivery.up) continue;
          // Resets the check after a restart of the directory, which might not know the newest term yet.
          if (delivery.peer.hello.process !== directoryProcess) newestTerm = 0;
          directoryProcess = delivery.peer.hello.process;
          directory.ask({ type: "subscribe" }, { timeoutMs: 60_000 }).then(
            (response) => response.type === "leader" && receive(response.view),
            () => {},
          );
        }
      };
    });
  }
}
