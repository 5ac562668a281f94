import * as assert from "uvu/assert";
import { logIndex, term } from "../../../src/raft/index.ts";
import { RoundTrips } from "../../../src/server/monitoring/round-trips.ts";
import { suite } from "../../support/suite.ts";
import { createContext } from "../context.ts";

const test = suite("node: round trips");

function setUp() {
  const { clock } = createContext();
  const trips = new RoundTrips({ clock });
  return {
    clock,
    send: (round: number, inTerm = 1) =>
      trips.handleSent("n2", { type: "heartbeat", term: term(inTerm), round, commitIndex: logIndex(0) }),
    respond: (round: number, inTerm = 1) =>
      trips.handleResponse("n2", { type: "heartbeat-response", term: term(inTerm), round }),
    /** The number of measured times, and their sum in seconds. */
    measured: () => {
      const { counts = [], sum = 0 } = trips.get("n2") ?? {};
      return [counts.reduce((total, count) => total + count, 0), sum];
    },
  };
}

test("a round trip takes from the heartbeat to its response, also if there are later heartbeats", () => {
  const { clock, send, respond, measured } = setUp();
  assert.equal(measured(), [0, 0]);
  send(1);
  clock.advance(250);
  send(2);
  clock.advance(250);
  respond(1);
  respond(2);
  assert.equal(measured(), [1, 0.5]);
  send(3);
  respond(3);
  assert.equal(measured(), [2, 0.5]);
});

test("a heartbeat that was lost, or belongs to an earlier term, is not measured", () => {
  const { clock, send, respond, measured } = setUp();
  send(1);
  clock.advance(1_000);
  send(2);
  respond(2);
  assert.equal(measured(), [0, 0]);
  send(3);
  clock.advance(1_000);
  send(1, 2);
  respond(3);
  respond(1, 2);
  assert.equal(measured(), [1, 0]);
});

test.run();
