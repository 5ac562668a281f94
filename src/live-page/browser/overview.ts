/** Draws the overview of the application: its queues, and then its locks and actors. */

import type { Button, Chart, CommandWords, Listing, Overview, OverviewRow, ViewTable } from "../protocol.ts";
import { element, setText } from "./dom.ts";
import { drawButtons, drawCell, drawLink, drawTable, pauseAfter } from "./listing.ts";
import { QUEUE_CHART } from "./marks.ts";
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

function drawShortTable(table: ViewTable, all: CommandWords, press: (button: Button) => void): TemplateResult {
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

function drawQueue(queue: OverviewRow, period: string, press: (button: Button) => void): TemplateResult {
  const { name, status, figures, chart, failures, buttons } = queue;
  const drawn = figures.map(({ label, cell }) => {
    const isNone = cell.text === "0" || cell.text === "–";
    return html`<div><dt>${label}</dt><dd class="${isNone ? "none" : ""}">${drawCell(cell)}</dd></div>`;
  });
  return html`<li class="queue" aria-label="${name.text}">
    <div class="name"><h3>${drawCell(name)}</h3><p class="minor">${drawCell(status)}</p></div>
    ${chart === null ? html`<p class="jobs minor">Only 100 queues have a chart.</p>` : drawChart(chart, period)}
    <dl>${drawn}</dl>
    <div class="actions">${drawButtons(buttons, press)}</div>
    ${failures === null ? nothing : drawFailures(failures)}
  </li>`;
}

const drawFailures = ({ reasons, sample }: NonNullable<OverviewRow["failures"]>): TemplateResult =>
  html`<div class="failures minor">
    ${reasons.map(({ count, reason, ago }) => html`<p class="reason">${count} × ${drawCell(reason)} (most recently ${ago})</p>`)}
    ${sample === null ? nothing : html`<p>${sample}</p>`}
  </div>`;

const drawOthers = (chart: Chart, period: string): TemplateResult =>
  html`<li class="queue"><div class="name"><h3>All queues without a chart</h3></div>${drawChart(chart, period)}</li>`;

const HEIGHT = 48;
/** One failure among thousands of jobs still has a visible bar. */
const MIN_BAR = 2;
const BAR_WIDTH = 0.76;
/** The margin on each side of the axis. */
const GAP = 1;

/** Draws the chart of a queue. Completed jobs are above its axis and failures are below, so it needs no colours. */
function drawChart(chart: Chart, period: string): TemplateResult {
  const sum = (i: 0 | 1 | 2): number => chart.reduce((total, ends) => total + ends[i], 0);
  const above = Math.max(...chart.map(([completed]) => completed));
  const below = Math.max(...chart.map(([, failed, retried]) => failed + retried));
  // Both sides have the same scale, so the axis is as low as the failures allow.
  const unit = (HEIGHT - 2 * GAP - 3 * MIN_BAR) / Math.max(1, above + below);
  const heightOf = (count: number): number => (count === 0 ? 0 : Math.max(MIN_BAR, count * unit));
  const axis = HEIGHT - GAP - 2 * MIN_BAR - below * unit;
  const bars = (place: (ends: Chart[number]) => readonly [top: number, height: number]): string =>
    chart.map((ends, x) => `M${x + (1 - BAR_WIDTH) / 2} ${place(ends).join(`h${BAR_WIDTH}v`)}h-${BAR_WIDTH}z`).join("");
  const totals = (["completed", "failed", "retried"] as const).map((name, i) => ({ name, count: sum(i as 0 | 1 | 2) }));
  const shown = totals.filter(({ name, count }) => name !== "retried" || count > 0);
  const textOf = ({ name, count }: (typeof totals)[number]): string => `${count.toLocaleString("en")} ${name}`;
  const shapes = [
    QUEUE_CHART.completed(bars(([count]) => [axis - GAP, -heightOf(count)])),
    QUEUE_CHART.failed(bars(([, count]) => [axis + GAP, heightOf(count)])),
    QUEUE_CHART.retried(bars(([, failed, count]) => [axis + GAP + heightOf(failed), heightOf(count)])),
    QUEUE_CHART.axis(0, axis, chart.length),
  ];
  return html`<figure class="jobs">
    <svg viewBox="0 0 ${chart.length} ${HEIGHT}" preserveAspectRatio="none" role="img"
      aria-label="Jobs in the last ${period}: ${shown.map(textOf).join(", ")}">${shapes}</svg>
    <figcaption aria-hidden="true">
      ${shown.map((total) => html`<span class="${total.count === 0 ? "" : total.name}">${textOf(total)}</span>`)}
    </figcaption>
  </figure>`;
}
