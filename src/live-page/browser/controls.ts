/** Keyboard, pointer, theme and address of the page. */

import type { CommandWords } from "../protocol.ts";
import { element } from "./dom.ts";
import type { Playback } from "./playback.ts";
import type { TimeRange } from "./timeline.ts";

export const VIEWS = ["cluster", "overview", "data", "listing", "members"] as const;
export type View = (typeof VIEWS)[number];

/** The link at the top of the page to which each listing belongs. */
const TABS = new Map([
  ["queues", "queues"],
  ["groups", "queues"],
  ["schedules", "queues"],
  ["jobs", "queues"],
  ["job", "queues"],
  ["flow", "queues"],
  ["locks", "locks"],
  ["holders", "locks"],
  ["actors", "actors"],
  ["actor", "actors"],
  ["rows", "actors"],
]);

const STEP_MS = 1_000;
const SMALL_STEP_MS = 5;

/** The parts of the page that the controls use and change. */
interface Page {
  readonly playback: Playback;
  readonly newest: () => number;
  readonly oldest: () => number;
  readonly isReplay: () => boolean;
  readonly range: () => TimeRange;
  /** Returns the times of all items in "What happened", oldest first. */
  readonly events: () => readonly number[];
  readonly select: (node: string | null) => void;
  readonly showView: (address: PageAddress) => void;
  /** Called when the user has chosen a moment, or has paused or continued the playback. */
  readonly changed: () => void;
}

export interface PageAddress {
  readonly view: View;
  readonly tab: string;
  /** The listing that is shown, if any. */
  readonly command: CommandWords | null;
  /** The moment that is shown. Null for the present, and on all tabs but Cluster. */
  readonly atMs: number | null;
}

/** Parses an address such as `#cluster@1766510000000` or `#jobs/mails/failed`. */
export function parsePageAddress(hash: string): PageAddress {
  const [path = "", at] = hash.replace("#", "").split("@");
  // Decodes with `URLSearchParams`, because `decodeURIComponent` throws for invalid text.
  const words = path.split("/").map((word) => new URLSearchParams(`w=${word}`).get("w") ?? "");
  const [name = ""] = words;
  const tab = TABS.get(name);
  if (tab !== undefined) return { view: "listing", tab, command: words, atMs: null };
  const view = name === "overview" || name === "data" || name === "members" ? name : "cluster";
  return { view, tab: view, command: null, atMs: view === "cluster" && Number(at) > 0 ? Number(at) : null };
}

export const pageAddressOf = (command: CommandWords): string =>
  `#${command.map((word) => encodeURIComponent(word.toWellFormed())).join("/")}`;

export function connectControls(page: Page): void {
  connectKeys(page);
  connectPlot(page);
  connectClicks(page);
  connectTheme();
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
    if (element("legend").matches(":popover-open")) return;
    // On the other tabs, these keys scroll.
    if (element("view-cluster").hidden && target !== element("plot")) return;
    // A focused button needs the space key itself.
    if (event.key === " " && target instanceof HTMLButtonElement) return;
    const action = keys[event.key.length === 1 ? event.key.toLowerCase() : event.key];
    if (action === undefined) return;
    event.preventDefault();
    action(event.shiftKey);
  });
}

function connectPlot(page: Page): void {
  const plot = element("plot");
  /** The range of the timeline moves while the page is live. A drag keeps the range that it began with. */
  let range: TimeRange | null = null;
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
    const address = parsePageAddress(location.hash);
    showView(address);
    if (address.atMs !== null) show(page, address.atMs);
  });
}

const THEME_KEY = "conclave-theme";

/** Switches between light and dark. The default is the setting of the operating system. */
function connectTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)");
  let chosen = localStorage.getItem(THEME_KEY);
  const button = element("theme");
  const apply = (): void => {
    const theme = chosen ?? (system.matches ? "dark" : "light");
    document.documentElement.dataset["theme"] = theme;
    button.textContent = theme === "dark" ? "Light" : "Dark";
  };
  button.addEventListener("click", () => {
    chosen = document.documentElement.dataset["theme"] === "dark" ? "light" : "dark";
    localStorage.setItem(THEME_KEY, chosen);
    apply();
  });
  system.addEventListener("change", apply);
  apply();
}
