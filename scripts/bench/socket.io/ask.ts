/** Calls the functions of a child process, one at a time. */

import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { failed } from "../failure.ts";
import type { Functions } from "./serve.ts";

export type Ask<F extends Functions> = <Name extends keyof F>(
  name: Name,
  ...args: Parameters<F[Name]>
) => Promise<Awaited<ReturnType<F[Name]>>>;

export function createAsk<F extends Functions>(child: ChildProcess): Ask<F> {
  const ended = once(child, "exit").then(() => Promise.reject(failed("A process of the benchmark has ended.")));
  ended.catch(() => {});
  return async (name, ...args) => {
    child.send({ name, args });
    return (await Promise.race([once(child, "message"), ended]))[0].result;
  };
}
