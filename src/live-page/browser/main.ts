/** Connects the recordings with the views, and draws them. */

import { connectControls, type PageAddress, parsePageAddress, VIEWS, type View } from "./controls.ts";
import { connectData } from "./data.ts";
import { drawDetails } from "./details.ts";
import { connectDialog } from "./dialog.ts";
import { element, setText } from "./dom.ts";
import { electionAt, findElections } from "./elections.ts";
import { drawEvents } from "./events.ts";
import { explain, timeOfStep } from "./explanation.ts";
import { HISTORY_MS } from "./history.ts";
import { drawLegend } from "./legend.ts";
import { connectListing } from "./listing.ts";
import { drawLog } from "./log.ts";
import { drawMembers, drawProcesses } from "./members.ts";
import { type ClusterMoment, momentAt } from "./moment.ts";
import { Application } from "./overview.ts";
import { Playback } from "./playback.ts";
import { Recordings } from "./recordings.ts";
import { drawRing } from "./ring.ts";
import { describe } from "./sentences.ts";
import { Server } from "./server.ts";
import { connectionVerdict, DATA_ONLY, drawQuotas, drawVerdict } from "./status.ts";
import { html, nothing, render } from "./template.ts";
import { clock, duration, milliseconds } from "./text.ts";
import { drawTimeline, type TimeRange } from "./timeline.ts";
import { type Verdict, verdictOf, withApplication, withQuotas } from "./verdict.ts";

/** The live view is this far behind the present, so that the records of all nodes have arrived. */
const DELAY_MS = 700;
/** Limits drawing to about 30 frames per second, because the page might stay open for days. */
const FRAME_MS = 30;
const TEXT_INTERVAL_MS = 100;
const CHART_INTERVAL_MS = 250;
/**
 * The playback rate that is assumed for drawing messages during a pause. It shows the messages of the preceding 10 ms.
 */
const PAUSED_RATE = 0.02;
const MAX_OVERVIEW_PROCESSES = 10;

const pageUrl = location.href.replace(/\/?([?#].*)?$/, "/");
const recordings = new Recordings(pageUrl);
const server = new Server(pageUrl);
const { history } = recordings;
const playback = new Playback();
const ask = connectDialog(server, () => momentAt(history, newest()));
const application = new Application(server, ask);
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

const address = parsePageAddress(location.hash);
let view: View = address.view;
/** The moment that the address names. It is shown as soon as the history has arrived, and then becomes null. */
let requestedMs = address.atMs;
/** The address of the view with which the page opens. Null until the members and the server are known. */
let home: string | null = null;
let selected: string | null = null;
/** A replay begins this long before the final loss of a leader in the recording. */
const LEAD_IN_MS = 2_000;
let rangeMs = 60_000;
let range: TimeRange = { fromMs: 0, toMs: 1 };
let elections = findElections(history);
let sentences = describe(history, elections);
/**
 * True after the tab was hidden or disconnected. Playback then jumps to the present, and skips the elections of that
 * time.
 */
let wasAway = false;
let version = -1;
let frameMs = 0;
let textMs = 0;
let chartMs = 0;

/** Returns the newest moment that can be shown. That moment does not advance while no node responds. */
const newest = (): number =>
  recordings.endMs ?? Math.min(recordings.clocks.toAxis(Date.now()), recordings.respondedMs + 500) - DELAY_MS;

const isReplay = (): boolean => recordings.endMs !== null;
const isDataOnly = (): boolean => server.access?.isAdmin === false;

function drawFrame(nowMs: number): void {
  if (isDataOnly()) {
    showDataOnly();
    return;
  }
  requestAnimationFrame(drawFrame);
  if (nowMs - frameMs < FRAME_MS) return;
  const elapsedMs = Math.min(nowMs - frameMs, 1_000);
  frameMs = nowMs;
  const isTextDue = nowMs - textMs > TEXT_INTERVAL_MS;
  if (isTextDue) textMs = nowMs;
  const connection = recordings.connection(Date.now());
  document.body.classList.toggle("lost", connection !== "connected");
  const isConnecting = connection === "connected" && !recordings.isReady;
  const verdict = connectionVerdict(isConnecting ? "connecting" : connection, recordings.respondedMs);
  if (verdict !== null && isTextDue) drawVerdict(verdict);
  const isReady = recordings.isReady && server.isKnown;
  document.body.classList.toggle("empty", !isReady);
  wasAway ||= verdict !== null;
  if (!isReady) return;
  if (home === null) chooseHome();

  if (isTextDue && version !== history.version) {
    version = history.version;
    elections = findElections(history);
    sentences = describe(history, elections);
  }
  const newestMs = newest();
  showRequested();
  if (isReplay() && playback.atMs === 0) {
    const incident = findElections(history).findLast(({ cause }) => cause === "leader-lost");
    playback.playFrom(Math.max(history.oldestMs, (incident?.fromMs ?? 0) - LEAD_IN_MS));
    rangeMs = HISTORY_MS;
    element<HTMLSelectElement>("range").value = String(rangeMs);
  }
  // Only the Cluster tab shows the past.
  if (view !== "cluster" || (wasAway && playback.isLive)) playback.follow(newestMs);
  else playback.advance(elapsedMs, newestMs, elections);
  wasAway = verdict !== null;
  if (isReplay() && playback.atMs >= newestMs) playback.isPlaying = false;
  const moment = momentAt(history, playback.atMs);
  if (view === "cluster") {
    const rate = playback.isPlaying ? playback.rate : PAUSED_RATE;
    drawRing(history, moment, selected, rate, reducedMotion.matches);
  }
  if (isTextDue) {
    if (verdict === null) drawCurrentVerdict(moment, newestMs);
    drawText(moment, newestMs);
  }
  if (nowMs - chartMs > CHART_INTERVAL_MS) {
    chartMs = nowMs;
    range = rangeAt(moment.atMs, newestMs);
    drawTimeline(history, moment, range, newestMs);
  }
  const position = (moment.atMs - range.fromMs) / (range.toMs - range.fromMs);
  element("head").style.left = `${Math.min(Math.max(position, 0), 1) * 100}%`;
}

/** A single node has no elections to show, so its page opens with the application. The demo is about Raft. */
function chooseHome(): void {
  const isSingle = history.members.at(-1)?.members.length === 1 && server.access?.processes === null;
  document.body.classList.toggle("single", isSingle);
  home = isSingle ? "#overview" : "#cluster";
  showView(parsePageAddress(location.hash));
}

function showDataOnly(): void {
  document.body.className = "data-only has-data";
  drawVerdict(DATA_ONLY);
  setText("access", "");
  showView(parsePageAddress(location.hash));
}

function showRequested(): void {
  if (requestedMs === null || history.oldestMs > requestedMs + 1_000) return;
  playback.show(requestedMs);
  requestedMs = null;
}

/** Returns the range of the timeline: the newest period, or the period around `atMs` if that moment is older. */
function rangeAt(atMs: number, newestMs: number): TimeRange {
  const wholeMs = (newestMs - history.oldestMs) * 1.02;
  // A short replay fills the timeline.
  const lengthMs = isReplay() && (rangeMs === HISTORY_MS || rangeMs > wholeMs) ? wholeMs : rangeMs;
  const toMs = newestMs + lengthMs * 0.01;
  if (atMs >= toMs - lengthMs) return { fromMs: toMs - lengthMs, toMs };
  return { fromMs: atMs - lengthMs / 2, toMs: atMs + lengthMs / 2 };
}

function drawCurrentVerdict(moment: ClusterMoment, newestMs: number): void {
  const isPast = !playback.isPresent(newestMs);
  const past = isPast ? { newest: presentVerdict(momentAt(history, newestMs)), agoMs: newestMs - moment.atMs } : null;
  drawVerdict(isPast ? verdictOf(moment, server.access?.processes) : presentVerdict(moment), past, isReplay());
  drawQuotas(isPast ? null : quotasOf(moment));
}

/** Returns the numbers of the leader, because a follower can be behind. */
const quotasOf = ({ leader }: ClusterMoment) => (leader === null ? null : history.node(leader.id).quotas);

function presentVerdict(moment: ClusterMoment): Verdict {
  const cluster = withQuotas(verdictOf(moment, server.access?.processes), quotasOf(moment));
  return server.access === null ? cluster : withApplication(cluster, application.state);
}

function drawText(moment: ClusterMoment, newestMs: number): void {
  const { atMs } = moment;
  const { isPlaying, rate } = playback;
  const agoMs = newestMs - atMs;
  const isAtNewest = playback.isPresent(newestMs);
  const { access } = server;
  if (view === "cluster") drawCluster(moment, isAtNewest);
  if (view === "overview" && moment.sharedNode !== null) {
    render(drawProcesses(moment.sharedNode, MAX_OVERVIEW_PROCESSES), element("overview-processes"));
    element("overview-processes").hidden = false;
  }
  if (view === "members") {
    const changes = sentences.filter((each) => each.isMembership && each.atMs <= atMs);
    drawMembers(history, moment, { changes, access });
  }
  setText("access", access === null ? "Read-only" : "Can make changes");

  document.title = `${history.cluster} – Conclave`;
  setText("cluster-name", history.cluster);
  render(html`${clock(atMs)}<small>.${milliseconds(atMs)}</small>`, element("clock"));
  setText("play", isPlaying ? "Pause" : "Play");
  const [here, there] = isReplay() ? ["End", "Go to the end"] : ["Live", "Back to live"];
  setText("live", isAtNewest ? here : there);
  element("live").classList.toggle("on", isAtNewest);
  const slowness = rate < 0.9 ? "slowed down" : rate > 1 ? "catching up" : "";
  const pace = [isPlaying ? slowness : "", isAtNewest ? "" : `${duration(agoMs)} ago`].filter((text) => text !== "");
  setText("pace", pace.join(", "));
  const plot = element("plot");
  plot.setAttribute("aria-valuemin", String(Math.round(history.oldestMs)));
  plot.setAttribute("aria-valuemax", String(Math.round(newestMs)));
  plot.setAttribute("aria-valuenow", String(Math.round(atMs)));
  plot.setAttribute("aria-valuetext", `${clock(atMs)}, ${element("title").textContent}`);
}

function drawCluster(moment: ClusterMoment, isAtNewest: boolean): void {
  const election = electionAt(elections, moment.atMs);
  const { steps, step, text } = explain(history, moment, election);
  const showStep = (i: number): void => {
    const atMs = election === null ? null : timeOfStep(history, election, i);
    if (atMs !== null) playback.show(atMs);
  };
  const items = steps.map((name, i) => {
    const look = i < step ? "done" : i === step ? "current" : "";
    const button = html`<button type="button" @click="${() => showStep(i)}">${name}</button>`;
    return html`<li class="${look}" aria-current="${i === step ? "step" : nothing}">${button}</li>`;
  });
  render(items, element("steps"));
  setText("explanation", text);
  element<HTMLButtonElement>("watch-election").disabled = elections.length === 0;
  drawLog(history, moment, selected);
  drawDetails(history, moment, selected, playback.isPlaying && playback.rate >= 1);
  drawEvents(sentences, moment.atMs, isAtNewest);
}

/** Replaces an address that names no view, or a view that this page can't show. */
function resolve(next: PageAddress): PageAddress {
  if (isDataOnly()) return next.view === "cluster" || next.view === "members" ? parsePageAddress("#data") : next;
  const isUnnamed = next.view === "cluster" && !location.hash.startsWith("#cluster");
  const isMissing = next.view === "overview" && server.access === null;
  return home !== null && (isUnnamed || isMissing) ? parsePageAddress(home) : next;
}

function showView(next: PageAddress): void {
  const shown = resolve(next);
  view = shown.view;
  textMs = 0;
  if (view !== "cluster") requestedMs = null;
  document.body.dataset["view"] = view;
  for (const each of VIEWS) element(`view-${each}`).hidden = each !== view;
  for (const link of document.querySelectorAll<HTMLAnchorElement>("nav a")) {
    link.ariaCurrent = link.hash === `#${shown.tab}` ? "page" : null;
  }
}

/** Opens the Cluster tab, and writes the moment into the address, so that a user can share it as a link. */
function showMoment(): void {
  const hash = `#cluster${!playback.isLive && !playback.isPlaying ? `@${Math.round(playback.atMs)}` : ""}`;
  globalThis.history[view === "cluster" ? "replaceState" : "pushState"](null, "", hash);
  showView(parsePageAddress(hash));
}

connectControls({
  playback,
  newest,
  oldest: () => history.oldestMs,
  isReplay,
  range: () => range,
  events: () => sentences.map(({ atMs }) => atMs),
  select: (node) => {
    selected = node === selected ? null : node;
  },
  showView,
  changed: showMoment,
});
element("watch-election").addEventListener("click", () => {
  const last = elections.at(-1);
  if (last === undefined) return;
  playback.slowsElections = true;
  element<HTMLInputElement>("slow").checked = true;
  playback.playFrom(last.slowFromMs);
});
element("range").addEventListener("change", ({ target }) => {
  rangeMs = Number((target as HTMLSelectElement).value);
});
drawLegend();
showView(address);
const isVisible = (): boolean => document.visibilityState === "visible";
recordings.start(() => isVisible() && !isDataOnly());
document.addEventListener("visibilitychange", () => {
  textMs = 0;
  wasAway = true;
  if (isVisible() && !isDataOnly()) recordings.resume();
});
void server.start(isVisible).then(() => {
  if (server.access === null) return;
  document.body.classList.add("has-data");
  application.start(isVisible, () => isVisible() && view === "overview");
  connectData(server, () => isVisible() && view === "data");
  connectListing(server, isVisible, ask);
});
requestAnimationFrame(drawFrame);
