/** Draws the area below the log. It shows when an entry reached each disk, or the details of the selected node. */

import { colourOfTerm, element } from "./dom.ts";
import { entryToShow, progressOf, writeTimesOf } from "./entry.ts";
import type { History } from "./history.ts";
import { LOG } from "./marks.ts";
import { type ClusterMoment, commitsPerSecond, isUp, type NodeView, roleOf, slowest, termOfEntry } from "./moment.ts";
import { html, nothing, render, svg, type TemplateResult } from "./template.ts";
import { duration } from "./text.ts";

const ROW = 16;
/**
 * Above this number of entries per second, single entries are not shown, because the nodes record only 20 states per
 * second.
 */
const MAX_FOLLOWED_RATE = 20;
const CHARACTER_WIDTH = 7.2;
const EXACT_MS = 5;
const SCALES_MS = [5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000];

export function drawDetails(history: History, moment: ClusterMoment, selected: string | null, isMoving: boolean): void {
  const node = moment.nodes.find(({ id }) => id === selected);
  render(node === undefined ? drawEntry(history, moment, isMoving) : drawNode(moment, node), element("details"));
}

function drawNode({ atMs }: ClusterMoment, node: NodeView): TemplateResult {
  const since = duration(atMs - node.sinceMs);
  const state = isUp(node)
    ? `${roleOf(node)} for ${since}`
    : node.sinceMs > 0
      ? `no response for ${since}`
      : "no response";
  const unwritten = (node.state?.lastIndex ?? 0) - (node.state?.durableIndex ?? 0);
  const disk = unwritten > 0 ? `${unwritten} entries are not on its disk yet.` : "";
  return html`<p><b>${node.id}</b>, ${state}. ${disk}</p>
    <p>${node.url}</p>
    <p><button type="button" data-deselect="true">Show entries again</button></p>`;
}

function drawEntry(history: History, moment: ClusterMoment, isMoving: boolean): TemplateResult {
  const { leader, voters, majority, atMs } = moment;
  if (moment.lastIndex === 0) return html`<p>The log is empty.</p>`;
  const rate = commitsPerSecond(history, atMs, 3_000);
  if (rate > MAX_FOLLOWED_RATE) {
    const slowestMs = slowest(history, "commitMs", atMs);
    return html`<p>
      <b>${Math.round(rate)}</b> entries per second are too many to follow one on its way to the disks.
      ${slowestMs === null ? "" : `The slowest write of the last second took ${duration(slowestMs)}.`}
    </p>`;
  }
  const index = entryToShow(history, moment, isMoving);
  const times = writeTimesOf(history, index);
  const term = termOfEntry(history, index, Math.max(...voters.map(({ state }) => state?.lastTerm ?? 0)));
  if (times === null) return html`<p>Entry <b>${index}</b>, term ${term}: written before the recording begins.</p>`;

  const width = Math.max(300, element("log").clientWidth);
  const left = width > 500 ? 134 : 60;
  const { committedMs, diskMs } = progressOf(times, moment, isMoving ? Number.POSITIVE_INFINITY : atMs);
  const writtenMs = voters.flatMap(({ id }) => diskMs.get(id) ?? []).sort((a, b) => a - b);
  const longest = Math.max(committedMs ?? 0, ...writtenMs);
  const scaleMs = SCALES_MS.find((each) => each >= longest) ?? longest;
  const xOf = (ms: number): number => left + (Math.min(ms, scaleMs) / scaleMs) * (width - left - 74);
  const colour = colourOfTerm(term);

  const rows = moment.nodes.map((node, i) => {
    const y = i * ROW + 8;
    const ms = diskMs.get(node.id);
    const look = ms === undefined ? "" : "strong";
    const name = svg`<text x="0" y="${y + 4}" class="${look}">${node.id.slice(0, 14)}</text>`;
    if (ms === undefined) {
      const text =
        node.state?.isDiskFull === true ? "disk full" : isUp(node) ? "not on its disk yet" : "does not respond";
      return svg`${name}<text x="${left}" y="${y + 4}">${text}</text>`;
    }
    return svg`${name}
      ${LOG.flush(left, xOf(ms), y, colour)}
      <text x="${width}" y="${y + 4}" text-anchor="end">${duration(ms)}</text>`;
  });
  const height = moment.nodes.length * ROW + 22;
  const onDisk = writtenMs.length;
  const all = voters.length;
  // The commit time is not always exact, because the states of the nodes are only samples.
  const isExact = committedMs !== null && committedMs - (writtenMs[majority - 1] ?? scaleMs) < EXACT_MS;
  const x = committedMs === null ? left : xOf(committedMs);
  const pending =
    leader === null && onDisk >= majority
      ? `On ${onDisk} of ${all} disks. The next leader commits it.`
      : `Not committed yet: on ${onDisk} of ${all} disks, and ${majority} have to confirm it`;
  const confirmed = width > 500 && isExact ? `, once ${majority} of ${all} had confirmed it` : "";
  const result = committedMs === null ? pending : `committed after ${duration(committedMs)}${confirmed}`;
  const textX = Math.max(0, Math.min(x, width - result.length * CHARACTER_WIDTH));
  return html`<p>Time until each node had entry <b>${index}</b>, term ${term}, on its disk</p>
    <svg height="${height}" viewBox="0 0 ${width} ${height}" role="img"
      aria-label="Time until each node had entry ${index} on its disk">
      ${rows}${committedMs === null ? nothing : LOG.commit(x, 0, height - 17)}
      <text class="strong" x="${textX}" y="${height - 4}">${result}</text>
    </svg>`;
}
