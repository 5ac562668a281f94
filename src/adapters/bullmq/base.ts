/** The members of a backend that BullMQ reads synchronously. They need no client. */

import { EventEmitter } from "node:events";
import type { QueueBaseOptions, WorkerOptions } from "bullmq";
import { encodeText } from "../../base/codec/bytes.ts";
import { encodeBase64 } from "../../os/network/http.ts";
import { DEFAULT_PREFIX } from "./translate.ts";

/** The options of an object of BullMQ, and those of `createBackend`. */
export type Options = QueueBaseOptions & Partial<Omit<WorkerOptions, "connection">> & { readonly fakeTimers: boolean };

export abstract class BackendBase extends EventEmitter {
  readonly qualifiedName: string;
  /** The keys in Redis. No job is addressed by a key here. */
  readonly keys = {};
  readonly minimumBlockTimeout = 0.001;
  /** The name of the queue in BullMQ. It is empty for a `FlowProducer`. */
  protected readonly name: string;
  protected readonly options: Options;

  constructor(name: string, options: Options) {
    super();
    this.name = name;
    this.options = options;
    this.qualifiedName = `${options.prefix ?? DEFAULT_PREFIX}:${name}`;
  }

  /** In seconds. A wait that ends without a job costs nothing, so its length only matters to `getNextJob`. */
  get maximumBlockTimeout(): number {
    return this.options.drainDelay ?? 5;
  }

  toKey(type: string): string {
    return `${this.qualifiedName}:${type}`;
  }

  parseNodeKey(key: string): { prefix: string; queueName: string; id: string } {
    // The id of a scheduled job has colons too.
    const [, prefix = "", queueName = "", id = ""] =
      /^(.*):([^:]*):(repeat:.*:\d+)$/s.exec(key) ?? /^(.*):([^:]*):([^:]*)$/s.exec(key) ?? [];
    return { prefix, queueName, id };
  }

  clientName(suffix = ""): string {
    return `${this.options.prefix ?? DEFAULT_PREFIX}:${encodeBase64(encodeText(this.name))}${suffix}`;
  }

  /** Returns the options for another queue of a flow. */
  protected optionsWith(prefix: string | undefined): Options {
    return prefix === undefined ? this.options : { ...this.options, prefix };
  }
}
