/** The page of scripts/examples/agent in a browser, with real processes behind a load balancer. */

// @full-tier

import { EventEmitter, once } from "node:events";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { createServer, request as forward, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import type { Browser, Page } from "playwright-core";
import * as assert from "uvu/assert";
import { type Cluster, command, leaderOf, PROJECT, Running, withCluster } from "../end-to-end/cluster.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { afterTest, suite } from "../support/suite.ts";
import { checkAccessibility } from "./accessibility.ts";
import { FOLDER } from "./processes.ts";

const test = suite("examples: agent");
const SETTINGS = { electionTimeoutMinMs: 1_000, electionTimeoutMaxMs: 1_500 };
const MARKUP = `<img src="x"> &amp;\n\ndata: 🙂 ${"long".repeat(30)} `;

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  afterTest(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** A model whose tokens the test chooses. A repeated call gets the text of the current reply again. */
class Model {
  /** The text of each turn. */
  readonly replies = [""];
  readonly #calls = new Set<ServerResponse>();
  readonly #server = createServer((_, response) => {
    this.#calls.add(response);
    response.write(this.replies.at(-1));
  });

  /** Returns the source of model.mjs. The first reply calls the tool that needs an approval. */
  async listen(): Promise<string> {
    return `async function* read(signal) {
        yield* (await fetch("${await listen(this.#server)}", { signal })).body.pipeThrough(new TextDecoderStream());
      }
      export const askModel = ({ length }, signal) =>
        ({ tokens: read(signal), call: length === 1 ? { id: "call-1", tool: "refund", input: {} } : undefined });`;
  }

  say(text: string): void {
    this.replies.push(this.replies.pop() + text);
    for (const call of this.#calls) call.write(text);
  }

  endReply(): void {
    for (const call of this.#calls) call.end();
    this.#calls.clear();
    this.replies.push("");
  }
}

/** Responds with 502 while its target is down, and then emits "failure". */
class LoadBalancer extends EventEmitter {
  target = "";
  /** Replaces the next response by 502, after the target has handled the request. */
  losesResponse = false;
  readonly #responses = new Set<IncomingMessage>();
  readonly server = createServer((request, response) => {
    const { method, url, headers } = request;
    const fail = (): void => {
      if (response.headersSent) return void response.destroy();
      response.writeHead(502).end(() => this.emit("failure"));
    };
    const forwarded = forward(this.target + url, { method, headers, agent: false }, (received) => {
      if (this.losesResponse) {
        this.losesResponse = false;
        return fail();
      }
      this.#responses.add(received);
      response.writeHead(received.statusCode ?? 502, received.headers).flushHeaders();
      received.on("error", fail).pipe(response);
    });
    request.pipe(forwarded.on("error", fail));
    response.on("close", () => forwarded.destroy());
  });

  /** Forwards nothing more of the open responses, but keeps their connections. */
  stall(): void {
    for (const received of this.#responses) received.unpipe();
  }
}

/** Copies the example with another model. Returns a function that runs it. */
function install(cluster: Cluster, model: string): (...args: string[]) => Running {
  const folder = path.join(cluster.folder, "agent");
  const main = path.join(folder, "main.mjs");
  cpSync(path.join(FOLDER, "agent"), folder, { recursive: true });
  writeFileSync(main, readFileSync(main, "utf8").replace('"../../../src/', `"${pathToFileURL(PROJECT)}/src/`));
  writeFileSync(path.join(folder, "model.mjs"), model);
  const env = { NODES: [...cluster.urls.values()].join(), PORT: "0" };
  return (...args) => cluster.own(new Running(...command(main, ...args), env, folder));
}

async function originOf(web: Running): Promise<string> {
  await web.text(/http:/);
  return String(/http:\S+/.exec(web.output));
}

async function stop(running: Running): Promise<void> {
  await running.kill("SIGTERM");
  assert.equal([await running.exited, running.errors], [{ code: 0, signal: null }, ""]);
}

const seeStatus = (page: Page, hasText: string): Promise<void> => page.locator("output", { hasText }).waitFor();

async function seeReplies(page: Page, replies: readonly string[]): Promise<void> {
  const shown = `JSON.stringify([...document.querySelectorAll("article p")].map((p) => p.textContent))`;
  await page.waitForFunction(`${shown} === ${JSON.stringify(JSON.stringify(replies))}`);
}

/** Returns the id of the new ticket. */
async function ask(page: Page): Promise<string> {
  const before = page.url();
  await page.getByRole("button", { name: "Ask" }).click();
  await page.waitForURL(({ href }) => href !== before);
  return String(new URL(page.url()).searchParams.get("ticket"));
}

async function useAgent(browser: Browser, cluster: Cluster): Promise<void> {
  const [model, balancer] = [new Model(), new LoadBalancer()];
  const run = install(cluster, await model.listen());
  const [oldWeb, oldWorker] = [run("web"), run("worker")];
  const client = await cluster.client();
  const tickets = client.queue("tickets");
  const [page, otherPage] = [await browser.newPage(), await browser.newPage()];
  const say = (text: string): Promise<void> => {
    model.say(text);
    return seeReplies(page, model.replies);
  };
  balancer.target = await originOf(oldWeb);
  await page.clock.install();
  await page.goto(await listen(balancer.server));

  balancer.losesResponse = true;
  const id = await ask(page);
  await say(MARKUP);
  const { active, waiting } = await tickets.getJobCounts();
  assert.is(active + waiting, 1, "the repeated request adds no second job");
  await page.reload();
  await say("reloaded ");
  balancer.stall();
  model.say("stalled ");
  await page.clock.fastForward(60_000);
  await seeReplies(page, model.replies);

  // Another user, and a request without a cookie, get the same response as for an unknown ticket.
  await otherPage.goto(page.url());
  await seeStatus(otherPage, "is not yours");
  for (const url of [`${balancer.target}/streams?ticket=${id}`, `${balancer.target}/streams?ticket=unknown`]) {
    for (const response of [await otherPage.request.get(url), await fetch(url)])
      assert.is(await response.text(), "event: end\ndata: missing\n\n");
  }

  // In a rolling deployment, the open event stream does not delay the web process, and the worker finishes its step.
  const [web, worker] = [run("web"), run("worker")];
  await Promise.all([stop(oldWeb), once(balancer, "failure")]);
  await seeStatus(page, "can't be reached");
  model.say("missed ");
  balancer.target = await originOf(web);
  await seeStatus(page, "is working");
  await worker.text(/running/);
  const stopped = stop(oldWorker);
  await oldWorker.text(/stopping/);
  await say("deployed.");
  model.endReply();
  await stopped;
  await run("approve", id, "call-1").exited;
  await worker.text(/calling refund/);
  await say("A reply that is lost. ");

  // A model gives another reply when it is asked again.
  await worker.kill("SIGKILL");
  model.replies[1] = "";
  run("worker");
  await say("Another reply, ");

  const killed = cluster.node(await leaderOf(client)).kill("SIGKILL");
  model.say("during an election, ");
  await killed;
  await say("and after it.");
  const replies = [...model.replies];
  model.endReply();
  await seeStatus(page, "Done.");
  await seeReplies(page, replies);
  await page.reload();
  await seeStatus(page, "Done.");
  await seeReplies(page, replies);
  await checkAccessibility(page);

  const failing = await ask(otherPage);
  model.say("Half a");
  await seeReplies(otherPage, ["Half a"]);
  await tickets.cancel(failing);
  await seeStatus(otherPage, "The agent has failed.");

  model.replies[2] = "";
  const removed = await ask(otherPage);
  model.say("A question for a person");
  await seeReplies(otherPage, ["A question for a person"]);
  model.endReply();
  for await (const { state } of tickets.watchJob(removed)) if (state === "delayed") break;
  await tickets.remove(removed);
  await seeStatus(otherPage, "has expired");
  await stop(web);
}

test
  .skipIf(NO_BROWSER)
  .slow(
    "only its user sees a ticket, with the exact text after a reload, a deployment, and kills of the worker and the leader",
    () => withBrowser((browser) => withCluster(3, (cluster) => useAgent(browser, cluster), SETTINGS)),
  );

test.run();
