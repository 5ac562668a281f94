/**
 * Every shape that the page draws, with its meaning. The legend lists all of them, so no other file may draw one.
 * Colours are variables of the style sheet, such as `var(--ink)`.
 */

import { html, svg, type TemplateResult } from "./template.ts";

export interface Point {
  readonly x: number;
  readonly y: number;
}

/** Draws on the timeline. */
export interface Pen {
  fill(colour: string, x: number, y: number, width: number, height: number, radius?: number): void;
  /** Draws lines between points; null interrupts the line. */
  line(colour: string, width: number, points: readonly (readonly [number, number] | null)[]): void;
}

export interface Mark {
  readonly meaning: string;
  readonly sample: TemplateResult;
}

/** The marks of each part of the page. */
export const LEGEND = new Map<string, readonly Mark[]>();

function part<Marks extends Record<string, Mark>>(title: string, marks: Marks): Marks {
  LEGEND.set(title, Object.values(marks));
  return marks;
}

/** @param size the width and height around the origin that the sample needs */
const inBox = (size: number, content: unknown): TemplateResult =>
  html`<svg width="${Math.min(size, 28)}" height="${Math.min(size, 28)}"
    viewBox="${-size / 2} ${-size / 2} ${size} ${size}">${content}</svg>`;

/**
 * Adds a meaning and a sample for the legend to a function that draws SVG. The sample is drawn with the arguments
 * `example`.
 */
const shape = <Args extends unknown[]>(
  meaning: string,
  size: number,
  draw: (...args: Args) => TemplateResult,
  ...example: NoInfer<Args>
) => Object.assign(draw, { meaning, sample: inBox(size, draw(...example)) });

/** Like `shape`, for a function that draws on the timeline. */
function stroke<Args extends unknown[]>(
  meaning: string,
  draw: (pen: Pen, ...args: Args) => void,
  ...example: NoInfer<Args>
) {
  const drawn: TemplateResult[] = [];
  const pen: Pen = {
    fill: (colour, x, y, width, height, radius = 0) =>
      drawn.push(svg`<rect x="${x}" y="${y}" width="${width}" height="${height}" rx="${radius}" fill="${colour}"/>`),
    line(colour, width, points) {
      const steps = points.map((point, i) => (point === null ? "" : `${points[i - 1] ? "L" : "M"}${point.join(" ")}`));
      drawn.push(svg`<path d="${steps.join("")}" fill="none" stroke="${colour}" stroke-width="${width}"/>`);
    },
  };
  draw(pen, ...example);
  return Object.assign(draw, { meaning, sample: inBox(28, drawn) });
}

/** Describes something that the style sheets draw. The sample has the same classes. */
const styled = (meaning: string, sample: TemplateResult): Mark => ({ meaning, sample });

const TERM = "var(--term1)";
const EMPTY = "var(--background)";

export const HEADLINE = part("Headline", {
  ok: shape(
    "The cluster is healthy",
    34,
    () =>
      svg`<g fill="none" stroke="var(--ink)" stroke-width="2.5"><circle r="15"/><path d="M-6.5 .5l4.5 4.5 8.5-9.5"/></g>`,
  ),
  warn: shape(
    "Something needs attention, or is not known",
    34,
    () => svg`<path d="M0-13.5L15 13h-30zM0-4v8M0 7v2.6" fill="none" stroke="var(--warn)" stroke-width="2.6"
      stroke-linejoin="round"/>`,
  ),
  bad: shape(
    "Nothing can be written, or no node responds",
    34,
    () => svg`<path d="M-6-15h12l9 9v12l-9 9h-12l-9-9v-12z" fill="var(--bad)"/>
      <path d="M-5.5-5.5l11 11m0-11l-11 11" stroke="${EMPTY}" stroke-width="3"/>`,
  ),
  when: styled('This is the past. "Recording" if the cluster is not running', html`<span class="when">Replay</span>`),
});

part("Colours", {
  terms: shape(
    "The term of a node, message or entry. Three colours take turns",
    28,
    () => svg`<circle cx="-10" r="4" fill="var(--term1)"/><circle r="4" fill="var(--term2)"/>
      <circle cx="10" r="4" fill="var(--term3)"/>`,
  ),
  warn: styled("A warning, such as a full disk", html`<span class="numbers warn">text</span>`),
  bad: styled("Has failed, is paused, or does not respond", html`<span class="bad">text</span>`),
  stale: styled("Faded: could not be read again", html`<span class="stale lost">text</span>`),
  changed: styled("A key that has just changed, or the selected node", html`<span class="new selected">text</span>`),
});

const bars = (meaning: string, colour: string, opacity: number) =>
  shape(
    meaning,
    28,
    (outline: string) => svg`<path d="${outline}" fill="${colour}" opacity="${opacity}"/>`,
    "M-11 9h6v-10h-6zM-3 9h6v-18h-6zM5 9h6v-13h-6z",
  );

export const QUEUE_CHART = part("Chart of a queue", {
  completed: bars("Above the axis: completed jobs", "var(--term2)", 1),
  failed: bars("Below the axis: jobs that have failed for good", "var(--bad)", 1),
  retried: bars("Below the failed jobs: failed attempts whose jobs were retried", "var(--warn)", 0.6),
  axis: shape(
    "The time, up to the present on the right",
    28,
    (x: number, y: number, width: number) =>
      svg`<path d="M${x} ${y}h${width}" stroke="var(--minor)" opacity="0.5" vector-effect="non-scaling-stroke"/>`,
    -14,
    0,
    28,
  ),
});

export const RADII = { leader: 28, voter: 24, learner: 19 };
const NODE_SIZE = 68;

const circle = (radius: number, fill: string, colour: string, width: number, dashes = "none"): TemplateResult =>
  svg`<circle r="${radius}" fill="${fill}" stroke="${colour}" stroke-width="${width}" stroke-dasharray="${dashes}"/>`;

const node = (meaning: string, radius: number, draw: (colour: string, radius: number) => TemplateResult) =>
  shape(meaning, NODE_SIZE, draw, TERM, radius);

const link = (meaning: string, colour: string, opacity: number) =>
  shape(
    meaning,
    28,
    (a: Point, b: Point) => svg`<path d="M${a.x} ${a.y}L${b.x} ${b.y}" stroke="${colour}" opacity="${opacity}"/>`,
    { x: -13, y: 6 },
    { x: 13, y: -6 },
  );

const ballot = (meaning: string, opacity: number) =>
  shape(
    meaning,
    18,
    (colour: string) => svg`<rect x="-7" y="-7" width="14" height="14" rx="3" fill="${opacity === 0 ? EMPTY : colour}"
      fill-opacity="${opacity || 1}" stroke="${colour}" stroke-width="1.5"/>`,
    TERM,
  );

export const NODES = part("Nodes", {
  leader: node("The leader", RADII.leader, (colour, radius) => circle(radius, colour, colour, 2)),
  follower: node("A follower", RADII.voter, (colour, radius) => circle(radius, EMPTY, colour, 2)),
  learner: shape(
    "Smaller: a learner, which does not vote",
    NODE_SIZE,
    (colour: string) => circle(RADII.learner, EMPTY, colour, 2),
    TERM,
  ),
  candidate: node("Asks for votes or pre-votes", RADII.voter, (colour, radius) =>
    circle(radius, EMPTY, colour, 3, "7 4"),
  ),
  lost: node("Is down, does not respond, or was not recorded", RADII.voter, (_, radius) => {
    const end = 0.7 * radius;
    return svg`${circle(radius, EMPTY, "var(--minor)", 1.4, "2 4")}
      <path d="M${-end} ${end}L${end} ${-end}" stroke="var(--minor)" stroke-width="1.4"/>`;
  }),
  selected: shape(
    "Around the node that you have selected",
    NODE_SIZE,
    (radius: number) => circle(radius + 5, "none", "var(--ink)", 1.5),
    RADII.voter,
  ),
  link: link("Both nodes run, whether or not they reach each other", "var(--line)", 1),
  leaderLink: link("Both nodes run, and one of them is the leader", "var(--minor)", 0.55),
});

const letter = (meaning: string, sign: string, isFilled: boolean, ownColour?: string) =>
  shape(
    meaning,
    19,
    (termColour: string) => {
      const colour = ownColour ?? termColour;
      return svg`${circle(8.5, isFilled ? colour : EMPTY, colour, 1.7)}<text y="4.5" font-size="12" font-weight="650"
        text-anchor="middle" fill="${isFilled ? "var(--on-colour)" : colour}">${sign}</text>`;
    },
    TERM,
  );

const dot = (meaning: string, radius: number, colour = TERM) =>
  shape(meaning, 2 * radius, (colour: string) => svg`<circle r="${radius}" fill="${colour}"/>`, colour);

export const MESSAGES = part("Messages", {
  heartbeat: dot("A heartbeat", 3.2),
  "append-entries": shape(
    "Entries of the log",
    11,
    (colour: string) => svg`<rect x="-5.5" y="-5.5" width="11" height="11" rx="2" fill="${colour}"/>`,
    TERM,
  ),
  "request-vote": letter("Asks for a vote or pre-vote", "?", false),
  "pre-vote": letter("Grants a pre-vote: it would vote", "✓", false),
  vote: letter("Grants a vote", "✓", true),
  rejection: letter("Rejects the request", "✕", true, "var(--bad)"),
  "timeout-now": letter("The leader hands over to this node", "→", false),
});

export const ELECTION = part("Election", {
  vote: ballot("A vote that the candidate has", 1),
  preVote: ballot("A pre-vote that the candidate has", 0.45),
  noVote: ballot("A vote that the candidate lacks", 0),
  steps: styled(
    "The steps of the election: done, shown now, to come",
    html`<ol class="steps"><li class="done"></li><li class="current"></li><li></li></ol>`,
  ),
});

export const LOG = part("Log", {
  committed: styled(
    "An entry and its term. The node has it on its disk, and knows that it is committed",
    html`<span class="key"><i class="committed">2</i></span>`,
  ),
  written: styled("On its disk, not known as committed", html`<span class="key"><i class="written">2</i></span>`),
  part: styled(
    "Narrower: the node has only some of the entries that a cell stands for",
    html`<span class="key"><i class="committed" .style="${"width: 8px"}"></i></span>`,
  ),
  missing: styled("Not on its disk", html`<span class="key"><i class="missing"></i></span>`),
  commitLine: styled("The log is committed up to here", html`<span class="commit-line"></span>`),
  flush: shape(
    "Below the log: the time until an entry was on a disk",
    28,
    (from: number, to: number, y: number, colour: string) =>
      svg`<path d="M${from} ${y}H${to}" stroke="${colour}" stroke-width="2"/>
        <rect x="${to - 4}" y="${y - 4}" width="8" height="8" rx="2" fill="${colour}"/>`,
    -14,
    10,
    0,
    TERM,
  ),
  commit: shape(
    "Below the log: when the entry was committed",
    20,
    (x: number, from: number, to: number) =>
      svg`<path d="M${x} ${from}V${to}" stroke="var(--ink)" stroke-width="1.5"/>`,
    0,
    -10,
    10,
  ),
});

export const EVENTS = part("What happened", {
  leader: dot("A new leader", 5),
  plain: dot("A normal change", 2.5, "var(--ink)"),
  warn: shape("A warning", 10, () => svg`<path d="M0-4.4L4.6 4.4h-9.2z" fill="var(--warn)"/>`),
  bad: shape(
    "A failure",
    10,
    () => svg`<path d="M-3.8-3.8l7.6 7.6m0-7.6l-7.6 7.6" stroke="var(--bad)" stroke-width="2.4"/>`,
  ),
  here: styled("The moment that you see. Faded events above it come later", html`<span class="here later"></span>`),
});

export const TIMELINE = part("Timeline", {
  term: stroke(
    "The node runs, in the term of this colour",
    (pen, x: number, y: number, width: number, colour: string) => pen.fill(colour, x, y - 1, width, 2),
    -14,
    0,
    28,
    TERM,
  ),
  leader: stroke(
    "The node leads",
    (pen, x: number, y: number, width: number, height: number, colour: string) =>
      pen.fill(colour, x, y + 1, Math.max(3, width - 1), height - 2, 2),
    -14,
    -7,
    28,
    15,
    TERM,
  ),
  diskFull: stroke(
    "The disk of the node is full",
    (pen, x: number, y: number, width: number) => {
      for (const top of [y - 2.5, y + 1]) pen.fill("var(--warn)", x, top, width, 1.5);
    },
    -14,
    0,
    28,
  ),
  failure: stroke(
    "The node went down, or stopped responding",
    (pen, x: number, y: number) =>
      pen.line("var(--bad)", 2, [[x - 3, y - 3], [x + 3, y + 3], null, [x + 3, y - 3], [x - 3, y + 3]]),
    0,
    0,
  ),
  outage: stroke(
    "The node is down, or does not respond",
    (pen, from: number, y: number, width: number) => {
      for (let x = from + 2; x < from + width - 2; x += 6) pen.fill("var(--minor)", x, y - 0.5, 2, 1);
    },
    -14,
    0,
    28,
  ),
  gap: stroke(
    "There is no leader",
    (pen, x: number, y: number, width: number, height: number) =>
      pen.fill("var(--gap)", x, y, Math.max(1.5, width), height),
    -14,
    -10,
    28,
    20,
  ),
  series: stroke(
    "The value on its left, above its zero line. Durations have a logarithmic scale",
    (pen, x: number, y: number, width: number, points: Parameters<Pen["line"]>[2]) => {
      pen.fill("var(--line)", x, y, width, 1);
      pen.line("var(--secondary)", 1.4, points);
    },
    -14,
    8,
    28,
    [
      [-14, 3],
      [0, -6],
      [14, 0],
    ],
  ),
  head: styled("The moment that you see", html`<span class="head"><i></i></span>`),
});
