/** Draws the time axis: leaders, terms and outages of all nodes, and below them the rates and durations. */

import { colourOfTerm, element } from "./dom.ts";
import type { History, NodeHistory, Outage } from "./history.ts";
import { type LeaderSpan, leadershipsOf, outagesOf } from "./leaders.ts";
import { type Pen, TIMELINE } from "./marks.ts";
import { type ClusterMoment, commitsPerSecond, removedMs, slowest } from "./moment.ts";
import { html, render } from "./template.ts";
import { clock, duration } from "./text.ts";

export interface TimeRange {
  readonly fromMs: number;
  readonly toMs: number;
}

interface Series {
  readonly name: string;
  readonly valueAt: (atMs: number) => number | null;
  readonly format: (value: number) => string;
  readonly isLogarithmic: boolean;
}

const AXIS_HEIGHT = 18;
const SERIES_HEIGHT = 27;
const TICKS_MS = [5_000, 10_000, 30_000, 60_000, 120_000];

const seriesOf = (history: History): readonly Series[] => [
  {
    name: "commits/s",
    valueAt: (atMs) => commitsPerSecond(history, atMs),
    format: (value) => value.toFixed(0),
    isLogarithmic: false,
  },
  {
    name: "slowest write",
    valueAt: (atMs) => slowest(history, "commitMs", atMs),
    format: duration,
    isLogarithmic: true,
  },
  {
    name: "slowest flush",
    valueAt: (atMs) => slowest(history, "flushMs", atMs),
    format: duration,
    isLogarithmic: true,
  },
];

/** Draws on a canvas, in colours of the style sheet. */
class Chart implements Pen {
  readonly #context: CanvasRenderingContext2D;
  readonly #style = getComputedStyle(document.documentElement);
  readonly width: number;
  readonly #range: TimeRange;

  constructor(canvas: HTMLCanvasElement, height: number, range: TimeRange) {
    const context = canvas.getContext("2d");
    if (context === null) throw new Error("The browser cannot draw on a canvas.");
    this.#context = context;
    this.#range = range;
    this.width = canvas.parentElement?.clientWidth ?? 0;
    canvas.width = this.width * devicePixelRatio;
    canvas.height = height * devicePixelRatio;
    canvas.style.height = `${height}px`;
    context.scale(devicePixelRatio, devicePixelRatio);
    context.textBaseline = "middle";
  }

  x(atMs: number): number {
    const { fromMs, toMs } = this.#range;
    return Math.min(Math.max((atMs - fromMs) / (toMs - fromMs), 0), 1) * this.width;
  }

  fill(colour: string, x: number, y: number, width: number, height: number, radius = 0): void {
    this.#context.fillStyle = this.#colour(colour);
    this.#context.beginPath();
    this.#context.roundRect(x, y, width, height, radius);
    this.#context.fill();
  }

  text(text: string, colour: string, x: number, y: number, isStrong = false): void {
    this.#context.font = `${isStrong ? 600 : 400} 11px system-ui, sans-serif`;
    this.#context.fillStyle = this.#colour(colour);
    this.#context.fillText(text, x, y);
  }

  line(colour: string, width: number, points: readonly (readonly [number, number] | null)[]): void {
    this.#context.strokeStyle = this.#colour(colour);
    this.#context.lineWidth = width;
    this.#context.beginPath();
    points.forEach((point, i) => {
      if (point === null) return;
      if (i === 0 || points[i - 1] === null) this.#context.moveTo(...point);
      else this.#context.lineTo(...point);
    });
    this.#context.stroke();
  }

  #colour(name: string): string {
    return this.#style.getPropertyValue(name.replace(/^var\((.*)\)$/, "$1"));
  }
}

/** Draws the charts and their labels. `moment` gives the values next to the labels. */
export function drawTimeline(history: History, moment: ClusterMoment, range: TimeRange, newestMs: number): void {
  const isNarrow = innerWidth <= 760;
  const rowHeight = isNarrow ? 11 : 15;
  const ids = [...new Set([...moment.nodes.map(({ id }) => id), ...history.nodes.keys()])]
    .filter((id) => (removedMs(history, id) ?? newestMs) > range.fromMs)
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const series = isNarrow ? [] : seriesOf(history);
  const seriesTop = ids.length * rowHeight + 6;
  const height = seriesTop + series.length * SERIES_HEIGHT + AXIS_HEIGHT;
  const chart = new Chart(element<HTMLCanvasElement>("canvas"), height, range);
  const leaderships = leadershipsOf(history);

  drawGaps(chart, leaderships, newestMs, height - AXIS_HEIGHT, isNarrow ? null : seriesTop + 10);
  ids.forEach((id, i) => {
    const node = history.nodes.get(id);
    const untilMs = removedMs(history, id) ?? newestMs;
    if (node !== undefined) drawNode(chart, history, node, i * rowHeight, rowHeight, untilMs);
    for (const leadership of leaderships.filter((each) => each.node === id)) {
      drawLeadership(chart, leadership, i * rowHeight, rowHeight, newestMs);
    }
  });
  series.forEach((each, i) => {
    drawSeries(chart, each, seriesTop + i * SERIES_HEIGHT, range, newestMs);
  });
  drawTicks(chart, range, height - AXIS_HEIGHT / 2);

  const nodeLabels = ids.map((id, i) => {
    const isLeader = id === moment.leader?.id;
    const top = i * rowHeight + (rowHeight - 16) / 2;
    return html`<div .style="top: ${top}px" class="${isLeader ? "leader" : ""}"><span>${id}</span></div>`;
  });
  const seriesLabels = series.map(({ name, valueAt, format }, i) => {
    const value = valueAt(moment.atMs);
    const top = seriesTop + i * SERIES_HEIGHT + 8;
    return html`<div .style="top: ${top}px"><span>${name}</span><b>${value === null ? "–" : format(value)}</b></div>`;
  });
  render([nodeLabels, seriesLabels], element("labels"));
}

function drawNode(
  chart: Chart,
  history: History,
  node: NodeHistory,
  top: number,
  height: number,
  untilMs: number,
): void {
  const middle = top + height / 2;
  const outages = outagesOf(history, node);
  const { states } = node;
  for (let i = 0; i < states.length; i++) {
    const first = states[i];
    if (first === undefined) break;
    while (states[i + 1]?.term === first.term && states[i + 1]?.isDiskFull === first.isDiskFull) i += 1;
    const toMs = Math.min(states[i + 1]?.atMs ?? untilMs, untilMs);
    for (const part of withoutOutages({ fromMs: first.atMs, toMs }, outages)) {
      const x = chart.x(part.fromMs);
      const width = chart.x(part.toMs) - x;
      if (width <= 0) continue;
      if (first.isDiskFull) TIMELINE.diskFull(chart, x, middle, width);
      else TIMELINE.term(chart, x, middle, width, colourOfTerm(first.term));
    }
  }
  for (const { fromMs, toMs } of outages) {
    const from = chart.x(fromMs);
    const to = chart.x(Math.min(toMs ?? untilMs, untilMs));
    // Nothing is known about the time before the first start.
    if (to <= 0 || fromMs === 0 || fromMs > untilMs) continue;
    TIMELINE.outage(chart, from, middle, to - from);
    if (from > 0) TIMELINE.failure(chart, from, middle);
  }
}

/** Returns the parts of a range in which the node responded. */
const withoutOutages = (range: TimeRange, outages: readonly Outage[]): readonly TimeRange[] =>
  outages.reduce<readonly TimeRange[]>(
    (parts, { fromMs, toMs }) =>
      parts.flatMap((part) =>
        [
          { fromMs: part.fromMs, toMs: Math.min(part.toMs, fromMs) },
          { fromMs: Math.max(part.fromMs, toMs ?? Number.POSITIVE_INFINITY), toMs: part.toMs },
        ].filter((each) => each.fromMs < each.toMs),
      ),
    [range],
  );

function drawLeadership(chart: Chart, leadership: LeaderSpan, top: number, height: number, newestMs: number): void {
  const { term, fromMs, toMs } = leadership;
  const x = chart.x(fromMs);
  const width = chart.x(toMs ?? newestMs) - x;
  if (width <= 0) return;
  TIMELINE.leader(chart, x, top, width, height, colourOfTerm(term));
  if (width > 50 && height > 12) chart.text(`term ${term}`, "var(--on-colour)", x + 6, top + height / 2 + 0.5, true);
}

function drawGaps(
  chart: Chart,
  leaderships: readonly LeaderSpan[],
  newestMs: number,
  height: number,
  textY: number | null,
): void {
  leaderships.forEach(({ toMs }, i) => {
    const nextMs = leaderships[i + 1]?.fromMs ?? newestMs;
    if (toMs === null || nextMs <= toMs) return;
    const from = chart.x(toMs);
    const to = chart.x(nextMs);
    if (to <= 0 || from >= chart.width) return;
    TIMELINE.gap(chart, from, 0, to - from, height);
    if (textY !== null && to - from > 62) chart.text("no leader", "var(--bad)", from + 6, textY, true);
  });
}

function drawSeries(
  chart: Chart,
  { valueAt, isLogarithmic }: Series,
  top: number,
  range: TimeRange,
  newestMs: number,
): void {
  const stepMs = Math.max(500, (range.toMs - range.fromMs) / 300);
  const values: (readonly [number, number] | null)[] = [];
  // Samples at fixed times, so that the line does not change its shape as it moves.
  for (let atMs = Math.ceil(range.fromMs / stepMs) * stepMs; atMs <= Math.min(newestMs, range.toMs); atMs += stepMs) {
    const value = valueAt(atMs);
    values.push(value === null ? null : [chart.x(atMs), isLogarithmic ? Math.log10(1 + value) : value]);
  }
  const highest = Math.max(isLogarithmic ? 1 : 5, ...values.map((value) => value?.[1] ?? 0));
  const bottom = top + SERIES_HEIGHT - 3;
  const points = values.map((value): readonly [number, number] | null =>
    value === null ? null : [value[0], bottom - (value[1] / highest) * (SERIES_HEIGHT - 7)],
  );
  TIMELINE.series(chart, 0, bottom, chart.width, points);
}

function drawTicks(chart: Chart, { fromMs, toMs }: TimeRange, y: number): void {
  const stepMs = TICKS_MS.find((each) => (toMs - fromMs) / each <= chart.width / 90) ?? 120_000;
  for (let atMs = Math.ceil(fromMs / stepMs) * stepMs; atMs < toMs; atMs += stepMs) {
    const x = chart.x(atMs) - 24;
    if (x >= 0 && x < chart.width - 50) chart.text(clock(atMs), "var(--minor)", x, y);
  }
}
