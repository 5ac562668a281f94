/** Lists saved actors, and asks the processes that run actors what these do. */

import type { ClientOf } from "../../client/machine-client.ts";
import { READ_OPTIONS, type ReadOptions } from "../../client/options.ts";
import { checkOptions } from "../../platform/options.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { ANSWERS } from "../../transport/protocol/topics.ts";
import type { Actor } from "./definition.ts";
import type { actors, HostRequest } from "./machine.ts";
import { type AwakeActorStatus, isStatusAnswer, type Messenger, type StatusAnswer } from "./messages.ts";
import { SLOTS } from "./state.ts";

/** A process that runs actors, as `client.actors.status` returns it. */
export interface ActorProcess {
  /** A random id, which is new after each start. */
  readonly id: string;
  /** Its host and process id, such as `web-1, pid 4711`; null in a browser. */
  readonly name: string | null;
  readonly zone: string | null;
  /** The names of the types that it can run. */
  readonly types: readonly string[];
  /** The number of actors in its memory; null if it does not answer. */
  readonly awake: number | null;
  /** Up to 100 actors: those with the most waiting calls, then those that run, have failed, or had the most calls. */
  readonly busiest: readonly AwakeActorStatus[];
}

/** The existing actors and their present work, as returned by `client.actors`. */
export interface ActorsStatus {
  /** Yields the ids of all actors of a type that have saved their state, in no particular order. */
  list<State, M>(definition: Actor<State, M>, options?: ReadOptions): AsyncGenerator<string, void, undefined>;
  /** Returns the processes that run actors, with the actors that are awake. A limited key needs the verb `host`. */
  status(options?: ReadOptions): Promise<readonly ActorProcess[]>;
}

export interface ActorsStatusOptions {
  readonly environment: ClientEnvironment;
  readonly messenger: Messenger;
  machine(): ClientOf<typeof actors>;
}

/** Processes that answer later count as unreachable. */
const ANSWER_MS_MAX = 1_000;

export const actorsStatus = ({ environment, messenger, machine }: ActorsStatusOptions): ActorsStatus => ({
  async *list({ name }, options = {}) {
    checkOptions("actors.list", options, READ_OPTIONS);
    for (let slot = 0; slot < SLOTS; slot++) {
      for (let skip = 0, more = true; more; ) {
        const page = await machine().list({ name: `${name}/`, slot, skip }, options);
        yield* page.ids;
        skip += page.ids.length;
        more = page.more;
      }
    }
  },

  status: async (options = {}) => {
    checkOptions("actors.status", options, READ_OPTIONS);
    const hosts = await machine().hosts(undefined, options);
    const answers = await askHosts(environment, messenger, hosts);
    return hosts.map(({ host: id, process: name = null, zone, types }) => {
      const { awake = null, busiest = [] } = answers.get(id) ?? {};
      return { id, name, zone, types: types.map(({ name }) => name), awake, busiest };
    });
  },
});

/** Returns the answers that arrive in time, by host. */
async function askHosts(
  { clock }: ClientEnvironment,
  messenger: Messenger,
  hosts: readonly HostRequest[],
): Promise<ReadonlyMap<string, StatusAnswer>> {
  const answers = new Map<string, StatusAnswer>();
  if (hosts.length === 0) return answers;
  const ended = new AbortController();
  const { signal } = ended;
  const receive = (answer: unknown): void => {
    if (isStatusAnswer(answer)) answers.set(answer.host, answer);
    if (hosts.every(({ host }) => answers.has(host))) ended.abort();
  };
  try {
    await messenger.listen({ kind: "answer", topic: ANSWERS }, receive, { signal });
    for (const { host } of hosts) messenger.send({ type: "ask-host", topic: host, id: host }, null).catch(() => {});
    await sleep(clock, ANSWER_MS_MAX, signal);
    return answers;
  } finally {
    ended.abort();
  }
}
