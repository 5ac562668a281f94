/** Shows "What happened": a list of sentences, each of which leads to its moment. */

import { colourOfTerm, element } from "./dom.ts";
import type { Sentence } from "./sentences.ts";
import { html, nothing, render, svg, type TemplateResult } from "./template.ts";
import { clock } from "./text.ts";

const SIGNS: Readonly<Record<Sentence["kind"], TemplateResult>> = {
  plain: svg`<circle cx="5" cy="5" r="2.5" fill="currentColor"/>`,
  warn: svg`<path d="M5 .6L9.6 9.4H.4z" fill="currentColor"/>`,
  bad: svg`<path d="M1.2 1.2l7.6 7.6m0-7.6L1.2 8.8" stroke="currentColor" stroke-width="2.4"/>`,
  leader: svg`<circle cx="5" cy="5" r="5" fill="currentColor"/>`,
};

let scrolledTo = "";

export function drawEvents(sentences: readonly Sentence[], atMs: number, isLive: boolean): void {
  const current = sentences.findLastIndex((sentence) => sentence.atMs <= atMs);
  const items = sentences.map(({ atMs: sentenceMs, kind, text, details, election }, i) => {
    const place = i > current ? "later" : i === current && !isLive ? "here" : "";
    const colour = election === null ? "" : `color: ${colourOfTerm(election.term)}`;
    return html`<li class="${place}">
      <button type="button" class="event ${kind}" data-at="${election?.slowFromMs ?? sentenceMs}"
        data-plays="${election !== null}" aria-current="${i === current ? "true" : nothing}">
        <svg width="10" height="10" viewBox="0 0 10 10" aria-hidden="true" .style="${colour}">${SIGNS[kind]}</svg>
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
