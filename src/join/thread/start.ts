/** Starts a node in a worker thread, and represents it on the program's thread. `serve.ts` is the other side. */

import type { Worker } from "node:worker_threads";
import { Bridge, fromSentError } from "../../base/async/thread-bridge.ts";
import type { Network } from "../../base/environment.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../base/errors.ts";
import { tracing } from "../../base/tracing.ts";
import { warningOutput } from "../../base/warning.ts";
import type { NodeStatus } from "../../client.ts";
import { portOf } from "../../config/index.ts";
import { type DataLock, lockFolder } from "../../os/disk/data-lock.ts";
import { isSameHost } from "../../os/network/loopback.ts";
import { ownPorts, thisProcess } from "../../os/network/network.ts";
import { findThreadFile } from "../../os/thread/files.ts";
import { getNetworkDefaults } from "../../os/thread/network-defaults.ts";
import { SharedJson } from "../../os/thread/shared-json.ts";
import { ThreadSockets } from "../../os/thread/sockets.ts";
import { checkThread, startThread } from "../../os/thread/start.ts";
import { listSecurityFiles } from "../../security/create-security.ts";
import { VERSION } from "../../server/version.ts";
import { ignoreErrors } from "../../transport/actor-system/index.ts";
import type { Deployment, EmbeddedNode, EmbeddedNodeOptions } from "../node-interface.ts";
import { leaveAtExit } from "./exit.ts";
import type { ProgramFunctions, ThreadData, ThreadFunctions } from "./protocol.ts";

type ThreadOfShape = Omit<Deployment, "start">;

/**
 * The options that bind the node to the program's thread. The node uses them synchronously, and they can't be copied.
 */
const BOUND_OPTIONS = ["machine", "environment"] as const;
type BoundOptions = { readonly [Name in (typeof BOUND_OPTIONS)[number] | "thread"]?: unknown };

/**
 * The reason why a node can't have a thread. The attempt has changed nothing, so the node can start on the program's
 * thread.
 */
interface Obstacle {
  readonly obstacle: string;
}

/** Returns the error for the option `thread: true`. */
export const noThread = (obstacle: string): ConclaveError =>
  invalidArgument(`The node can't have a thread: ${obstacle}. Leave out the option "thread".`);

/**
 * Throws if the node can't have a thread, as far as that is known without starting the node.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export async function requireThread(shape: ThreadOfShape, options: BoundOptions): Promise<void> {
  try {
    checkObstacles(shape, options);
    await checkThread(findThreadFile(shape.threadFile));
  } catch (error) {
    throw noThread(messageOf(error));
  }
}

function checkObstacles({ obstacle }: ThreadOfShape, options: BoundOptions): void {
  if (obstacle !== undefined) throw new Error(obstacle);
  const bound = BOUND_OPTIONS.find((name) => options[name] !== undefined);
  if (bound !== undefined) throw new Error(`the option "${bound}" needs the program's thread`);
}

/** @throws ConclaveError as `startConfiguredNode` */
export async function startInThread(
  shape: ThreadOfShape,
  given: EmbeddedNodeOptions,
): Promise<EmbeddedNode | Obstacle> {
  const { options, hooks, config, environment, readSecret } = given;
  const { actors: _actors, config: _config, ...passed } = options;
  const functions = Object.entries(passed).flatMap(([name, value]) => (typeof value === "function" ? [name] : []));
  try {
    checkObstacles(shape, options);
    const status = new SharedJson<NodeStatus>();
    const worker = await startThread(findThreadFile(shape.threadFile), {
      version: VERSION,
      options: { ...passed, ...Object.fromEntries(functions.map((name) => [name, undefined])) },
      functions,
      hooks,
      config,
      secrets: new Map(listSecurityFiles(options).map((path) => [path, readSecret?.(path, "the options")])),
      memoryBytes: environment.memoryBytes,
      thisProcess,
      networkDefaults: getNetworkDefaults(),
      ownPorts: ownPorts.keys(),
      status: status.memory,
    } satisfies ThreadData);
    // Not awaited, so that the `catch` does not turn errors of the node's start into obstacles.
    return startNodeIn(worker, given, status);
  } catch (error) {
    return { obstacle: messageOf(error) };
  }
}

async function startNodeIn(
  worker: Worker,
  given: EmbeddedNodeOptions,
  status: SharedJson<NodeStatus>,
): Promise<EmbeddedNode | Obstacle> {
  const { network } = given.environment;
  const bridge = new Bridge<ThreadFunctions>(worker);
  const sockets = new ThreadSockets(bridge);
  let lock: Promise<DataLock> | undefined;
  let hasEnded = false;
  let cause: unknown = "it has exited";
  worker.on("error", (error) => {
    cause = error;
  });
  const ended = new Promise((resolve) => worker.once("exit", resolve)).then(async () => {
    hasEnded = true;
    sockets.breakOff();
    await lock?.then((held) => held.release()).catch(() => {});
    return null;
  });
  const end = (): Promise<unknown> => {
    hasEnded = true;
    return Promise.all([worker.terminate(), ended]);
  };
  const getCrash = (): ConclaveError =>
    new ConclaveError("ACTOR_FAILED", `The thread of the node has ended: ${messageOf(cause)}. Start the node again.`, {
      cause,
    });
  const loaded = new Promise<void>((resolve) => {
    const functions: ProgramFunctions = {
      ...sockets.functions,
      ...getCallbacks(given),
      loaded: resolve,
      lock: async (folder) => {
        lock = lockFolder(folder);
        return (await lock).lockFile;
      },
    };
    worker.on("message", bridge.serve(functions));
  });
  if ((await Promise.race([loaded, ended])) === null) return { obstacle: messageOf(cause) };
  const url = await Promise.race([bridge.ask("start"), ended]).catch(async (error: unknown) => {
    await end();
    throw error;
  });
  if (url === null) throw getCrash();

  let isClosed = false;
  let failure: NodeStatus["failure"] = null;
  ownPorts.set(portOf(url), true);
  void ended.then(() => {
    ownPorts.delete(portOf(url));
    if (isClosed) return;
    const crash = getCrash();
    failure = { code: crash.code, message: crash.message };
    given.onFatal(crash);
  });
  const connect: Network["connect"] = (to, options, handlers) =>
    !hasEnded && isSameHost(to, url)
      ? sockets.connect(handlers, (other) => bridge.tell("accept", other))
      : network.connect(to, options, handlers);
  return {
    url,
    network: { listen: network.listen, connect },
    status: () => (failure === null ? status.read() : { ...status.read(), role: "stopped", leader: null, failure }),
    // Not `Promise.race`, because `ended` would keep a reaction for each health check.
    whyNotReady: async () => (hasEnded ? "its thread has ended" : bridge.ask("whyNotReady").catch(messageOf)),
    settle: async () => {
      if ((await Promise.race([bridge.ask("settle"), ended])) === null && !isClosed) throw getCrash();
    },
    leave: async () => (await Promise.race([bridge.ask("leave"), ended])) ?? true,
    leaveAtExit: () => hasEnded || leaveAtExit(bridge),
    close: async () => {
      isClosed = true;
      try {
        await Promise.race([bridge.ask("close"), ended]);
      } finally {
        await end();
      }
    },
  };
}

/** Returns the functions with which the thread reaches the code of the program. */
function getCallbacks(given: EmbeddedNodeOptions): Pick<ProgramFunctions, "call" | "fail" | "warn" | "trace"> {
  // The result of `onEvent` is not sent back.
  const options: Record<string, unknown> = {
    ...given.options,
    onEvent: ignoreErrors(given.options.onEvent ?? (() => {})),
  };
  return {
    call: (name, args) => (options[name] as (...args: unknown[]) => unknown)(...args),
    fail: (error) => given.onFatal(fromSentError(error) as ConclaveError),
    warn: warningOutput.emit,
    trace: (context, error) =>
      tracing.apply.traceSync(context, () => {
        if (error !== undefined) throw fromSentError(error);
      }),
  };
}
