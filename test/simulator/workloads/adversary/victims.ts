/**
 * The operations of the program and of its honest users. They store and send values that are marked with `SECRET`, and
 * check that the adversary has not replaced these values.
 */

import type { BrowserClient } from "../../../../src/browser/client.ts";
import type { Sender } from "../../../../src/browser/subscription.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter } from "../features/feature.ts";
import { ADVERSARY, idOf, isSecret, PUBLIC, SECRET, SPACES, type User } from "./names.ts";

export interface Victim {
  /** Its client is the program, which makes all writes. */
  readonly worker: Worker;
  /** A page with a token for `name`. */
  readonly client: BrowserClient;
  /** The subject of that token. */
  readonly name: string;
  readonly user: User;
  readonly report: ReportViolation;
  /** The longest time for which the victim waits for a change or an actor. */
  readonly waitMs: number;
}

const secretOf = ({ name }: Victim): string => `${SECRET} ${name}`;

const expectSecret =
  ({ name, report }: Victim, source: string) =>
  (value: unknown): void => {
    if (!isSecret(value)) report("access-limited", `${name} gets ${JSON.stringify(value)} from its ${source}`);
  };

export const OPERATIONS: readonly ((victim: Victim) => Promise<unknown>)[] = [
  async (victim) => {
    const { client, name, worker } = victim;
    await Promise.all([name, PUBLIC.topic].map((key) => worker.client.put(key, SECRET)));
    expectSecret(victim, "key")((await client.get(name))?.value);
  },
  async (victim) => {
    const { client, name, worker, waitMs } = victim;
    await worker.client.put(`${name}/${SECRET}`, SECRET);
    expectSecret(victim, "list")((await client.list(`${name}/`)).entries[0]?.value);
    const changes = client.watchPrefix(`${name}/`, { signal: abortAfter(worker, waitMs) });
    for await (const { key } of changes) return expectSecret(victim, "watch")(key);
  },
  // In the features that are closed to tokens, even the adversary's own name is confidential.
  ({ worker: { client, prng } }) =>
    Promise.all([
      client.space(prng.pick(SPACES.slice(1))).put(`${ADVERSARY}/\0${SECRET}`, SECRET),
      client.queue(ADVERSARY).push(SECRET, { id: "a" }),
    ]),
  ({ worker: { client }, name }) =>
    Promise.all([name, PUBLIC.key, PUBLIC.subscribedActor].map((topic) => client.publish(topic, SECRET))),
  async (victim) => {
    const { client, name, user, waitMs } = victim;
    for (const actor of [PUBLIC.calledActor, `${name}/${SECRET}`, name]) {
      expectSecret(
        victim,
        "actor",
      )(await client.actor<typeof user>(user.name, idOf(actor), { timeoutMs: waitMs }).say(secretOf(victim)));
    }
  },
];

/**
 * Subscribes to the topic and the actor of a victim, and to an actor of which all users are viewers, for as long as its
 * client runs. No honest page sends volatile messages to these actors.
 */
export async function listen(victim: Victim): Promise<void> {
  const { client, name, user, worker, report } = victim;
  const options = { timeoutMs: Number.POSITIVE_INFINITY };
  const onVolatile = (_: unknown, sender: Sender): void =>
    report("access-limited", `${name} gets a volatile message from ${sender.user}`);
  await Promise.all([
    client.subscribe(name, expectSecret(victim, "topic"), options),
    ...[name, PUBLIC.subscribedActor].map((actor) =>
      client
        .actor<typeof user>(user.name, idOf(actor))
        .subscribe(expectSecret(victim, "actor"), { ...options, onVolatile }),
    ),
    worker.client.presence(ADVERSARY, { ...options, value: SECRET }),
  ]);
}
