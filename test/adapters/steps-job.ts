/** A job with steps that starts spans of its own. It also runs in a thread. */

import { trace } from "@opentelemetry/api";
import type { Job } from "../../src/index.ts";

const addSpan = (name: string): void => trace.getTracer("test").startSpan(name).end();

export default async function runSteps(job: Job<unknown>): Promise<void> {
  await job.step("charge", () => Promise.resolve("bank").then(addSpan));
  if (job.attempt === 1) addSpan("between");
  await job.step("ship", ({ attempt }) => (attempt === 1 ? Promise.reject(new Error("status 503")) : null));
}
