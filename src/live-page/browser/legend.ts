/** Draws the legend, and the most frequent messages below the ring. */

import { element } from "./dom.ts";
import { LEGEND, MESSAGES } from "./marks.ts";
import { html, render } from "./template.ts";

const SIGNS = [
  [MESSAGES["request-vote"], "asks for a vote"],
  [MESSAGES.vote, "grants it"],
  [MESSAGES["append-entries"], "log entry"],
  [MESSAGES.heartbeat, "heartbeat"],
] as const;

export function drawLegend(): void {
  const parts = [...LEGEND].map(([title, marks]) => {
    const items = marks.map(({ sample, meaning }) => html`<li><div aria-hidden="true">${sample}</div>${meaning}</li>`);
    return html`<section><h2>${title}</h2><ul>${items}</ul></section>`;
  });
  const close = html`<button type="button" popovertarget="legend" popovertargetaction="hide">Close</button>`;
  render(html`${close}<div>${parts}</div>`, element("legend"));
  render(
    SIGNS.map(([{ sample }, text]) => html`<span>${sample}${text}</span>`),
    element("signs"),
  );
}
