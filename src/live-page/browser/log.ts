/** Draws the log table: which node has which entries, and up to where they are committed. */

import { colourOfTerm, element, setText } from "./dom.ts";
import type { History } from "./history.ts";
import { type ClusterMoment, commitsPerSecond, isUp, type NodeView, roleText, termOfEntry } from "./moment.ts";
import { html, nothing, render } from "./template.ts";

/** Above this rate, one cell stands for 10, 100 or more entries. */
const MAX_CELLS_PER_SECOND = 20;
const DIGIT_WIDTH = 9;
const COLUMNS = ["last", "commit", "applied"];

/** The number of the first visible cell. The table scrolls only when the newest entry would be out of view. */
let firstCell = 0;

/** Returns how many entries a cell stands for. */
const entriesPerCell = (rate: number): number =>
  rate <= MAX_CELLS_PER_SECOND ? 1 : 10 ** Math.ceil(Math.log10(rate / MAX_CELLS_PER_SECOND));

export function drawLog(history: History, moment: ClusterMoment, selected: string | null): void {
  const table = element("log");
  const isWide = table.clientWidth > 500;
  const count = isWide ? 16 : 8;
  const digits = Math.max(5, String(moment.lastIndex).length);
  table.style.setProperty("--numbers", `${(isWide ? 3 : 1) * (digits * DIGIT_WIDTH + 12)}px`);
  const scale = entriesPerCell(commitsPerSecond(history, moment.atMs, 3_000));
  const newest = Math.floor((Math.min(moment.lastIndex, moment.commitIndex + count * scale * 0.4) - 1) / scale);
  if (newest > firstCell + count - 2 || newest < firstCell + 1)
    firstCell = Math.max(0, newest - Math.floor(count * 0.55));

  const width = 100 / count;
  const numbers = Array.from({ length: count }, (_, i) => {
    const isShown = i < count - 1 && (firstCell + i) % (scale > 1 ? 4 : isWide ? 3 : 2) === 0;
    return isShown && html`<em .style="left: ${i * width}%; width: ${width}%">${(firstCell + i) * scale + 1}</em>`;
  }).filter((each) => each !== false);
  const header = html`<div class="row header" role="row">
    <span role="columnheader">Entry</span>
    <span class="cells" role="columnheader">${numbers}</span>
    <span class="numbers">${COLUMNS.map((name) => html`<span role="columnheader">${name}</span>`)}</span>
  </div>`;
  const rows = moment.nodes.map((node) => {
    const { id, state } = node;
    const isFull = state?.isDiskFull === true;
    const look = !isUp(node) ? "lost" : isFull ? "warn" : "";
    const indexes = [state?.durableIndex, state?.commitIndex, state?.appliedIndex];
    return html`<div class="row ${id === selected ? "selected" : ""}" role="row" data-node="${id}">
      <span class="node" role="rowheader">
        <button type="button" aria-pressed="${id === selected}">${id}</button>
        <span>${node.contact === "unknown" ? "" : roleText(node)}</span>
      </span>
      <span class="cells" role="cell">${drawCells(history, moment, node, count, scale)}</span>
      <span class="numbers ${look}">${indexes.map((index) => html`<span role="cell">${index ?? "–"}</span>`)}</span>
    </div>`;
  });
  const position = Math.min(count, Math.max(0, moment.commitIndex / scale - firstCell));
  const isLeft = position < count * 0.7;
  const line = html`<div class="commit-area" aria-hidden="true">
    <div class="commit-line" .style="left: ${position * width}%">
      <b class="${isLeft ? "" : "right"}">committed up to ${moment.commitIndex}</b>
    </div>
  </div>`;
  render(html`<div role="table" aria-label="Which node has which entries">${header}${rows}</div>${line}`, table);
  const scaleText = scale === 1 ? "" : `one cell is ${scale.toLocaleString("en")} entries`;
  setText("log-scale", scaleText);
}

function drawCells(history: History, moment: ClusterMoment, node: NodeView, count: number, scale: number) {
  const { state } = node;
  if (state === null) return html`<u>not recorded</u>`;
  const written = state.durableIndex;
  const behind = moment.commitIndex - written;
  if (written <= firstCell * scale && behind > 0) {
    return html`<u>${state.isDiskFull ? "disk full, " : ""}${behind} entries behind</u>`;
  }
  const width = 100 / count;
  return Array.from({ length: count }, (_, i) => {
    const first = (firstCell + i) * scale + 1;
    const last = first + scale - 1;
    if (first > moment.lastIndex) return nothing;
    if (first > written)
      return html`<i class="missing" .style="left: ${(i + 0.3) * width}%; width: ${width * 0.4}%"></i>`;
    const term = termOfEntry(history, Math.min(last, written), state.lastTerm);
    const part = Math.min(1, (written - first + 1) / scale);
    const isCommitted = state.commitIndex >= Math.min(last, written);
    const place = `left: ${(i * width).toFixed(2)}%; width: calc(${(part * width).toFixed(2)}% - 3px)`;
    const style = `${place}; --colour: ${colourOfTerm(term)}`;
    return html`<i class="${isCommitted ? "committed" : "written"}" .style="${style}">${part > 0.5 ? term : ""}</i>`;
  });
}
