/** The code of a node's worker thread. It starts the same node as the program's thread would. See `start.ts`. */

import { parentPort, workerData } from "node:worker_threads";
import { standardClock } from "../../base/async/clock.ts";
import { Bridge, toSentError } from "../../base/async/thread-bridge.ts";
import type { Disk } from "../../base/environment.ts";
import { tracing } from "../../base/tracing.ts";
import { warningOutput } from "../../base/warning.ts";
import type { NodeStatus } from "../../client.ts";
import { directDisk, toDirectLock } from "../../os/disk/direct-disk.ts";
import { Loopback } from "../../os/network/loopback.ts";
import { ownPorts, thisProcess } from "../../os/network/network.ts";
import { setNetworkDefaults } from "../../os/thread/network-defaults.ts";
import { SharedJson } from "../../os/thread/shared-json.ts";
import { ThreadSockets } from "../../os/thread/sockets.ts";
import { VERSION } from "../../server/version.ts";
import { environmentOf } from "../environment.ts";
import type { Deployment, EmbeddedNode } from "../node-interface.ts";
import { LeaveResult, type ProgramFunctions, type ThreadData, type ThreadFunctions } from "./protocol.ts";

/** Handles the calls of the program's thread. */
export function serveNode<Own>(startNode: Deployment<Own>["start"]): void {
  const data: ThreadData = workerData;
  if (parentPort === null || data.version !== VERSION) throw new Error(`its file is that of version ${VERSION}`);
  const bridge = new Bridge<ProgramFunctions>(parentPort);
  const sockets = new ThreadSockets(bridge);
  const status = new SharedJson<NodeStatus>(data.status);
  const loopback = new Loopback(standardClock);
  let node: EmbeddedNode | undefined;

  /**
   * Calls the program's thread in a microtask, so that `shareStatus` runs first, and the program sees the updated
   * status. An ignored result causes no unhandled rejection.
   */
  const askProgram: typeof bridge.ask = (name, ...args) => {
    const response = Promise.resolve().then(() => bridge.ask(name, ...args));
    response.catch(() => {});
    return response;
  };

  function shareStatus(): void {
    if (node !== undefined) status.write(node.status());
  }

  async function start(): Promise<string> {
    const { hooks, config, secrets, memoryBytes } = data;
    const functions = data.functions.map((name) => [name, (...args: unknown[]) => askProgram("call", name, args)]);
    const options = { ...data.options, ...Object.fromEntries(functions) };
    const lock: Disk["lock"] = async (folder) => toDirectLock(await bridge.ask("lock", folder), async () => {});
    const real = environmentOf(options, (path) => secrets.get(path) ?? "");
    const environment = { ...real, disk: { ...directDisk, lock }, memoryBytes };
    const onFatal = (error: Error): void => {
      shareStatus();
      bridge.tell("fail", toSentError(error));
    };
    node = await startNode({ options, hooks, config, environment, onFatal }, loopback, shareStatus);
    shareStatus();
    return node.url;
  }

  const functions: ThreadFunctions = {
    ...sockets.functions,
    start,
    accept: (end) => loopback.accept(sockets.attach(end)),
    whyNotReady: async () => (node === undefined ? "it is starting" : node.whyNotReady()),
    settle: async () => node?.settle().finally(shareStatus),
    leave: async () => node?.leave() ?? true,
    leaveAndNotify: async (result) => {
      const hasLeft = await functions.leave().catch(() => false);
      Atomics.store(result, 0, hasLeft ? LeaveResult.left : LeaveResult.voteKept);
      Atomics.notify(result, 0);
    },
    close: async () => node?.close().finally(shareStatus),
  };
  adoptProcess(data, askProgram);
  parentPort.on("message", bridge.serve(functions));
  bridge.tell("loaded");
}

/**
 * Connects this thread to the program's thread. A worker thread has its own module state, warnings and tracing
 * channels, so this copies the state, and forwards warnings and traces.
 */
function adoptProcess(data: ThreadData, askProgram: Bridge<ProgramFunctions>["ask"]): void {
  thisProcess.isWorker = data.thisProcess.isWorker;
  setNetworkDefaults(data.networkDefaults);
  for (const port of data.ownPorts) ownPorts.set(port, true);
  warningOutput.emit = (text, detail) => void askProgram("warn", text, detail);
  let startedMs = 0;
  tracing.apply.subscribe("start", () => {
    startedMs = standardClock.nowMs();
  });
  tracing.apply.subscribe("end", ({ error, ...context }) => {
    const endedAt = standardClock.timeMs();
    const ran = { startedAt: endedAt - (standardClock.nowMs() - startedMs), endedAt };
    void askProgram("trace", { ...context, ran }, error === undefined ? undefined : toSentError(error));
  });
}
