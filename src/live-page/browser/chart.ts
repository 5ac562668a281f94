/** Draws the chart of a queue. Completed jobs are above its axis and failures are below, so it needs no colours. */

import type { Chart } from "../protocol/overview.ts";
import { JOBS } from "./marks.ts";
import { html, type TemplateResult } from "./template.ts";

const HEIGHT = 48;
/** One failure among thousands of jobs still has a visible bar. */
const MIN_BAR = 2;
const BAR_WIDTH = 0.76;
/** The margin on each side of the axis. */
const GAP = 1;

export function drawChart(chart: Chart, period: string): TemplateResult {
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
    JOBS.completed(bars(([count]) => [axis - GAP, -heightOf(count)])),
    JOBS.failed(bars(([, count]) => [axis + GAP, heightOf(count)])),
    JOBS.retried(bars(([, failed, count]) => [axis + GAP + heightOf(failed), heightOf(count)])),
    JOBS.axis(0, axis, chart.length),
  ];
  return html`<figure class="jobs">
    <svg viewBox="0 0 ${chart.length} ${HEIGHT}" preserveAspectRatio="none" role="img"
      aria-label="Jobs in the last ${period}: ${shown.map(textOf).join(", ")}">${shapes}</svg>
    <figcaption aria-hidden="true">
      ${shown.map((total) => html`<span class="${total.count === 0 ? "" : total.name}">${textOf(total)}</span>`)}
    </figcaption>
  </figure>`;
}
