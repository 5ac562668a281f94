/** The warnings of this process. */

import { warningOutput } from "../../src/base/warning.ts";
import { afterTest } from "./suite.ts";

/** Collects the warnings about a queue until the end of the test, and prints none. */
export const collectWarnings = (queue: string): string[] => collectWarningsStartingWith(`Queue "${queue}": `);

/** Collects the warnings that start with a text until the end of the test, and prints none. */
export function collectWarningsStartingWith(start: string): string[] {
  const { emit } = warningOutput;
  const messages: string[] = [];
  warningOutput.emit = (text) => void (text.startsWith(start) && messages.push(text));
  afterTest(() => Object.assign(warningOutput, { emit }));
  return messages;
}

/** The warning of a program that takes a lock in an old etcd, such as that of Debian 12. */
export const OLD_ETCD = /^.*etcd \S+ can end a lease too early .*\s+(?:\(Use `node .*\n)?/;

/** The warnings of a program whose node takes seconds to start, as it does on a busy host. */
export const SLOW_START =
  /^.*Calls wait for the node\. .* (?:is being started by this process|does not respond yet)\.\s+(?:\(Use `node .*\n)?/gm;
