import * as assert from "uvu/assert";
import { encodeMetrics, Histogram } from "../../../src/base/codec/prometheus.ts";
import { suite } from "../../support/suite.ts";

const test = suite("codec/prometheus");

test("each metric has its help, its type, and a line for each sample", () => {
  const text = encodeMetrics([
    { name: "a_total", type: "counter", help: "First.", samples: [{ value: 12 }] },
    { name: "b", type: "gauge", help: "Second.", samples: [{ labels: { x: "1", y: "2" }, value: 0.5 }] },
    { name: "c", type: "gauge", help: "Third.", samples: [] },
  ]);
  assert.equal(text.split("\n"), [
    "# HELP a_total First.",
    "# TYPE a_total counter",
    "a_total 12",
    "# HELP b Second.",
    "# TYPE b gauge",
    'b{x="1",y="2"} 0.5',
    "# HELP c Third.",
    "# TYPE c gauge",
    "",
  ]);
});

test("quotes, backslashes and line breaks in labels are escaped", () => {
  const samples = [{ labels: { name: '"a\\b"\nc' }, value: 1 }];
  assert.match(encodeMetrics([{ name: "a", type: "gauge", help: "", samples }]), String.raw`a{name="\"a\\b\"\nc"} 1`);
});

test("each bucket of a histogram counts the values up to its bound", () => {
  const value = new Histogram(0.001, 3);
  for (const seconds of [0.0005, 0.001, 0.003, 9]) value.observe(seconds);
  const text = encodeMetrics([{ name: "h", type: "histogram", help: "", samples: [{ labels: { To: "n2" }, value }] }]);
  assert.equal(text.trim().split("\n").slice(2), [
    'h_bucket{To="n2",le="0.001"} 2',
    'h_bucket{To="n2",le="0.002"} 2',
    'h_bucket{To="n2",le="0.004"} 3',
    'h_bucket{To="n2",le="+Inf"} 4',
    'h_sum{To="n2"} 9.0045',
    'h_count{To="n2"} 4',
  ]);
});

test.run();
