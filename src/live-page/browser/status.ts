/** Draws the sentence at the top, and what is wrong if the page cannot see the cluster. */

import type { Quotas } from "../../transport/protocol/recording.ts";
import { element, setText } from "./dom.ts";
import { drawLink } from "./listing.ts";
import { HEADLINE } from "./marks.ts";
import type { SourceStatus } from "./recordings.ts";
import { html, nothing, render, type TemplateResult } from "./template.ts";
import { clock, duration } from "./text.ts";
import type { Verdict } from "./verdict.ts";

/** Describes the present while the page shows an earlier moment. */
interface Past {
  readonly newest: Verdict;
  readonly agoMs: number;
}

/** @param isRecording true if the cluster is not running, so that even the newest state is in the past */
export function drawVerdict(verdict: Verdict, past: Past | null = null, isRecording = false): void {
  const { level, title, details } = verdict;
  element("verdict").className = `verdict ${level}`;
  render(HEADLINE[level](), element("sign"));
  setText("when", isRecording ? "Recording" : past === null ? "" : "Replay");
  setText("title", title);
  setText("summary", details);
  render(past === null ? drawAdvice(verdict) : drawPast(past, isRecording), element("advice"));
}

export function drawQuotas(quotas: Quotas | null): void {
  const drawn =
    quotas &&
    html`<span class="${quotas.memory.state}">Memory quota: ${quotas.memory.text}</span>
      <span class="${quotas.disk.state}">Disk quota: ${quotas.disk.text}</span>`;
  render(drawn ?? nothing, element("quotas"));
}

function drawAdvice({ advice, link }: Verdict) {
  if (link !== undefined) return html`<b class="link">${drawLink(link.text, link.command)}</b>`;
  return advice === null ? nothing : html`<b>${advice.text}</b><code>${advice.command}</code>`;
}

const drawPast = ({ newest, agoMs }: Past, isRecording: boolean): TemplateResult =>
  html`<b class="${newest.level}">${isRecording ? "At the end" : "Right now"}: ${newest.title}</b>
    <span>The rest of this tab is from ${duration(agoMs)} before.</span>`;

export const DATA_ONLY: Verdict = {
  level: "warn",
  title: "This page shows only data.",
  details: 'Its secret does not have the right "admin", which the nodes, their log and the members require.',
  advice: {
    text: "To see those, set CONCLAVE_SECRET to the output of",
    command: "npx --no-install conclave secret --admin",
  },
};

/** Returns the verdict while the page cannot see the cluster, or null if it can. */
export function connectionVerdict(connection: SourceStatus, respondedMs: number): Verdict | null {
  switch (connection) {
    case "connected":
      return null;
    case "connecting":
      return { level: "warn", title: "Connecting …", details: "The nodes have not responded yet.", advice: null };
    case "lost":
      return {
        level: "bad",
        title: "No node responds to this page.",
        details: `The picture is from ${clock(respondedMs)}. The cluster may work, or not: it cannot be seen from here.`,
        advice: { text: "See from another host whether it works", command: "npx --no-install conclave client status" },
      };
  }
}
