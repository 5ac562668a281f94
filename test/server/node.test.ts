/** The node actor with a real log. The test delivers each message, and nothing is sent. */

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { ReplicatedState } from "../../src/machine/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createConfiguration, createRaft, logIndex, term } from "../../src/raft/index.ts";
import type { NodeDelivery, WakeUp } from "../../src/server/delivery-handler.ts";
import { Recorder } from "../../src/server/monitoring/recorder.ts";
import { NodeActor } from "../../src/server/node.ts";
import { Recovery } from "../../src/server/recovery.ts";
import { SnapshotStore, Wal } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import type { MailboxContext, Peer } from "../../src/transport/actor-system/index.ts";
import { encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { suite } from "../support/suite.ts";
import { createContext, createPeer } from "./context.ts";

const MEMBERS = ["n1", "n2", "n3"].map((id) => ({ id, url: `ws://${id}:7000` }));

async function startNode(): Promise<{ readonly node: NodeActor; deliver(delivery: NodeDelivery): void }> {
  const disk = new MemoryDisk(["/n1"]);
  const start = { index: logIndex(0), term: term(0), configuration: createConfiguration(MEMBERS) };
  const recovery = new Recovery(start, DEFAULT_LIMITS.maxLogCacheBytes);
  const { clock } = realEnvironment;
  const { maxSegmentBytes } = DEFAULT_LIMITS;
  const wal = await Wal.open(disk, "/n1", { clock, salt: 1, maxSegmentBytes, reserveBytes: 0 }, recovery);
  const actor: MailboxContext<WakeUp> = {
    ref: () => {
      throw new Error("nothing is sent in this test");
    },
    keepLink: () => () => {},
    watch: () => {},
    post: () => {},
  };
  const config = {
    id: "n1",
    incarnation: "n1",
    maxClockDrift: null,
    heartbeatMs: 60_000,
    electionTimeoutMinMs: 600_000,
    electionTimeoutMaxMs: 900_000,
    earlyElectionDelayMaxMs: 600_000,
    maxAppendBytes: 1_024,
    maxAppendsInFlight: 1,
    maxAppendBytesInFlight: 1_024,
    maxLogCacheBytes: 1_024,
  };
  const resources = {
    clock,
    limits: DEFAULT_LIMITS,
    cluster: "test",
    url: "ws://n1:7000",
    directories: [],
    configured: [],
    joinUrls: [],
    hasJoinOption: false,
    discovery: null,
    shared: null,
    getVersionOfProcesses: () => Number.POSITIVE_INFINITY,
    getDiskSpace: async () => null,
    ifLocked: (run: () => void) => run(),
    rejectSecrets: () => {},
    softStates: [],
    handover: new Map(),
    raft: createRaft(config, { ...recovery.recovered, isAdmitted: true }, clock.nowMs(), 1),
    replicated: new ReplicatedState(new KeyValueMachine(), () => {}),
    wal,
    store: await SnapshotStore.open(disk, "/n1", { salt: 1 }),
    identity: createContext().identity,
    onEvent: () => {},
    recorder: new Recorder(clock),
    random: realEnvironment.random,
    system: createContext().system,
  };
  const node = new NodeActor(actor, resources, (error) => {
    throw error;
  });
  return { node, deliver: (delivery) => void node.behaviour([delivery]) };
}

function heartbeat(peer: Peer, inTerm: number): NodeDelivery {
  const packed = encodeMessage({ type: "heartbeat", term: term(inTerm), round: 1, commitIndex: logIndex(0) });
  return { type: "message", message: { type: "raft", packed }, sender: { name: "node", peer }, responder: null };
}

const test = suite("node: actor");

test("a node handles the messages of a member's new process, and not those of its earlier one", async () => {
  const { node, deliver } = await startNode();
  const [before, after] = ["before", "after"].map((process) => createPeer("n2", { process }));
  assert.ok(before !== undefined && after !== undefined);
  const { url } = before.hello;
  deliver({ type: "link", up: true, url, peer: before });
  deliver(heartbeat(before, 3));
  assert.is(node.reports.status().term, 3);
  deliver({ type: "link", up: true, url, peer: after });
  deliver(heartbeat(before, 5));
  assert.is(node.reports.status().term, 3, "a late message of the earlier process has no effect");
  deliver({ type: "link", up: false, url, peer: before });
  assert.is(node.reports.status().links["n2"], true, "the end of the old link does not end the new one");
  deliver(heartbeat(after, 4));
  assert.is(node.reports.status().term, 4);
  node.controls.stop();
});

test.run();
