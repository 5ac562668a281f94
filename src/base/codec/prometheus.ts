/** Metrics in the text format of Prometheus, see https://prometheus.io/docs/instrumenting/exposition_formats. */

type Labels = Readonly<Record<string, string>>;

export interface Metric {
  /** The name of a counter ends with `_total`. Other names end with their unit. */
  readonly name: string;
  readonly type: "counter" | "gauge" | "histogram";
  readonly help: string;
  readonly samples: readonly { readonly labels?: Labels; readonly value: number | Histogram }[];
}

/** Counts values in buckets. */
export class Histogram {
  /** The upper bound of each bucket. The final bucket is unlimited, and has no element here. */
  readonly bounds: readonly number[];
  readonly counts: number[];
  sum = 0;

  /** Creates `bounds` upper bounds, starting at `firstBound`. Each bound is twice the previous bound. */
  constructor(firstBound: number, bounds: number) {
    this.bounds = Array.from({ length: bounds }, (_, i) => firstBound * 2 ** i);
    this.counts = new Array(bounds + 1).fill(0);
  }

  observe(value: number): void {
    let bucket = 0;
    while (value > (this.bounds[bucket] ?? Number.POSITIVE_INFINITY)) bucket++;
    this.counts[bucket] = (this.counts[bucket] ?? 0) + 1;
    this.sum += value;
  }
}

/** Returns a function that creates a metric with one sample. That function adds the prefix `conclave_` to the name. */
const metricOf =
  (type: Metric["type"]) =>
  (name: string, help: string, value: number | boolean | Histogram): Metric => ({
    name: `conclave_${name}`,
    type,
    help,
    samples: [{ value: typeof value === "boolean" ? Number(value) : value }],
  });

export const counter = metricOf("counter");
export const gauge = metricOf("gauge");
export const histogram = metricOf("histogram");

export const METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8";

export function encodeMetrics(metrics: readonly Metric[]): string {
  const lines = metrics.flatMap(({ name, type, help, samples }) => [
    `# HELP ${name} ${help}`,
    `# TYPE ${name} ${type}`,
    ...samples.flatMap(({ labels = {}, value }) =>
      typeof value === "number" ? [encodeSample(name, labels, value)] : encodeHistogram(name, labels, value),
    ),
  ]);
  return `${lines.join("\n")}\n`;
}

/** Prometheus expects cumulative counts: each bucket includes all lower buckets. */
function encodeHistogram(name: string, labels: Labels, { bounds, counts, sum }: Histogram): string[] {
  let count = 0;
  const buckets = counts.map((own, i) => {
    count += own;
    return encodeSample(`${name}_bucket`, { ...labels, le: String(bounds[i] ?? "+Inf") }, count);
  });
  return [...buckets, encodeSample(`${name}_sum`, labels, sum), encodeSample(`${name}_count`, labels, count)];
}

function encodeSample(name: string, labels: Labels, value: number): string {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}="${escapeLabel(text)}"`);
  return `${name}${pairs.length === 0 ? "" : `{${pairs.join(",")}}`} ${value}`;
}

const escapeLabel = (text: string): string =>
  text.replaceAll("\\", "\\\\").replaceAll('"', '\\"').replaceAll("\n", "\\n");
