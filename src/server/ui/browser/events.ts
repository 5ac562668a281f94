/** Shows "What happened": a list of sentences, each of which leads to its moment. */

import { colourOfTerm, element, render } from "./dom.ts";
import { html, type Markup } from "./markup.ts";
import type { Sentence } from "./sentences.ts";
import { clock } from "./text.ts";

const SIGNS: Readonly<Record<Sentence["kind"], Markup>> = {
  plain: html`<circle cx="5" cy="5" r="2.5" fill="currentColor"/>`,
  warn: html`<path d="M5 .6L9.6 9.4H.4z" fill="currentColor"/>`,
  bad: html`<path d="M1.2 1.2l7.6 7.6m0-7.6L1.2 8.8" stroke="currentColor" stroke-width="2.4"/>`,
  leader: html`<circle cx="5" cy="5" r="5" fill="currentColor"/>`,
};

let scrolledTo = "";

export function drawEvents(sentences: readonly Sentence[], atMs: number, isLive: boolean): void {
  const current = sentences.findLastIndex((sentence) => sentence.atMs <= atMs);
  const items = sentences.map(({ atMs: sentenceMs, kind, text, details, election }, i) => {
    const place = i > current ? "later" : i === current && !isLive ? "here" : "";
    const colour = election === null ? "" : `color: ${colourOfTerm(election.term)}`;
    return html`<li class="${place}"><button type="button" class="event ${kind}" data-at="${String(election?.slowFromMs ?? sentenceMs)}"${
      election !== null && html` data-plays="true"`
    }${i === current && html` aria-current="true"`}><svg width="10" height="10" viewBox="0 0 10 10" aria-hidden="true" style="${colour}">${SIGNS[kind]}</svg><span>${text}${
      details !== "" && html`<small>${details}</small>`
    }</span><time>${clock(sentenceMs)}${election !== null && ", watch it slowly"}</time></button></li>`;
  });
  const list = element("events");
  render(
    list,
    items.length === 0 ? html`<li class="empty">Nothing in the last minutes.</li>` : html`${items.reverse()}`,
  );
  const position = `${sentences.length} ${current} ${isLive}`;
  if (position === scrolledTo) return;
  scrolledTo = position;
  const here = isLive ? list.firstElementChild : list.querySelector(".here");
  if (here instanceof HTMLElement) list.scrollTop = here.offsetTop - list.offsetTop - 40;
}
