/** Figure 8 of the paper: why a leader does not count the replicas of an entry of an earlier term (5.4.2). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";

const test = suite("raft: Figure 8");

const SERVERS = ["S1", "S2", "S3", "S4", "S5"];

/** Plays the figure up to (c): S1 leads term 4 and knows that a majority has entry 2, which is of term 2. */
function upToC(): Cluster {
  // Each AppendEntries has one entry, so that entry 2 can arrive without entry 3.
  const cluster = new Cluster(SERVERS, Object.fromEntries(SERVERS.map((id) => [id, { log: [1] }])), {
    maxAppendBytes: 1,
  });

  // (a) S1 is the leader of term 2 and replicates entry 2 only to S2.
  electOnly(cluster, "S1");
  cluster.deliver("S1", "S2");
  assert.equal(cluster.at("S2").terms, [1, 2]);

  // (b) S1 crashes. S5 is elected in term 3 by S3, S4 and itself, and appends a different entry 2.
  cluster.crash("S1");
  cluster.crash("S2");
  electOnly(cluster, "S5");
  assert.equal(cluster.at("S5").durableTerms, [1, 3]);

  // (c) S5 crashes. S1 restarts, is elected in term 4, and continues to replicate entry 2.
  cluster.crash("S5");
  cluster.restart("S1");
  cluster.restart("S2");
  electOnly(cluster, "S1");
  assert.is(cluster.at("S1").raft.term, 4);
  for (const follower of ["S3", "S4"]) {
    cluster.deliver("S1", follower); // The follower has no entry 2 and rejects entry 3.
    cluster.deliver(follower, "S1");
    cluster.deliver("S1", follower); // Entry 2.
    assert.equal(cluster.at(follower).durableTerms, [1, 2]);
    cluster.deliver(follower, "S1");
  }
  return cluster;
}

/** Elects a leader, without delivering its AppendEntries. */
function electOnly(cluster: Cluster, id: string): void {
  const candidate = cluster.at(id);
  // The first election may only tell the candidate the current term. It then wins the second one.
  for (let tries = 0; candidate.role !== "leader" && tries < 2; tries++) {
    cluster.startElection(id);
    for (const other of [...SERVERS, ...SERVERS, ...SERVERS, ...SERVERS]) {
      if (candidate.role !== "leader" && !cluster.deliver(id, other)) cluster.deliver(other, id);
    }
  }
  assert.is(candidate.role, "leader", id);
  for (const other of SERVERS) {
    while (cluster.queuedMessages(id, other)[0]?.type === "request-vote") cluster.deliver(id, other);
    cluster.drop(other, id);
  }
}

test("(c) an entry of an earlier term is not committed, although a majority has it", () => {
  const cluster = upToC();
  const replicas = cluster.servers.filter((server) => server.disk.entries[1]?.term === 2);

  assert.is(replicas.length, 4);
  assert.is(cluster.at("S1").raft.commitIndex, 0);
});

test("(d) a server without this entry of an earlier term can still be elected, and overwrites it", () => {
  const cluster = upToC();
  cluster.crash("S1");
  cluster.restart("S5");
  cluster.startElection("S5");
  cluster.deliverAll(); // The first election only tells S5 the current term, 4.
  cluster.elect("S5");

  for (const server of cluster.running) assert.equal(server.terms.slice(0, 2), [1, 3], server.id);
});

test("(e) once a majority has an entry of the current term, all entries before it are committed", () => {
  const cluster = upToC();
  cluster.deliver("S1", "S3");
  cluster.deliver("S3", "S1");
  assert.is(cluster.at("S1").raft.commitIndex, 0, "S1 and S3 have entry 3");

  cluster.deliver("S1", "S2");
  cluster.deliver("S2", "S1");
  assert.is(cluster.at("S1").raft.commitIndex, 3, "S1, S2 and S3 have entry 3");

  // S5 can no longer be elected, because the logs of S2 and S3 are more up-to-date.
  cluster.crash("S1");
  cluster.restart("S5");
  cluster.startElection("S5");
  cluster.deliverAll();
  cluster.startElection("S5");
  cluster.deliverAll();
  assert.is.not(cluster.at("S5").role, "leader");
});

test.run();
