/** A bootstrapped node starts a cluster without all configured nodes, and there is never more than one such cluster. */

import * as path from "node:path";
import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { hasCode } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { bootstrapNode } from "../../../src/server/membership/bootstrap.ts";
import { Conflicts } from "../../../src/server/membership/conflicts.ts";
import { verifyLink } from "../../../src/server/membership/verify-link.ts";
import { Watermarks } from "../../../src/server/membership/watermarks.ts";
import { IdentityFile, readIdentity } from "../../../src/storage/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { CloseCode, type Hello } from "../../../src/transport/link/index.ts";
import { createClusterId } from "../../../src/transport/protocol/cluster-id.ts";
import { codeOf } from "../../os/code-of.ts";
import { CLUSTER, type Nodes, withNodes } from "../../support/nodes.ts";
import { helloOf } from "../../support/peers.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { createContext } from "../context.ts";

const test = virtualSuite("node: bootstrap");

const folderOf = (cluster: Nodes, id: string): string => path.join(cluster.folder, id);

const bootstrap = (cluster: Nodes, id: string): Promise<void> =>
  bootstrapNode({
    environment: realEnvironment,
    machine: new KeyValueMachine(),
    cluster: CLUSTER,
    id,
    members: cluster.members,
    dataDir: folderOf(cluster, id),
  });

/** Waits until these nodes are the members, and all of them vote, also one that has lost its data. */
async function waitForVoters(cluster: Nodes, ids: readonly string[]): Promise<void> {
  const client = await cluster.connect();
  for (; ; await sleep(10)) {
    const haveJoined = ids.every((id) => cluster.server(id).status().role !== "joining");
    const members = await client.cluster.members();
    if (!haveJoined) continue;
    const voters = members.flatMap(({ id, role, incarnation }) =>
      role === "voter" && incarnation !== null ? [id] : [],
    );
    if (members.length === ids.length && voters.sort().join() === ids.join()) return;
  }
}

/** The time in which a node that could lead would have been elected. */
const waitForElections = (cluster: Nodes): Promise<void> =>
  new Promise((resolve) => void setTimeout(resolve, 3 * cluster.timing.electionTimeoutMaxMs));

const isLeader = (cluster: Nodes, id: string): boolean => cluster.server(id).status().role === "leader";

test("a majority of the configured nodes starts if one of them was bootstrapped, and the others join later", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await bootstrap(cluster, "n1");
    await cluster.startServer("n1");
    const { status } = await fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/readyz`);
    assert.is(status, 503);
    await waitForElections(cluster);
    assert.not(isLeader(cluster, "n1"), "one of three nodes is not a majority");
    await cluster.startServer("n2");
    const client = await cluster.connect();
    await client.put("a", "1");
    await waitForVoters(cluster, ["n1", "n2"]);
    await cluster.startServer("n3");
    await waitForVoters(cluster, ["n1", "n2", "n3"]);

    // The options of a start are the same after a disk was lost.
    await cluster.stop("n1");
    await cluster.wipe("n1");
    await cluster.startServer("n1");
    await cluster.eventsOf("n1").when("the way back", ({ type }) => type === "joining");
    await waitForVoters(cluster, ["n1", "n2", "n3"]);
    await cluster.stop("n2");
    assert.is((await client.get("a"))?.value, "1");
    await cluster.stop("n3");
    await Promise.all(["n2", "n3"].map((id) => cluster.startServer(id)));
    assert.is((await client.get("a"))?.value, "1");
  }));

test("nodes that wait in their first start join the one that is bootstrapped, also if it has waited with them", () =>
  withNodes({ nodes: 4 }, async (cluster) => {
    await Promise.all(["n1", "n2", "n3"].map((id) => cluster.startServer(id)));
    await waitForElections(cluster);
    assert.not(["n1", "n2", "n3"].some((id) => isLeader(cluster, id)));
    await cluster.stop("n1");
    await bootstrap(cluster, "n1");
    await cluster.startServer("n1");
    await waitForVoters(cluster, ["n1", "n2", "n3"]);
  }));

test("if two nodes were bootstrapped by mistake, one cluster starts, and the other node says what to do", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    for (const id of ["n1", "n2"]) await bootstrap(cluster, id);
    await cluster.startServers();
    const leader = await cluster.leader();
    const other = leader === "n1" ? "n2" : "n1";
    await waitForVoters(cluster, [leader, "n3"].sort());
    const rejected = await cluster.eventsOf(other).when("a rejected link", ({ type }) => type === "link-rejected");
    assert.match(rejected.type === "link-rejected" ? rejected.reason : "", /stop the wrong cluster/);
    await waitForElections(cluster);
    assert.not(isLeader(cluster, other));
    await cluster.stop(other);
    await cluster.wipe(other);
    await cluster.startServer(other);
    await waitForVoters(cluster, ["n1", "n2", "n3"]);
  }));

test("a member that has lost its data and is bootstrapped by mistake does not start a second cluster", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    await cluster.stop("n1");
    await cluster.wipe("n1");
    await bootstrap(cluster, "n1");
    await cluster.startServer("n1");
    await cluster.eventsOf("n1").when("a rejected link", ({ type }) => type === "link-rejected");
    await waitForElections(cluster);
    assert.not(isLeader(cluster, "n1"));
    assert.is((await client.get("a"))?.value, "1");
  }));

/** Returns a function that verifies the link to a node for n1, and the clusters that n1 has restarted to join. */
function createVerifier(identity: IdentityFile, options?: Parameters<typeof createContext>[0]) {
  const context = createContext(options);
  Object.assign(context.raft, { term: 0 });
  const joined: string[] = [];
  const system = {
    ...context.system,
    adoptClusterId: (clusterId: string) => identity.adoptClusterId(clusterId),
    joinExisting: (clusterId: string) => void joined.push(clusterId),
  };
  const conflicts = new Conflicts(context, new Watermarks(context));
  const verify = async (name: string, changes: Partial<Hello>): Promise<number | undefined> => {
    const url = `ws://${name}:7000`;
    const hello = helloOf(name, { url, ...changes });
    return (await verifyLink({ ...context, identity, system }, conflicts, hello, url))?.code;
  };
  return { verify, joined };
}

test("a node in its first start joins no bootstrapped node that it knows with earlier data", async () => {
  const environment = { ...realEnvironment, disk: new MemoryDisk(["n1"]) };
  const founders = ["n1", "n2", "n3"].map((id) => ({ id, url: `ws://${id}:7000`, priority: 0 }));
  const identity = await IdentityFile.open(environment, "n1", CLUSTER, "n1", founders);
  await identity.registerMember("n3", "earlier data");
  const { verify, joined } = createVerifier(identity);
  assert.is(await verify("n3", { clusterId: "c1", incarnation: "new data" }), CloseCode.wrongCluster);
  assert.equal(joined, []);
  assert.is(await verify("n3", { clusterId: "c1", incarnation: "earlier data" }), CloseCode.goingAway);
  assert.equal(joined, ["c1"]);
});

test("a node that has joined one cluster accepts no node of another", async () => {
  const environment = { ...realEnvironment, disk: new MemoryDisk(["n1"]) };
  const { verify } = createVerifier(await IdentityFile.open(environment, "n1", CLUSTER, "n1", []));
  assert.is(await verify("n2", { clusterId: "c1" }), CloseCode.duplicate);
  assert.is(await verify("n2", { clusterId: "c1" }), undefined);
  assert.is(await verify("n3", { clusterId: "c2" }), CloseCode.wrongCluster);
});

test("a node stays with a bootstrapped cluster, also if its joinUrls lead to another one", async () => {
  const environment = { ...realEnvironment, disk: new MemoryDisk(["n1"]) };
  const identity = await IdentityFile.open(environment, "n1", CLUSTER, "n1", []);
  const { verify } = createVerifier(identity, { joinUrls: ["ws://n2:7000", "ws://n3:7000"] });
  const clusterId = createClusterId(environment.random, []);
  assert.is(await verify("n2", { clusterId }), CloseCode.duplicate);
  assert.is(await verify("n2", { clusterId }), undefined);
  assert.is(await verify("n3", { clusterId: "c2" }), CloseCode.wrongCluster);
});

test("a node is not bootstrapped twice, nor if it has been a member or is not configured", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await (await cluster.connect()).put("a", "1");
    assert.is(await codeOf(bootstrap(cluster, "n1")), "DATA_LOCKED");
    await cluster.stop("n1");
    const error = await bootstrap(cluster, "n1").catch((thrown: unknown) => thrown);
    assert.ok(hasCode(error, "INVALID_ARGUMENT") && error.message.endsWith("do not bootstrap again."));
    await cluster.wipe("n1");
    await bootstrap(cluster, "n1");
    const identity = await readIdentity(realEnvironment.disk, folderOf(cluster, "n1"));
    assert.is(await codeOf(bootstrap(cluster, "n1")), "INVALID_ARGUMENT");
    assert.equal(await readIdentity(realEnvironment.disk, folderOf(cluster, "n1")), identity);
    assert.is(await codeOf(bootstrap(cluster, "n2")), "CONFIG_INVALID");
    await cluster.startServer("n1");
    await (await cluster.connect()).put("a", "1");
  }));

test.run();
