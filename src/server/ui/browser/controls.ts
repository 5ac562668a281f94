/** Keyboard, pointer and address of the page. */

import { element } from "./dom.ts";
import type { Playback } from "./playback.ts";
import type { Range } from "./timeline.ts";

export const VIEWS = ["cluster", "data", "members"] as const;
export type View = (typeof VIEWS)[number];

const STEP_MS = 1_000;
const SMALL_STEP_MS = 5;

/** The parts of the page that the controls use and change. */
export interface Page {
  readonly playback: Playback;
  readonly newest: () => number;
  readonly oldest: () => number;
  readonly isReplay: () => boolean;
  readonly range: () => Range;
  /** The times of all sentences, oldest first. */
  readonly events: () => readonly number[];
  readonly select: (node: string | null) => void;
  readonly showView: (view: View) => void;
  /** The moment, the speed or the selection has changed. */
  readonly changed: () => void;
}

/** Returns the view and the moment of an address such as `#cluster@1766510000000`. */
export function parseAddress(hash: string): { readonly view: View; readonly atMs: number | null } {
  const [name, at] = hash.replace("#", "").split("@");
  const atMs = Number(at);
  return { view: VIEWS.find((view) => view === name) ?? "cluster", atMs: atMs > 0 ? atMs : null };
}

export function connectControls(page: Page): void {
  connectKeys(page);
  connectPlot(page);
  connectClicks(page);
}

const show = ({ playback, newest, oldest, changed }: Page, atMs: number): void => {
  if (atMs >= newest()) playback.follow(newest());
  else playback.show(Math.max(atMs, oldest()));
  changed();
};

function toggle({ playback, isReplay, oldest, newest, changed }: Page): void {
  playback.toggle(isReplay() ? { fromMs: oldest(), toMs: newest() } : null);
  changed();
}

function connectKeys(page: Page): void {
  const { playback, newest, events, select } = page;
  const keys: Readonly<Record<string, (isShift: boolean) => void>> = {
    ArrowLeft: (isShift) => show(page, playback.atMs - (isShift ? SMALL_STEP_MS : STEP_MS)),
    ArrowRight: (isShift) => show(page, playback.atMs + (isShift ? SMALL_STEP_MS : STEP_MS)),
    Home: () => show(page, page.oldest()),
    "[": () => show(page, events().findLast((atMs) => atMs < playback.atMs - 1) ?? page.oldest()),
    "]": () => show(page, events().find((atMs) => atMs > playback.atMs + 1) ?? newest()),
    l: () => show(page, newest()),
    End: () => show(page, newest()),
    " ": () => toggle(page),
    Escape: () => select(null),
  };
  addEventListener("keydown", (event) => {
    const { target } = event;
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (target instanceof HTMLSelectElement || target instanceof HTMLInputElement) return;
    if (target instanceof Element && target.closest("dialog") !== null) return;
    // The focused element uses these keys itself.
    if (event.key === " " && target instanceof HTMLButtonElement) return;
    const action = keys[event.key.length === 1 ? event.key.toLowerCase() : event.key];
    if (action === undefined) return;
    event.preventDefault();
    action(event.shiftKey);
  });
}

function connectPlot(page: Page): void {
  const plot = element("plot");
  /** The range moves while the page is live, but not while the pointer drags. */
  let range: Range | null = null;
  const drag = (event: PointerEvent): void => {
    if (range === null) return;
    const { left, width } = plot.getBoundingClientRect();
    show(page, range.fromMs + ((event.clientX - left) / width) * (range.toMs - range.fromMs));
  };
  plot.addEventListener("pointerdown", (event) => {
    plot.setPointerCapture(event.pointerId);
    range = page.range();
    drag(event);
  });
  plot.addEventListener("pointermove", drag);
  for (const type of ["pointerup", "pointercancel"] as const) plot.addEventListener(type, () => (range = null));
}

function connectClicks(page: Page): void {
  const { playback, newest, select, changed, showView } = page;
  addEventListener("click", ({ target }) => {
    if (!(target instanceof Element)) return;
    const sentence = target.closest<HTMLElement>("[data-at]");
    const node = target.closest<HTMLElement | SVGElement>("[data-node]")?.dataset["node"];
    if (sentence !== null) {
      const atMs = Number(sentence.dataset["at"]);
      if (sentence.dataset["plays"] === "true") playback.playFrom(atMs);
      else playback.show(atMs);
      changed();
    } else if (node !== undefined) select(node);
    else if (target.closest("[data-deselect]") !== null) select(null);
  });
  element("play").addEventListener("click", () => toggle(page));
  element("live").addEventListener("click", () => show(page, newest()));
  element<HTMLInputElement>("slow").addEventListener("change", ({ target }) => {
    playback.slowsElections = (target as HTMLInputElement).checked;
  });
  addEventListener("hashchange", () => {
    const { view, atMs } = parseAddress(location.hash);
    showView(view);
    if (atMs !== null) show(page, atMs);
  });
}
