/** The search for the leader as a state machine, without links and timers. */

import * as assert from "uvu/assert";
import { createSearch, nextTickMs, type SearchEvent, stepSearch } from "../../src/client/leader-search.ts";
import { suite } from "../support/suite.ts";

const test = suite("client: leader search");

/** The search of a client that knows the directory `d` and the nodes `n1` and `n2`. Names are also URLs. */
function start() {
  const search = createSearch(["d"], ["n1", "n2"], null);
  const readings = { nowMs: 0, random: 0.5, openSinceMs: Number.POSITIVE_INFINITY };
  const step = (event: SearchEvent): string[] => stepSearch(search, event, readings).map(({ type }) => type);
  step({ type: "start" });
  return {
    search,
    readings,
    step,
    tick: (): string[] => {
      readings.nowMs = nextTickMs(search);
      return step({ type: "tick" });
    },
    link: (url: string, name = url): string[] => step({ type: "link-up", url, name }),
    report: (from: string, term: number, id: string, url = id): string[] =>
      step({ type: "report", from, view: { term, leader: { id, url } } }),
    wanted: (): string[] => [...search.sources].flatMap(([url, { isWanted }]) => (isWanted ? [url] : [])).sort(),
  };
}

test("nodes are asked only if no directory reports a leader in time, and only until one is connected", () => {
  const { tick, link, report, wanted, search } = start();
  assert.equal(wanted(), ["d"]);
  tick();
  assert.equal(wanted(), ["d", "n1", "n2"]);
  assert.equal(link("n2"), ["subscribe"]);
  assert.equal(report("n2", 1, "n1"), ["announce"]);
  assert.equal(link("n1"), ["subscribe", "connected"]);
  assert.equal(wanted(), ["d", "n1"]);
  assert.is(nextTickMs(search), Number.POSITIVE_INFINITY);
});

test("a URL that leads to one node after the other is used for the leader only while it leads there", () => {
  const { step, link, report, search } = start();
  report("d", 1, "n3", "unreachable");
  const urls = ["n3", "n2", "n3"].map((name) => {
    link("n1", name);
    const url = search.connected?.url;
    step({ type: "link-lost", url: "n1" });
    return url;
  });
  assert.equal(urls, ["n1", undefined, "n1"]);
});

test("a leader that was reported at its old URL is found at the one that is reported later in the same term", () => {
  const { tick, link, report, wanted, search } = start();
  report("n2", 4, "n1");
  report("n2", 4, "n1", "moved");
  tick();
  assert.ok(wanted().includes("moved"));
  link("moved", "n1");
  assert.equal(search.connected, { term: 4, id: "n1", url: "moved" });
});

test("a suspected leader is connected again in the second round, if no other one was reported", () => {
  const { step, tick, link, report } = start();
  report("d", 1, "n1");
  link("n1");
  assert.equal(step({ type: "suspect" }), ["lost", "announce"]);
  assert.equal(tick(), ["subscribe"]);
  assert.equal(tick(), ["subscribe", "announce", "connected"]);
});

test("a suspected leader is not connected again while it reports that it has stepped down", () => {
  const { step, tick, link, report } = start();
  report("d", 1, "n1");
  link("n1");
  step({ type: "report", from: "n1", view: { term: 1, leader: null } });
  step({ type: "suspect" });
  for (let round = 1; round <= 4; round++) assert.equal(tick(), ["subscribe"]);
  assert.equal(report("n1", 2, "n1"), ["announce", "connected"]);
});

test("the leader of an older term, which a node reports that is behind, is asked whether it still leads", () => {
  const { step, tick, link, report, search, readings } = start();
  link("n1");
  link("n2");
  report("n2", 5, "n1");
  step({ type: "suspect" });
  tick();
  report("n2", 5, "n1");
  const view = { term: 4, leader: { id: "n2", url: "n2" } };
  const effects = stepSearch(search, { type: "report", from: "n3", view }, readings);
  assert.equal(
    effects.filter(({ type }) => type === "subscribe"),
    [{ type: "subscribe", url: "n2", isDirectory: false }],
  );
  report("n2", 5, "n1");
  assert.equal(search.announced, { term: 5, id: "n1", url: "n1" });
});

test("the reason for which a link was closed is kept, and reported once", () => {
  const { step, link } = start();
  const closing = { code: 4000, reason: "the secret was revoked", byUs: false };
  link("d");
  assert.equal(step({ type: "link-failed", url: "d", closing }), ["link-failed"]);
  step({ type: "link-lost", url: "d" });
  assert.equal(step({ type: "link-failed", url: "d", closing }), []);
});

test("all nodes are wanted while a call hangs", () => {
  const { step, tick, link, report, wanted, readings } = start();
  report("d", 1, "n1");
  link("n1");
  readings.openSinceMs = 0;
  step({ type: "call" });
  tick();
  assert.equal([readings.nowMs, wanted()], [2_000, ["d", "n1", "n2"]]);
  readings.openSinceMs = Number.POSITIVE_INFINITY;
  tick();
  assert.equal(wanted(), ["d", "n1"]);
});

test.run();
