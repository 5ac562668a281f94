/** Draws the list "What happened". A click on an item shows its moment. */

import { colourOfTerm, element } from "./dom.ts";
import { EVENTS } from "./marks.ts";
import type { Sentence } from "./sentences.ts";
import { html, nothing, render } from "./template.ts";
import { clock } from "./text.ts";

let scrolledTo = "";

export function drawEvents(sentences: readonly Sentence[], atMs: number, isLive: boolean): void {
  const current = sentences.findLastIndex((sentence) => sentence.atMs <= atMs);
  const items = sentences.map(({ atMs: sentenceMs, kind, text, details, election }, i) => {
    const place = i > current ? "later" : i === current && !isLive ? "here" : "";
    const colour = election === null ? "currentColor" : colourOfTerm(election.term);
    return html`<li class="${place}">
      <button type="button" class="event" data-at="${election?.slowFromMs ?? sentenceMs}"
        data-plays="${election !== null}" aria-current="${i === current ? "true" : nothing}">
        <svg width="10" height="10" viewBox="-5 -5 10 10" aria-hidden="true">${EVENTS[kind](colour)}</svg>
        <span>${text}${details === "" ? nothing : html`<small>${details}</small>`}</span>
        <time>${clock(sentenceMs)}${election === null ? "" : ", watch it slowly"}</time>
      </button>
    </li>`;
  });
  const list = element("events");
  render(items.length === 0 ? html`<li class="empty">Nothing in the last minutes.</li>` : items.reverse(), list);
  const position = `${sentences.length} ${current} ${isLive}`;
  if (position === scrolledTo) return;
  scrolledTo = position;
  const here = isLive ? list.firstElementChild : list.querySelector(".here");
  if (here instanceof HTMLElement) list.scrollTop = here.offsetTop - list.offsetTop - 40;
}
