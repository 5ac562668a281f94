/** Draws the keys of the cluster. */

import type { LiveData } from "../protocol.ts";
import { element, setText } from "./dom.ts";
import { KeyChanges } from "./key-changes.ts";
import type { Server } from "./server.ts";
import { html, render } from "./template.ts";
import { clock, duration } from "./text.ts";

const POLL_MS = 1_000;

/** Shows the data, and requests it every second while `isActive` returns true. */
export function connectData(server: Server, isActive: () => boolean): void {
  const changes = new KeyChanges();
  const prefix = element<HTMLInputElement>("prefix");
  let after = "";
  let lastKey = "";
  let requests = 0;

  const load = async (): Promise<void> => {
    const request = ++requests;
    try {
      const data = await server.readData(prefix.value, after);
      // The user has changed the prefix during the request.
      if (request !== requests) return;
      lastKey = data.keys.items?.at(-1)?.key ?? "";
      changes.add(data.keys, Date.now());
      drawData(data, changes, after !== "");
      setText("data-failure", "");
    } catch {
      setText("data-failure", "The data can't be read now.");
    }
  };
  const showPage = (next: string): void => {
    after = next;
    changes.reset();
    void load();
  };
  prefix.addEventListener("input", () => showPage(""));
  element("first-keys").addEventListener("click", () => showPage(""));
  element("next-keys").addEventListener("click", () => showPage(lastKey));
  let isBusy = false;
  const poll = async (): Promise<void> => {
    if (isBusy || !isActive()) return;
    isBusy = true;
    await load();
    isBusy = false;
  };
  setInterval(poll, POLL_MS);
  addEventListener("hashchange", poll);
  void poll();
  element("no-data").hidden = true;
  element("data").hidden = false;
}

function drawData({ keys }: LiveData, changes: KeyChanges, isLater: boolean): void {
  const nowMs = Date.now();
  const rows = (keys.items ?? []).map(({ key, value, revision, ttlMs, isLeased }) => {
    const changedMs = changes.changedMs(key);
    const isNew = changedMs !== null && nowMs - changedMs < 2 * POLL_MS;
    const expiry = ttlMs === undefined ? (isLeased ? "with a lease" : "–") : `in ${duration(ttlMs)}`;
    return html`<tr class="${isNew ? "new" : ""}">
      <th scope="row">${key}</th>
      <td>${value}</td>
      <td class="number minor">${revision}</td>
      <td class="number minor">${expiry}</td>
      <td class="number minor">${changedMs === null ? "–" : clock(changedMs)}</td>
    </tr>`;
  });
  const empty = html`<tr><td colspan="5" class="minor">${keys.items === null ? keys.reason : "No keys."}</td></tr>`;
  render(rows.length > 0 ? rows : empty, element("key-rows"));
  element("first-keys").hidden = !isLater;
  element("next-keys").hidden = keys.more !== true;
  const changed = changes.changes.map(({ atMs, key, value }) => {
    return html`<li><b>${key}</b> ${value === null ? "was deleted" : `= ${value}`}<time>${clock(atMs)}</time></li>`;
  });
  const none = html`<li class="minor">None since this page was opened.</li>`;
  render(changed.length > 0 ? changed : none, element("key-changes"));
}
