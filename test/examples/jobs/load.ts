/** A steady load of jobs over HTTP, and the checks of their outcomes. */

import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { type Application, type Instance, NEW_KIND, originOf } from "./application.ts";
import { type Renderer, textOf } from "./renderer.ts";

export const PAGES = 2;
const TENANTS = 10;
const PAUSE_MS = 200;
const POLL_MS = 250;
/** On a busy host, the load waits for the workers. It is more than the jobs that failed workers can have. */
const MAX_OPEN = 60;
const CHECKS_AT_ONCE = 10;

interface SentJob {
  readonly name: string;
  readonly title: string;
  id?: string;
  /** The workers that were killed or paused while the job was open. */
  readonly failedWorkers: Set<string>;
}

export class Load {
  readonly jobs: SentJob[] = [];
  /** The jobs that have not been seen completed. */
  readonly open = new Set<SentJob>();
  /** The workers that are paused. */
  readonly paused = new Set<string>();
  /** The requests that got no response, or 503. */
  repeated = 0;
  /** Every second job is of the kind that version 2 adds. */
  hasNewKind = false;
  readonly #application: Application;
  readonly #completions = new EventEmitter();
  #isClosed = false;
  #isSending = true;
  #requests = 0;

  constructor(application: Application) {
    this.#application = application;
  }

  /** Sends jobs until `finish` or `close` is called. Rejects at the first wrong response. */
  run(): Promise<never> {
    return new Promise((_, reject) => {
      const send = async (): Promise<void> => {
        for (; this.#isSending; await sleep(PAUSE_MS)) if (this.open.size < MAX_OPEN) this.#runJob().catch(reject);
      };
      void send();
    });
  }

  /** Allows the open jobs of a worker to run again. */
  excuse({ name }: Instance): void {
    for (const job of this.open) job.failedWorkers.add(name);
  }

  /** Waits until the jobs that match are completed. */
  async untilCompleted(matches: (job: SentJob) => boolean): Promise<void> {
    while ([...this.open].some(matches)) await once(this.#completions, "completed");
  }

  /** Waits until a job is completed that is sent after this call. */
  async untilNewJobCompleted(): Promise<void> {
    const from = this.jobs.length;
    while (this.jobs.slice(from).every((job) => this.open.has(job))) await once(this.#completions, "completed");
  }

  /** Waits for all jobs, and checks their runs, and their results on each web process. Returns how many ran again. */
  async finish(renderer: Renderer): Promise<number> {
    this.#isSending = false;
    await this.untilCompleted(() => true);
    const unchecked = this.jobs.values();
    const check = async (): Promise<void> => {
      for (const { name, title, id, failedWorkers } of unchecked) {
        const runs = renderer.runs.get(title) ?? [];
        const healthy = runs.filter((worker) => !failedWorkers.has(worker));
        assert.ok(healthy.length <= 1, `${title} has run again without a failure: ${runs}`);
        for (const web of this.#application.all("web")) {
          const body = await this.#request(`/jobs/${id}`, {}, web);
          const worker = healthy[0] ?? runs.find((one) => String(body["result"]).includes(one)) ?? "none";
          const pages = Array.from({ length: PAGES }, (_, i) => textOf({ title, page: i + 1, worker }));
          const result = name === NEW_KIND ? pages.reverse() : pages;
          assert.equal(body, { title, state: "completed", progress: 100, result }, `${title} on ${web.name}`);
        }
      }
    };
    await Promise.all(Array.from({ length: CHECKS_AT_ONCE }, check));
    return this.jobs.filter(({ title }) => renderer.runs.get(title)?.length !== 1).length;
  }

  close(): void {
    this.#isSending = false;
    this.#isClosed = true;
  }

  async #runJob(): Promise<void> {
    const title = `job ${this.jobs.length}`;
    const name = this.hasNewKind && this.jobs.length % 2 === 0 ? NEW_KIND : "report";
    const job: SentJob = { name, title, failedWorkers: new Set(this.paused) };
    this.jobs.push(job);
    this.open.add(job);
    const headers = { "content-type": "application/json", "idempotency-key": title };
    const tenant = `tenant ${this.jobs.length % TENANTS}`;
    const post = { method: "POST", headers, body: JSON.stringify({ tenant, name, title, pages: PAGES }) };
    job.id = String((await this.#request("/jobs", post))["id"]);
    for (; ; await sleep(POLL_MS)) {
      const { state } = await this.#request(`/jobs/${job.id}`);
      assert.is.not(state, "failed", `${title} has failed`);
      if (state === "completed") break;
    }
    assert.is((await this.#request("/jobs", post))["id"], job.id, "a repeated request adds no job");
    this.open.delete(job);
    this.#completions.emit("completed");
  }

  /** Like a load balancer, sends a request to the web processes in turn, until one of them succeeds. */
  async #request(url: string, options: RequestInit = {}, only?: Instance): Promise<Record<string, unknown>> {
    for (; ; await sleep(POLL_MS)) {
      assert.not(this.#isClosed);
      const all = this.#application.all("web");
      const web = only ?? all[this.#requests++ % all.length];
      if (web === undefined) continue;
      const response = await fetch(originOf(web) + url, options)
        .then(async (response) => ({ status: response.status, text: await response.text() }))
        .catch(() => null);
      if (response !== null && response.status !== 503) {
        assert.ok(response.status < 300, `${web.name} responds to ${url} with ${response.status}: ${response.text}`);
        return JSON.parse(response.text);
      }
      this.repeated++;
    }
  }
}
