/** Draws the overview of the application: its queues, and then its locks and actors. */

import type { Button, CommandWords, Listing, Table } from "../protocol/listing.ts";
import type { Chart, Overview, QueueRow } from "../protocol/overview.ts";
import { drawChart } from "./chart.ts";
import { element, setText } from "./dom.ts";
import { drawButtons, drawCell, drawLink, drawTable, pauseAfter } from "./listing.ts";
import type { Server } from "./server.ts";
import { html, keyed, nothing, render, type TemplateResult } from "./template.ts";

/** The maximum number of rows in each table of locks and actors. */
const MAX_ROWS = 5;

/** Polls the overview in every view, because the headline needs it. */
export class Application {
  /**
   * The most recent overview. Until there is one: the reason why it can't be read, or null before the first response.
   */
  state: Overview | string | null = null;
  readonly #server: Server;
  readonly #ask: (button: Button) => Promise<string>;

  /** @param ask opens the dialog for a button, and resolves with the result of the button's command */
  constructor(server: Server, ask: (button: Button) => Promise<string>) {
    this.#server = server;
    this.#ask = ask;
  }

  /** @param isShown returns true while the overview is the visible view */
  start(isActive: () => boolean, isShown: () => boolean): void {
    void poll(isActive, () => this.#loadQueues());
    void poll(isShown, () => this.#loadListing("locks", "No locks are held."));
    void poll(isShown, () => this.#loadListing("actors", "No process runs actors, and none are saved."));
    addEventListener("hashchange", () => setText("overview-result", ""));
  }

  readonly #press = (button: Button): void =>
    void this.#ask(button).then((response) => setText("overview-result", response));

  async #loadQueues(): Promise<void> {
    const response = await this.#server.readOverview().catch(({ message }: Error) => message);
    const hasFailed = typeof response === "string";
    setText("overview-failure", hasFailed ? response : "");
    element("overview-queues").classList.toggle("stale", hasFailed);
    this.state = hasFailed ? (this.state ?? response) : response;
    if (!hasFailed) render(drawQueues(response, this.#press), element("overview-queues"));
  }

  async #loadListing(name: "locks" | "actors", none: string): Promise<void> {
    const command = [name, "--limit", String(MAX_ROWS)];
    const listing = await this.#server.readListing(command).catch((): Listing | null => null);
    const target = element(`overview-${name}`);
    target.classList.toggle("stale", listing === null);
    if (listing === null) return;
    const tables = listing.tables.filter(({ rows }) => rows.length > 0);
    const drawn = tables.map((table) => drawShortTable(table, [name], this.#press));
    render(tables.length === 0 ? html`<p class="minor">${none}</p>` : drawn, target);
  }
}

async function poll(isActive: () => boolean, load: () => Promise<void>): Promise<never> {
  for (;;) {
    const startMs = performance.now();
    const isDue = isActive();
    if (isDue) await load();
    await new Promise((resolve) => setTimeout(resolve, isDue ? pauseAfter(startMs) : 100));
  }
}

function drawShortTable(table: Table, all: CommandWords, press: (button: Button) => void): TemplateResult {
  const hasMore = table.next !== undefined || table.rows.length > MAX_ROWS;
  return html`${drawTable({ ...table, rows: table.rows.slice(0, MAX_ROWS), next: undefined }, press)}
    ${hasMore ? html`<p class="more">${drawLink("Show all", all)}</p>` : nothing}`;
}

function drawQueues({ queues, queueCount, others, period }: Overview, press: (button: Button) => void): TemplateResult {
  if (queueCount === 0) {
    return html`<div class="caption"><h2>Queues</h2></div>
      <p class="minor">No queue has jobs or workers. A queue appears here with its first job:
        <code>await client.queue("mails").push({ to: "ann" })</code></p>`;
  }
  const rows = queues.map((queue) => keyed(queue.name.text, drawQueue(queue, period, press)));
  const all = drawLink(`Show all ${queueCount.toLocaleString("en")} queues`, ["queues"]);
  return html`<div class="caption"><h2>Queues</h2> <span class="minor">The charts show the last ${period}.</span></div>
    <ol>${rows}${others === null ? nothing : drawOthers(others, period)}</ol>
    ${queueCount > queues.length ? html`<p class="more">${all}</p>` : nothing}`;
}

function drawQueue(queue: QueueRow, period: string, press: (button: Button) => void): TemplateResult {
  const { name, status, figures, chart, lastFailure, buttons } = queue;
  const drawn = figures.map(({ label, cell }) => {
    const isNone = cell.text === "0" || cell.text === "–";
    return html`<div><dt>${label}</dt><dd class="${isNone ? "none" : ""}">${drawCell(cell)}</dd></div>`;
  });
  return html`<li class="queue" aria-label="${name.text}">
    <div class="name"><h3>${drawCell(name)}</h3><p class="minor">${drawCell(status)}</p></div>
    ${chart === null ? html`<p class="jobs minor">Only 100 queues have a chart.</p>` : drawChart(chart, period)}
    <dl>${drawn}</dl>
    <div class="actions">${drawButtons(buttons, press)}</div>
    ${lastFailure === null ? nothing : html`<p class="failure minor">Last failure, ${lastFailure.ago}: ${drawCell(lastFailure.reason)}</p>`}
  </li>`;
}

const drawOthers = (chart: Chart, period: string): TemplateResult =>
  html`<li class="queue"><div class="name"><h3>All queues without a chart</h3></div>${drawChart(chart, period)}</li>`;
