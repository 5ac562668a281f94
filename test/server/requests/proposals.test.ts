/** Every proposal gets one response: its outcome, or an error if that is unknown. */

import * as assert from "uvu/assert";
import { type ConclaveError, hasCode, retryAfterMs } from "../../../src/base/errors.ts";
import { EntryKind, logIndex, type ProposalOutcome, term } from "../../../src/raft/index.ts";
import { createParts } from "../../../src/server/parts.ts";
import type { Responder } from "../../../src/transport/actor-system/index.ts";
import { encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import type { NodeResponse } from "../../../src/transport/protocol/node.ts";
import type { Applied } from "../../../src/transport/protocol/outcome.ts";
import { suite } from "../../support/suite.ts";
import { connect, createContext, createPeer, follow } from "../context.ts";

const DATA = encodeEntryData({ type: "compare" });

interface Client extends Responder<NodeResponse> {
  readonly responses: (NodeResponse | ConclaveError)[];
}

function createClient(): Client {
  const responses: (NodeResponse | ConclaveError)[] = [];
  return { responses, ok: (response) => void responses.push(response), fail: (error) => void responses.push(error) };
}

/** The type of each response, and the code of each error. */
const codes = ({ responses }: Client): unknown[] =>
  responses.map((response) => ("code" in response ? response.code : response.type));

function isBusy(check: () => void): boolean {
  try {
    check();
    return false;
  } catch (error) {
    assert.ok(hasCode(error, "BUSY") && retryAfterMs(error) !== null, String(error));
    return true;
  }
}

function setUp(limits: object = {}) {
  const context = createContext({ limits });
  const { admission, proposals } = createParts(context);
  const { commands } = admission;
  const link = createPeer("client");
  return {
    context,
    proposals,
    isFull: () => isBusy(() => commands.check(null)),
    /** Returns the ticket of the proposal. */
    propose: (client: Client | null = null): number => {
      proposals.propose(DATA, client, link);
      const input = context.inputs.at(-1);
      assert.ok(input?.type === "propose");
      return input.ticket;
    },
    apply: (index: number, entryTerm: number, applied: Applied | null): void =>
      proposals.handleApplied(
        { index: logIndex(index), term: term(entryTerm), kind: EntryKind.command, data: DATA },
        applied,
      ),
  };
}

const appended = (ticket: number, index: number): ProposalOutcome => ({
  ticket,
  index: logIndex(index),
  term: term(1),
});

const test = suite("node: proposals");

test("the outcomes of an applied batch are sent to the client that proposed it", () => {
  const { proposals, propose, apply } = setUp();
  const [first, second] = [createClient(), createClient()];
  const tickets = [propose(first), propose(second)] as const;
  assert.is(new Set(tickets).size, 2, "each proposal has its own ticket");
  proposals.handleOutcomes([appended(tickets[1], 6), appended(tickets[0], 5)]);
  apply(6, 1, { type: "outcomes", outcomes: [{ type: "gap" }] });
  assert.equal(first.responses, []);
  const [response] = second.responses;
  assert.ok(response !== undefined && "type" in response && response.type === "outcomes");
  assert.equal(response.outcomes, [{ type: "gap" }]);
  assert.is(response.index, 6, "the index of the entry");
});

test("opening a session returns its number, and an unknown session gets SESSION_EXPIRED", () => {
  const { proposals, propose, apply } = setUp();
  const [opening, unknown] = [createClient(), createClient()];
  proposals.handleOutcomes([appended(propose(opening), 5), appended(propose(unknown), 6)]);
  apply(5, 1, { type: "session-opened", session: 5 });
  apply(6, 1, { type: "session-unknown" });
  assert.equal(opening.responses, [{ type: "session", session: 5 }]);
  assert.equal(codes(unknown), ["SESSION_EXPIRED"]);
});

test("if the entry at the index comes from another leader, the outcome is unknown", () => {
  const { proposals, propose, apply } = setUp();
  const client = createClient();
  proposals.handleOutcomes([appended(propose(client), 5)]);
  apply(5, 2, { type: "outcomes", outcomes: [{ type: "applied", result: DATA }] });
  assert.equal(codes(client), ["UNKNOWN_OUTCOME"]);
});

test("after a loss of leadership the outcome of pending proposals is unknown, and they get no second response", () => {
  const { proposals, propose, apply } = setUp();
  const client = createClient();
  proposals.handleOutcomes([appended(propose(client), 5)]);
  proposals.abandon();
  apply(5, 1, { type: "outcomes", outcomes: [] });
  assert.equal(codes(client), ["UNKNOWN_OUTCOME"]);
});

test("a node that is not the leader names the leader", () => {
  const { context, proposals, propose } = setUp();
  const client = createClient();
  follow(context.raft, "n2");
  connect(context, "n2");
  proposals.handleOutcomes([{ ticket: propose(client), rejection: "not-leader" }]);
  assert.equal(codes(client), ["NOT_LEADER"]);
  const [error] = client.responses;
  assert.ok(error !== undefined && "code" in error);
  assert.equal(error.details, { view: { term: 1, leader: { id: "n2", url: "ws://n2:7000" } } });
});

test("proposals are rejected with BUSY and a retry time while leadership is transferred", () => {
  const { proposals, propose } = setUp();
  const client = createClient();
  proposals.handleOutcomes([{ ticket: propose(client), rejection: "transferring" }]);
  assert.equal(codes(client), ["BUSY"]);
  assert.ok((retryAfterMs(client.responses[0]) ?? 0) > 0);
});

test("proposals count towards the limit until they are applied, whether they are in the log or not", () => {
  const { proposals, propose, apply, isFull } = setUp({ maxProposals: 2 });
  proposals.handleOutcomes([appended(propose(createClient()), 5)]);
  assert.not(isFull());
  propose();
  assert.ok(isFull());
  apply(5, 1, null);
  assert.not(isFull());
});

test("the bytes of proposals are limited, and released however a proposal ends", () => {
  const { proposals, propose, apply, isFull } = setUp({ maxProposalBytes: DATA.byteLength });
  const fill = (): number => {
    assert.not(isFull());
    const ticket = propose(createClient());
    assert.ok(isFull());
    return ticket;
  };
  proposals.handleOutcomes([{ ticket: fill(), rejection: "transferring" }]);
  proposals.handleOutcomes([appended(fill(), 5)]);
  apply(5, 1, null);
  proposals.handleOutcomes([appended(fill(), 6)]);
  apply(6, 2, null);
  proposals.handleOutcomes([appended(fill(), 7)]);
  proposals.abandon();
  assert.not(isFull());
});

test("entries of other leaders and outcomes of unknown tickets have no effect", () => {
  const { proposals, apply, isFull } = setUp();
  apply(5, 1, { type: "outcomes", outcomes: [] });
  proposals.handleOutcomes([appended(99, 5)]);
  assert.not(isFull());
});

test("entries of the node itself do not keep clients out, however old they are", () => {
  const { context, proposals, isFull } = setUp({ maxProposals: 1 });
  proposals.propose({ type: "tick", readings: [] });
  context.clock.advance(60_000);
  assert.not(isFull());
  assert.is(proposals.pendingCount, 1);
});

test.run();
