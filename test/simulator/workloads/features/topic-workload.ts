/** Clients that publish messages, and subscribe to them for a while or for as long as they run. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const TOPIC = "news";
const MAX_LISTEN_MS = 600;
/** If a client has missed messages, it calls `onGap` within this time after the next message. */
const GAP_DELAY_MS = 10;
const MAX_BURST = 4;
/** A call of `publish` that takes this long might have reached its timeout, after which the subscribers get a gap. */
export const SLOW_PUBLISH_MS = 2_000;

interface Message {
  readonly number: number;
  readonly publisher: string;
  isAcknowledged: boolean;
  /** The term of the leader that has acknowledged the message. Null if none has, or if the term is not certain. */
  term: number | null;
  hasFailed: boolean;
  /** The messages that a subscriber has received right after this one. */
  readonly next: Set<number>;
}

interface Subscriber {
  readonly worker: Worker;
  readonly received: Set<number>;
  /**
   * The number of the first message after the subscriber's most recent gap, and the term of its leader at that time.
   */
  since: { readonly number: number; readonly term: number | undefined };
}

export const createTopicWorkload: CreateFeatureWorkload = ({ report, nowMs, isOrderly }) => {
  /** By number. */
  const messages: Message[] = [];
  const lasting: Subscriber[] = [];
  let hadOutage = false;
  /** True while the guarantee for handovers applies. */
  const isSeamless = (): boolean => isOrderly() && !hadOutage;

  const publish = async ({ client, name }: Worker): Promise<number> => {
    const number = messages.length;
    const message: Message = {
      number,
      publisher: name,
      isAcknowledged: false,
      term: null,
      hasFailed: false,
      next: new Set(),
    };
    messages.push(message);
    const term = client.leader?.term;
    const startMs = nowMs();
    const isSlow = (): boolean => nowMs() - startMs >= SLOW_PUBLISH_MS;
    try {
      const count = await client.publish(TOPIC, BigInt(number)); // Messages can have types that JSON lacks.
      message.isAcknowledged = count > 0 || !isSlow();
      if (message.isAcknowledged && term !== undefined && term === client.leader?.term) message.term = term;
      return number;
    } catch (error) {
      message.hasFailed = !hasCode(error, "UNKNOWN_OUTCOME");
      throw error;
    } finally {
      hadOutage ||= isSlow();
    }
  };

  /** Publishes without waiting for the earlier messages, so that a change of the leader can reorder them. */
  const publishBurst = async (worker: Worker): Promise<void> => {
    const published: Promise<unknown>[] = [];
    for (let left = worker.prng.below(MAX_BURST); left >= 0; left--) {
      published.push(publish(worker));
      published.at(-1)?.catch(() => {});
      await worker.sleep(worker.prng.between(0, 2));
    }
    await Promise.all(published);
  };

  const subscribe = async (worker: Worker) => {
    const { client, name } = worker;
    const getPresent = () => ({ number: messages.length, term: client.leader?.term });
    const subscriber: Subscriber = { worker, received: new Set(), since: getPresent() };
    const { received } = subscriber;
    let last: Message | undefined;
    const lastByPublisher = new Map<string | undefined, number>();
    let isClosed = false;
    const onMessage = (value: bigint): void => {
      const number = Number(value);
      const message = messages[number];
      const fail = (why: string): void => report("topics-exact", `${name} receives message ${number} ${why}`);
      if (typeof value !== "bigint") fail(`as a ${typeof value}`);
      if (received.has(number)) fail("twice");
      if (isClosed) fail("after it has closed its subscription");
      if (message?.hasFailed !== false) fail("although it was not published");
      if (last !== undefined && message?.next.has(last.number)) fail(`after ${last.number}, and others before`);
      if (number < (lastByPublisher.get(message?.publisher) ?? 0)) fail("after a later message of its publisher");
      lastByPublisher.set(message?.publisher, number);
      last?.next.add(number);
      last = message;
      received.add(number);
    };
    const onGap = (): void => {
      if (isSeamless()) report("topics-handed-over", `${name} gets a gap, although all handovers were orderly`);
      subscriber.since = getPresent();
    };
    const subscription = await client.subscribe(TOPIC, onMessage, { onGap });
    subscriber.since = getPresent();
    const close = (): Promise<void> => {
      isClosed = true;
      return subscription.close();
    };
    return { subscriber, close };
  };

  /** Describes a message that was acknowledged after the subscriber's most recent gap, but that it has not received. */
  const findMissed = ({ worker, received, since }: Subscriber, candidates: readonly Message[]): string | null => {
    const isDue = ({ term, isAcknowledged }: Message): boolean =>
      isSeamless() ? isAcknowledged : term !== null && term >= (since.term ?? term + 1);
    const isMissed = (message: Message): boolean =>
      message.number >= since.number && isDue(message) && !received.has(message.number);
    const missed = candidates.find(isMissed);
    return missed === undefined ? null : `${worker.name} misses message ${missed.number}, and has reported no gap`;
  };

  /**
   * Subscribes for a while, and then publishes a message. If that message arrives, all messages that were acknowledged
   * before it must have arrived too.
   */
  const listen = async (worker: Worker): Promise<void> => {
    const { subscriber, close } = await subscribe(worker);
    try {
      await worker.sleep(worker.prng.between(0, MAX_LISTEN_MS));
      const acknowledged = messages.slice(subscriber.since.number).filter(({ term }) => term !== null);
      const own = await publish(worker);
      await worker.sleep(GAP_DELAY_MS);
      const before = acknowledged.filter(({ term }) => term === messages[own]?.term);
      const missed = subscriber.received.has(own) ? findMissed(subscriber, before) : null;
      if (missed !== null) report("topics-exact", missed);
    } finally {
      await close();
    }
  };

  return {
    start: async (worker) => {
      if (worker.prng.chance(0.7)) lasting.push((await subscribe(worker)).subscriber);
    },
    work: async (worker) => void (await (worker.prng.chance(0.2) ? listen(worker) : publishBurst(worker))),
    findUnreleased: async (worker) => {
      if (messages.at(-1)?.term !== worker.client.leader?.term) await publish(worker);
      const running = lasting.filter((subscriber) => subscriber.worker.process.isAlive);
      return running.map((subscriber) => findMissed(subscriber, messages)).find((missed) => missed !== null) ?? null;
    },
  };
};
