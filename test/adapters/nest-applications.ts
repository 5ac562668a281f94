/** Applications of NestJS for tests, without the syntax of decorators. */

import "reflect-metadata";
import { type INestApplicationContext, Injectable, type LogLevel, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
import * as assert from "uvu/assert";
import { oneProcessModule } from "../../src/adapters/nestjs-schedule.ts";
import type { Client } from "../../src/index.ts";

type AnyClass = new (...args: never) => object;

/** Applies decorators to a method as TypeScript does: the last one first. */
export function decorate(type: AnyClass, method: string, ...decorators: MethodDecorator[]): void {
  const descriptor = Object.getOwnPropertyDescriptor(type.prototype, method);
  assert.ok(descriptor);
  for (const decorator of decorators.reverse()) decorator(type.prototype, method, descriptor);
  Object.defineProperty(type.prototype, method, descriptor);
}

/** Runs a test with an application for each client, all with the same service. */
export async function withApplications(
  service: AnyClass,
  clients: readonly Client[],
  body: (applications: readonly INestApplicationContext[]) => Promise<void>,
  logger: LogLevel[] = ["error"],
): Promise<void> {
  Injectable()(service);
  const applications = await Promise.all(
    clients.map((client) => {
      class Application {}
      const imports = [
        ScheduleModule.forRoot(),
        oneProcessModule({ application: "shop", client, registry: SchedulerRegistry }),
      ];
      Module({ imports, providers: [service, { provide: "LOG", useValue: "injected" }] })(Application);
      return NestFactory.createApplicationContext(Application, { logger });
    }),
  );
  try {
    await body(applications);
  } finally {
    for (const application of applications) await application.close();
  }
}
