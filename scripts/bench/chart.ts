/** Draws the results of `node scripts/bench.ts --json` as an SVG chart, for light and dark backgrounds. */

import * as v from "valibot";
import { invalidArgument } from "../../src/platform/errors.ts";
import { THROUGHPUTS } from "./workloads.ts";

interface Bar {
  readonly label: string;
  readonly value: number;
  /** A second value, which is drawn as a pale bar behind the first one; null for none. */
  readonly secondary: number | null;
}

/** Bars with the same scale. */
interface Panel {
  readonly title: string;
  readonly bars: readonly Bar[];
  /** The word between the two values of a bar: "50 of 100", or "1 to 2". */
  readonly separator: "of" | "to";
}

export interface Chart {
  readonly title: string;
  readonly panels: readonly Panel[];
}

const number = v.pipe(v.number(), v.finite(), v.minValue(0));
const figures = v.looseObject({
  connections: number,
  outstanding: number,
  ops: number,
  p50_ms: number,
  p99_ms: number,
});
const ceiling = v.record(v.string(), v.unknown());
const skipped = v.object({ skipped: v.string() });
const pausesSchema = v.union([v.looseObject({ median_ms: number, max_ms: number }), skipped]);
const schema = v.looseObject({
  nodes: number,
  value_bytes: number,
  started: v.pipe(v.string(), v.isoTimestamp()),
  machine: v.looseObject({ runtime: v.string(), cpu: v.string(), cpus: number }),
  ceiling: v.optional(v.object({ before: ceiling, after: ceiling })),
  transfer: v.optional(pausesSchema),
  failover: v.optional(pausesSchema),
  growth: v.optional(v.looseObject({ at: v.array(v.looseObject({ commands: number, ops: number })) })),
});
type BenchResults = v.InferOutput<typeof schema>;

/** @throws ConclaveError `INVALID_ARGUMENT` if the text is not the output of `bench --json` */
export function chartOf(text: string): Chart {
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), schema), text);
  if (!parsed.success) {
    const [issue] = parsed.issues;
    const where = v.getDotPath(issue) ?? "the top level";
    throw invalidArgument(`Not a result of bench --json: ${where}: ${issue.message}`);
  }
  const results = parsed.output;
  const { nodes, value_bytes, machine, started } = results;
  const title = `${nodes} nodes, ${value_bytes}-byte values, ${machine.runtime}, ${machine.cpus} x ${machine.cpu}, ${started.slice(0, 10)}`;
  const panels = [throughput(results), oneCaller(results), pauses(results), growth(results)];
  return { title, panels: panels.filter(({ bars }) => bars.length > 0) };
}

/** The throughput workloads in the results. */
const measured = (results: BenchResults) =>
  THROUGHPUTS.flatMap(({ name }) => {
    const parsed = v.safeParse(figures, results[name]);
    return parsed.success ? [{ name, ...parsed.output }] : [];
  });

const isAlone = ({ connections, outstanding }: v.InferOutput<typeof figures>): boolean =>
  connections * outstanding === 1;

function throughput(results: BenchResults): Panel {
  const bars = measured(results)
    .filter((each) => !isAlone(each))
    .map(
      ({ name, connections, outstanding, ops }): Bar => ({
        label: `${name}, ${connections} x ${outstanding}`,
        value: ops,
        secondary: ceilingOps(results, name),
      }),
    );
  const behind = results.ceiling === undefined ? "" : "; pale: the ceiling";
  return { title: `Operations per second, by connections x callers${behind}`, separator: "of", bars };
}

function ceilingOps({ ceiling: both }: BenchResults, name: string): number | null {
  const [before, after] = [both?.before[name], both?.after[name]].map((each) =>
    v.safeParse(v.looseObject({ ops: number }), each),
  );
  return before?.success && after?.success ? (before.output.ops + after.output.ops) / 2 : null;
}

function oneCaller(results: BenchResults): Panel {
  const bars = measured(results)
    .filter(isAlone)
    .map(({ name, p50_ms, p99_ms }): Bar => ({ label: name, value: p50_ms, secondary: p99_ms }));
  return { title: "Latency of one caller in milliseconds: median; pale: 99th percentile", separator: "to", bars };
}

function pauses({ transfer, failover }: BenchResults): Panel {
  const bars = Object.entries({ "leadership transfer": transfer, "killed leader": failover }).flatMap(
    ([label, result]): Bar[] =>
      result === undefined || "skipped" in result || !("median_ms" in result)
        ? []
        : [{ label, value: Number(result.median_ms), secondary: Number(result.max_ms) }],
  );
  return { title: "Longest pauses of a writer in milliseconds: median; pale: maximum", separator: "to", bars };
}

function growth({ growth: grown }: BenchResults): Panel {
  const bars = (grown?.at ?? []).map(
    ({ commands, ops }): Bar => ({
      label: `${commands.toLocaleString("en-US")} commands`,
      value: ops,
      secondary: null,
    }),
  );
  return { title: "Operations per second after a number of commands", separator: "of", bars };
}

const WIDTH = 860;
const MARGIN = 16;
const LABELS = 190;
/** The width of the values after the longest bar. */
const NUMBERS = 150;
const ROW = 24;
const BAR = 16;
const HEAD = 34;
const GAP = 14;

const STYLE = `
  text { font: 13px system-ui, sans-serif; fill: #1f2328 }
  .title { font-weight: 600 }
  .faint { fill: #59636e }
  .bar { fill: #0969da }
  .behind { fill: #b6d4f7 }
  @media (prefers-color-scheme: dark) {
    text { fill: #f0f6fc }
    .faint { fill: #9198a1 }
    .bar { fill: #4493f8 }
    .behind { fill: #1f3f6b }
  }
`;

const escaped = (text: string): string =>
  text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;").replaceAll('"', "&quot;");

/** Rounds to three significant digits. */
const shown = (value: number): string => Number(value.toPrecision(3)).toLocaleString("en-US");

export function svgOf({ title, panels }: Chart): string {
  let top = MARGIN + ROW;
  const parts = panels.map((panel) => {
    const part = panelSvg(panel, top);
    top += HEAD + panel.bars.length * ROW + GAP;
    return part;
  });
  const height = top + MARGIN - GAP;
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}" role="img">
<title>${escaped(title)}</title>
<style>${STYLE}</style>
<text class="faint" x="${MARGIN}" y="${MARGIN + 12}">${escaped(title)}</text>
${parts.join("\n")}
</svg>
`;
}

function panelSvg({ title, bars, separator }: Panel, top: number): string {
  const longest = Math.max(...bars.map(({ value, secondary }) => Math.max(value, secondary ?? 0)));
  const room = WIDTH - 2 * MARGIN - LABELS - NUMBERS;
  const widthOf = (value: number): number => Number(((value / (longest || 1)) * room).toFixed(1));
  return [
    `<text class="title" x="${MARGIN}" y="${top + HEAD - 14}">${escaped(title)}</text>`,
    ...bars.map((bar, i) => barSvg(bar, separator, top + HEAD + i * ROW, widthOf)),
  ].join("\n");
}

function barSvg(
  { label, value, secondary }: Bar,
  separator: Panel["separator"],
  top: number,
  widthOf: (value: number) => number,
): string {
  const left = MARGIN + LABELS;
  const middle = top + BAR / 2 + 4.5;
  const end = left + Math.max(widthOf(value), widthOf(secondary ?? 0)) + 8;
  const behind = secondary === null ? "" : ` <tspan class="faint">${separator} ${shown(secondary)}</tspan>`;
  const rect = (name: string, length: number): string =>
    `<rect class="${name}" x="${left}" y="${top}" width="${length}" height="${BAR}" rx="2"/>`;
  return [
    `<text x="${left - 10}" y="${middle}" text-anchor="end">${escaped(label)}</text>`,
    ...(secondary === null ? [] : [rect("behind", widthOf(secondary))]),
    rect("bar", widthOf(value)),
    `<text x="${end}" y="${middle}">${shown(value)}${behind}</text>`,
  ].join("");
}
