/**
 * The operations of honest users. They store and send values that are marked with `SECRET`, and check that the
 * adversary has not replaced these values.
 */

import type { Client } from "../../../../client.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter } from "../features/feature.ts";
import { INBOX, idOf, isSecret, NEWS, SECRET, SPACES, type User, vault } from "./names.ts";

export interface Victim {
  readonly worker: Worker;
  /** A client with a token for `name`, or the program's own client. */
  readonly client: Client;
  readonly name: string;
  /** The subject of the client's token. Null for the program's own client. */
  readonly caller: string | null;
  readonly user: User;
  readonly report: ReportViolation;
  /** The longest time for which the victim waits for a lock or a job. */
  readonly waitMs: number;
}

const TTL_MS = 1_000;
const MAX_HOLD_MS = 200;

const secretOf = ({ caller }: Victim): string => `${SECRET} ${caller}`;
const hold = ({ worker }: Victim): Promise<void> => worker.sleep(worker.prng.between(0, MAX_HOLD_MS));

const expectSecret =
  ({ name, report }: Victim, source: string) =>
  (value: unknown): void => {
    if (!isSecret(value)) report("access-limited", `${name} gets ${JSON.stringify(value)} from its ${source}`);
  };

export const OPERATIONS: readonly ((victim: Victim) => Promise<unknown>)[] = [
  async (victim) => {
    const { client, name, worker } = victim;
    const space = worker.prng.pick(SPACES);
    await Promise.all([
      client.put(name, secretOf(victim)),
      client.space(space).put(space === "" ? `${name}/${SECRET}` : `${name}\0${SECRET}`, secretOf(victim)),
    ]);
  },
  async (victim) => {
    const { client, name, caller, report } = victim;
    const ofCommand = await client.machine(vault).put({ name, value: secretOf(victim) });
    const ofQuery = (await client.machine(vault).get({ name })).caller;
    if (ofCommand === caller && ofQuery === caller) return;
    report("access-limited", `a machine gets the callers ${ofCommand} and ${ofQuery} from ${caller}`);
  },
  async (victim) => {
    const { client, name, worker, waitMs } = victim;
    const signal = abortAfter(worker, waitMs);
    const held = await client.elect(name, { value: secretOf(victim), ttlMs: TTL_MS, signal });
    await hold(victim);
    await held.release();
  },
  async (victim) => {
    const { client, name, worker, waitMs } = victim;
    await client.queue(name).push(secretOf(victim));
    await hold(victim);
    const job = await client.queue(name).take({ signal: abortAfter(worker, waitMs) });
    expectSecret(victim, "queue")(job.data);
    await job.ack({ result: secretOf(victim) });
  },
  async (victim) => {
    const { client, name } = victim;
    await Promise.all([
      client.queue(INBOX).push(secretOf(victim), { id: SECRET }),
      client.publish(INBOX, secretOf(victim)),
      client.publish(name, secretOf(victim)),
      victim.worker.client.put(NEWS, "public"),
    ]);
    const job = await client.queue(INBOX).getJob(SECRET); // The job of the first victim that has used this id.
    if (victim.caller !== null && job !== null && job.data !== secretOf(victim))
      victim.report("access-limited", `${name} reads ${job.data}`);
  },
  async (victim) => {
    const { client, name, user } = victim;
    const id = idOf(name);
    expectSecret(victim, "actor")(await client.actor(user, id, { timeoutMs: victim.waitMs }).say(secretOf(victim)));
    await client.actor(user, `${id}/${SECRET}`, { timeoutMs: victim.waitMs }).say(secretOf(victim));
  },
];

/** Subscribes to the topic and the actor of a victim, and is present in the topic, for as long as its client runs. */
export async function listen(victim: Victim): Promise<void> {
  const { client, name, user } = victim;
  const options = { timeoutMs: Number.POSITIVE_INFINITY };
  const onChange = ({ value }: { readonly value: unknown }): void => expectSecret(victim, "presence")(value);
  await Promise.all([
    client.subscribe(name, expectSecret(victim, "topic"), options),
    client.presence(name, { ...options, value: secretOf(victim), onChange }),
    client.actor(user, idOf(name)).subscribe(expectSecret(victim, "actor"), options),
  ]);
}
