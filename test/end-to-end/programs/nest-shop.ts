/**
 * An ordinary application of NestJS with BullMQ and bull-board. Only its start, in `nest-main.ts`, knows Conclave.
 * Node does not run the syntax of decorators, so this file calls them as functions.
 */

import "reflect-metadata";
import { setTimeout as sleep } from "node:timers/promises";
import { BullMQAdapter } from "@bull-board/api/bullMQAdapter";
import { ExpressAdapter } from "@bull-board/express";
import { BullBoardModule } from "@bull-board/nestjs";
import {
  BullModule,
  InjectFlowProducer,
  InjectQueue,
  OnQueueEvent,
  OnWorkerEvent,
  Processor,
  QueueEventsHost,
  QueueEventsListener,
  WorkerHost,
} from "@nestjs/bullmq";
import { Inject, Injectable, Module } from "@nestjs/common";
import type { FlowProducer, Job, JobsOptions, Queue } from "bullmq";
import { decorate } from "../../adapters/nest-applications.ts";
import { report } from "./common.ts";

export interface Order {
  readonly price: number;
  /** The first attempt fails with this message. */
  readonly error?: string;
  readonly durationMs?: number;
}

/** The result of an order is its price, plus the results of its children. */
class OrderProcessor extends WorkerHost {
  async process(job: Job<Order>): Promise<number> {
    const { price, error, durationMs = 0 } = job.data;
    await job.log(`Charging ${price} euros`);
    await job.updateProgress(50);
    await sleep(durationMs);
    if (error !== undefined && job.attemptsMade === 0) throw new Error(error);
    return Object.values(await job.getChildrenValues<number>()).reduce((sum, value) => sum + value, price);
  }

  onActive({ id }: Job): void {
    report("active", { id });
  }

  onError({ message }: Error): void {
    report("error", { message });
  }
}
decorate(OrderProcessor, "onActive", OnWorkerEvent("active"));
decorate(OrderProcessor, "onError", OnWorkerEvent("error"));
// With the default of `maxStalledCount`, a job fails when its second worker is killed.
Processor("orders", { name: "cashier", concurrency: 8, lockDuration: 3_000, maxStalledCount: 100 })(OrderProcessor);

class OrderEvents extends QueueEventsHost {
  onCompleted({ jobId }: { jobId: string }): void {
    report("completed", { id: jobId });
  }

  onFailed({ jobId }: { jobId: string }): void {
    report("failed", { id: jobId });
  }

  onStalled({ jobId }: { jobId: string }): void {
    report("stalled", { id: jobId });
  }

  onError({ message }: Error): void {
    report("error", { message });
  }
}
decorate(OrderEvents, "onCompleted", OnQueueEvent("completed"));
decorate(OrderEvents, "onFailed", OnQueueEvent("failed"));
decorate(OrderEvents, "onStalled", OnQueueEvent("stalled"));
decorate(OrderEvents, "onError", OnQueueEvent("error"));
QueueEventsListener("orders")(OrderEvents);

export class OrderService {
  readonly #queue: Queue<Order>;
  readonly #flows: FlowProducer;
  readonly #events: OrderEvents;

  constructor(queue: Queue<Order>, flows: FlowProducer, events: OrderEvents) {
    this.#queue = queue;
    this.#flows = flows;
    this.#events = events;
  }

  add(order: Order, options: JobsOptions = {}): Promise<Job> {
    return this.#queue.add("order", order, options);
  }

  /** Returns the parent, which runs after a child for each price. */
  async addFlow(prices: readonly number[]): Promise<Job> {
    const children = prices.map((price) => ({ name: "item", queueName: "orders", data: { price, durationMs: 50 } }));
    return (await this.#flows.add({ name: "basket", queueName: "orders", data: { price: 0 }, children })).job;
  }

  async schedule(every: number): Promise<void> {
    await this.#queue.upsertJobScheduler("subscription", { every }, { name: "renewal", data: { price: 9 } });
  }

  resultOf(job: Job): Promise<number> {
    return job.waitUntilFinished(this.#events.queueEvents);
  }
}
InjectQueue("orders")(OrderService, undefined, 0);
InjectFlowProducer("baskets")(OrderService, undefined, 1);
Inject(OrderEvents)(OrderService, undefined, 2);
Injectable()(OrderService);

export class ShopModule {}
Module({
  imports: [
    // The settings for Redis can stay, because Conclave's backend does not use them.
    BullModule.forRoot({ connection: { host: "127.0.0.1", port: 1 } }),
    // The queue "mails" has no worker.
    BullModule.registerQueue({ name: "orders" }, { name: "mails" }),
    BullModule.registerFlowProducer({ name: "baskets" }),
    BullBoardModule.forRoot({
      route: "/queues",
      adapter: ExpressAdapter,
      boardOptions: { uiConfig: { showMetrics: true } },
    }),
    BullBoardModule.forFeature({ name: "orders", adapter: BullMQAdapter }, { name: "mails", adapter: BullMQAdapter }),
  ],
  providers: [OrderProcessor, OrderEvents, OrderService],
})(ShopModule);
