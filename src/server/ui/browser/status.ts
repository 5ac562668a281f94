/** Draws the sentence at the top, and what is wrong if the page cannot see the cluster. */

import { element, setText } from "./dom.ts";
import type { Connection } from "./recordings.ts";
import { html, nothing, render, svg, type TemplateResult } from "./template.ts";
import { clock, duration } from "./text.ts";
import type { Verdict } from "./verdict.ts";

const SIGNS: Readonly<Record<Verdict["level"], TemplateResult>> = {
  ok: svg`<g fill="none" stroke="currentColor" stroke-width="2.5">
    <circle cx="17" cy="17" r="15"/><path d="M10.5 17.5l4.5 4.5 8.5-9.5"/></g>`,
  warn: svg`<g fill="none" stroke="currentColor" stroke-width="2.6">
    <path d="M17 3.5L32 30H2z" stroke-linejoin="round"/><path d="M17 13v8M17 24v2.6"/></g>`,
  bad: svg`<path d="M11 2h12l9 9v12l-9 9H11l-9-9V11z" fill="currentColor"/>
    <path d="M11.5 11.5l11 11m0-11l-11 11" stroke="var(--background)" stroke-width="3"/>`,
};

/** The newest state, if the page shows an earlier one. */
interface Newest {
  readonly verdict: Verdict;
  readonly when: "Right now" | "At the end";
  /** How much earlier the state is that the page shows. */
  readonly agoMs: number;
}

export function drawVerdict(verdict: Verdict, newest: Newest | null): void {
  const { level, title, details, advice } = verdict;
  element("verdict").className = `verdict ${level}`;
  render(SIGNS[level], element("sign"));
  setText("title", title);
  setText("summary", details);
  render(newest === null ? drawAdvice(advice) : drawNewest(newest), element("advice"));
}

const drawAdvice = (advice: Verdict["advice"]) =>
  advice === null ? nothing : html`<b>${advice.text}</b><code>${advice.command}</code>`;

const drawNewest = ({ verdict, when, agoMs }: Newest): TemplateResult =>
  html`<b class="${verdict.level}">${when}: ${verdict.title}</b>
    <span>On the left is what was ${duration(agoMs)} before.</span>`;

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
export function connectionVerdict(connection: Connection, answeredMs: number): Verdict | null {
  switch (connection) {
    case "connected":
      return null;
    case "connecting":
      return { level: "warn", title: "Connecting …", details: "The first node has not answered yet.", advice: null };
    case "secret-required":
      return {
        level: "warn",
        title: "This cluster has a secret.",
        details: "This address does not show it without the secret. A page on your own host can.",
        advice: { text: "Set CONCLAVE_SECRET, and open the page with", command: "npx --no-install conclave ui" },
      };
    case "lost":
      return {
        level: "bad",
        title: "No node answers this page.",
        details: `The picture is from ${clock(answeredMs)}. The cluster may work, or not: it cannot be seen from here.`,
        advice: { text: "See from another host whether it works", command: "npx --no-install conclave client status" },
      };
  }
}
