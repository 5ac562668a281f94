/**
 * Publishes the messages of a server in their order, and no faster than the other servers read them. The leader drops
 * the messages for a client that is 8 MiB behind, which one large event or a burst would otherwise cause.
 *
 * After a number of bytes, the sender publishes a *probe*. A server responds to it when it has read all earlier messages.
 */

import { List } from "../../base/collections/short-lived.ts";
import { measureEnvelope, type ServerEnvelope } from "./parts.ts";

const PROBE_AFTER_BYTES = 512 * 1024;
/** Messages wait while this many probes are open. */
const MAX_OPEN_PROBES = 2;
/** Beyond this, messages no longer wait, so that a server that always reads too slowly can't fill the memory of others. */
const MAX_WAITING_BYTES = 256 * 1024 * 1024;

interface PacedSenderOptions {
  publish(topic: string, envelope: ServerEnvelope): Promise<number>;
  /** Resolves when the other servers have responded, or have taken too long. */
  probe(): Promise<void>;
  /** Called when messages begin to wait. The function that it returns is called when all are published. */
  onWaiting(): () => void;
}

interface Waiting {
  readonly bytes: number;
  publish(): void;
}

export class PacedSender {
  readonly #options: PacedSenderOptions;
  readonly #waiting = new List<Waiting>();
  #waitingBytes = 0;
  #unprobedBytes = 0;
  #openProbeCount = 0;
  /** Messages wait while this has members, see `hold`. */
  readonly #holds = new Set<string>();
  #drained: PromiseWithResolvers<void> | null = null;

  constructor(options: PacedSenderOptions) {
    this.#options = options;
  }

  /** Resolves when no message waits. Null if none does. */
  get drained(): Promise<void> | null {
    return this.#drained?.promise ?? null;
  }

  get #isBlocked(): boolean {
    return this.#holds.size > 0 || this.#openProbeCount >= MAX_OPEN_PROBES;
  }

  /** Makes all further messages wait until `release` is called with the same id. */
  hold(id: string): void {
    this.#holds.add(id);
  }

  release(id: string): void {
    if (this.#holds.delete(id)) this.#drain();
  }

  send(topic: string, envelope: ServerEnvelope, bytes = measureEnvelope(envelope)): Promise<number> {
    if (!this.#isBlocked) return this.#publish(topic, envelope, bytes);
    if (this.#drained === null) {
      this.#drained = Promise.withResolvers();
      void this.#drained.promise.then(this.#options.onWaiting());
    }
    const copy = withOwnBytes(envelope);
    return new Promise((resolve) => {
      this.#waiting.add({ bytes, publish: () => resolve(this.#publish(topic, copy, bytes)) });
      this.#waitingBytes += bytes;
      this.#drain();
    });
  }

  #publish(topic: string, envelope: ServerEnvelope, bytes: number): Promise<number> {
    const published = this.#options.publish(topic, envelope);
    this.#unprobedBytes += bytes;
    if (this.#unprobedBytes >= PROBE_AFTER_BYTES) void this.#probe();
    return published;
  }

  async #probe(): Promise<void> {
    this.#unprobedBytes = 0;
    this.#openProbeCount++;
    await this.#options.probe();
    this.#openProbeCount--;
    this.#drain();
  }

  #drain(): void {
    for (let node = this.#waiting.firstNode; node !== null; node = this.#waiting.firstNode) {
      if (this.#isBlocked && this.#waitingBytes <= MAX_WAITING_BYTES) return;
      this.#waiting.remove(node);
      this.#waitingBytes -= node.item.bytes;
      node.item.publish();
    }
    this.#drained?.resolve();
    this.#drained = null;
  }
}

/** Copies the binary values of a message, because the program might reuse its buffers while the message waits. */
function withOwnBytes(envelope: ServerEnvelope): ServerEnvelope {
  if ("bytes" in envelope) return envelope;
  const [json, mark, ...binary] = envelope.content;
  return mark === undefined ? envelope : { ...envelope, content: [json, mark, ...binary.map((one) => one.slice())] };
}
