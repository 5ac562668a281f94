/** The activation of state machines and protocol versions. */

import * as assert from "uvu/assert";
import { MachineActivation } from "../../src/server/machine-activation.ts";
import { PROTOCOL_VERSIONS } from "../../src/transport/link/index.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";
import { suite } from "../support/suite.ts";
import { connect, createContext, createPeer } from "./context.ts";

const test = suite("node: machine activation");

test("a node sends its machines again when a peer first sends its own, in case the peer has dropped them", () => {
  const context = createContext({ machine: { supported: () => [{ name: "bank", versions: [1], active: null }] } });
  const activation = new MachineActivation(context, {} as never);
  const peer = createPeer("n2");
  const machines = { type: "machines", machines: [{ name: "bank", versions: [1] }] };
  activation.handleLinkUp(peer);
  assert.equal(peer.messages, [machines]);
  activation.handleVersions(peer, []);
  activation.handleVersions(peer, []);
  assert.equal(peer.messages, [machines, machines], "once");
});

test("a machine is upgraded once all members were connected, and a new one starts without those that never were", () => {
  const machines = [
    { name: "bank", versions: [2, 1], active: 1 },
    { name: "mail", versions: [1], active: null },
  ];
  const context = createContext({ machine: { supported: () => machines } });
  const activation = new MachineActivation(context, {} as never);
  const connectMember = (id: string): void => {
    for (const peer of connect(context, id)) activation.handleVersions(peer, machines);
  };
  connectMember("n2");
  assert.equal(activation.getDue(), [{ name: "mail", version: 1 }], "n3 may still have the old program");
  connectMember("n3");
  assert.equal(activation.getDue(), [{ name: "bank", version: 2 }]);
});

test("a protocol version is activated once all members are connected and speak it", () => {
  const present = { ...PROTOCOL_VERSIONS };
  const next = { ...present, highest: present.highest + 1 };
  const due = [{ name: "", version: next.highest }];
  const context = createContext({ members: ["n1", "n2", "n3"] });
  const activation = new MachineActivation(context, {} as never);
  const connectWith = (id: string, versions: typeof present): void => {
    for (const { hello } of connect(context, id)) Object.assign(hello, { versions });
  };
  Object.assign(PROTOCOL_VERSIONS, next); // This node runs the next release.
  try {
    connectWith("n2", next);
    assert.equal(activation.getDue(), [], "n3 is not connected");
    connectWith("n3", present);
    assert.equal(activation.getDue(), [], "n3 has the previous release");
    connectWith("n3", next);
    assert.equal(activation.getDue(), due);
    assert.equal(activation.getDue(), [], "it is already proposed");
    activation.resetProposals();
    assert.equal(activation.getDue(), due, "the proposal may be lost with its leader");
    context.replicated.apply(1, encodeEntryData({ type: "activate", name: "", version: next.highest }));
    activation.resetProposals();
    assert.equal(activation.getDue(), [], "it is active");
  } finally {
    Object.assign(PROTOCOL_VERSIONS, present);
  }
});

test.run();
