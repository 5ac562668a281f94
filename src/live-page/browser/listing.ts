/** Draws the listings of queues, locks and actors. The server describes their tables, as it does for the REPL. */

import type { Button, Cell, CommandWords, Listing, ViewTable } from "../protocol.ts";
import { pageAddressOf, parsePageAddress } from "./controls.ts";
import { element, setText } from "./dom.ts";
import type { Server } from "./server.ts";
import { html, keyed, nothing, render, type TemplateResult } from "./template.ts";

const POLL_MS = 1_000;
const MAX_POLL_MS = 10_000;
/**
 * The pause between two requests is this many times as long as the previous request took, because a search in a long
 * queue is work for the leader.
 */
const PAUSE_FACTOR = 5;

/** Returns the pause after a request that has started at this `performance.now()`. */
export const pauseAfter = (startMs: number): number =>
  Math.min(Math.max(POLL_MS, PAUSE_FACTOR * (performance.now() - startMs)), MAX_POLL_MS);

/**
 * Shows the listing that the address names, and polls it while `isActive` returns true.
 *
 * @param ask opens the dialog for a button, and resolves with the result of the button's command
 */
export function connectListing(
  server: Server,
  isActive: () => boolean,
  ask: (button: Button) => Promise<string>,
): void {
  const field = element<HTMLInputElement>("search-text");
  let search: Listing["search"];
  let requests = 0;
  let timer: ReturnType<typeof setTimeout> | undefined;

  const press = (button: Button): void =>
    void ask(button).then((response) => {
      setText("listing-result", response);
      return load();
    });
  const draw = (listing: Listing): void => {
    if (listing.search?.text !== search?.text) field.value = listing.search?.text ?? "";
    search = listing.search;
    element("search").hidden = search === undefined;
    field.placeholder = field.ariaLabel = search?.label ?? "";
    render(
      listing.tables.map((table) => drawTable(table, press)),
      element("tables"),
    );
  };
  const load = async (): Promise<void> => {
    const request = ++requests;
    const { command } = parsePageAddress(location.hash);
    const startMs = performance.now();
    clearTimeout(timer);
    if (isActive() && command !== null) {
      const response = await server.readListing(command).catch(({ message }: Error) => message);
      if (request !== requests) return;
      const hasFailed = typeof response === "string";
      setText("listing-failure", hasFailed ? response : "");
      element("tables").classList.toggle("stale", hasFailed);
      if (!hasFailed) draw(response);
    }
    timer = setTimeout(load, pauseAfter(startMs));
  };
  element("search").addEventListener("submit", (event) => {
    event.preventDefault();
    if (search !== undefined) location.hash = pageAddressOf(search.command.map((word) => word ?? field.value));
  });
  addEventListener("hashchange", ({ oldURL }) => {
    if (parsePageAddress(new URL(oldURL).hash).tab !== parsePageAddress(location.hash).tab)
      element("search").hidden = true;
    // The buttons of the previous listing must not appear to belong to the new listing.
    render(nothing, element("tables"));
    setText("listing-result", "");
    void load();
  });
  void load();
  element("no-listing").hidden = true;
  element("listing").hidden = false;
}

export const drawButtons = (all: readonly Button[] | undefined, press: (button: Button) => void): TemplateResult[] =>
  (all ?? []).map((one) => {
    const button = html`<button type="button" @click="${() => press(one)}">${one.label}</button>`;
    return keyed(JSON.stringify(one.command), button);
  });

export function drawTable(described: ViewTable, press: (button: Button) => void): TemplateResult {
  const { title, columns, rows, buttons, note, next } = described;
  const body = rows.map(({ cells: [first, ...others], buttons }) => {
    return html`<tr>
      <th scope="row">${first && drawCell(first)}</th>
      ${others.map((cell) => html`<td>${drawCell(cell)}</td>`)}
      <td class="actions">${drawButtons(buttons, press)}</td>
    </tr>`;
  });
  const head = html`<thead><tr>${columns.map((column) => html`<th>${column}</th>`)}</tr></thead>`;
  const table = html`<table class="${columns.length > 0 ? "" : "fields"}">${head}<tbody>${body}</tbody></table>`;
  return html`<section>
    <header><h2>${title}</h2>${drawButtons(buttons, press)}</header>
    <div class="scroll">${rows.length > 0 ? table : nothing}</div>
    <p class="minor">${note} ${next === undefined ? nothing : drawLink("Next page", next)}</p>
  </section>`;
}

export function drawCell({ text, link, isBad, hasLines, branch = "" }: Cell): TemplateResult {
  const content = link === undefined ? text : drawLink(text, link);
  const span = html`<span class="${isBad === true ? "bad" : ""}">${hasLines ? html`<code>${content}</code>` : content}</span>`;
  if (branch === "") return span;
  return html`<div class="tree">${[...branch].map((char) => html`<i data-branch="${char}"></i>`)}${span}</div>`;
}

export const drawLink = (text: string, command: CommandWords): TemplateResult =>
  html`<a href="${pageAddressOf(command)}">${text}</a>`;
