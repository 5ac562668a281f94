/** Failures of etcd's members and of the connections to them. */

// @full-tier

import { once } from "node:events";
import { createServer, connect as openSocket, type Server, type Socket } from "node:net";
import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { connect, type EtcdClient, type LeaderContext } from "../../../src/backends/etcd/index.ts";
import { nextOf, whenAborted } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("etcd: failures");
const SLOW = { timeoutMs: 90_000 };

/** Forwards connections to a member of etcd until it is closed. */
class Forwarder {
  readonly url: string;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  /** Drops the responses of etcd. */
  isSilent = false;

  private constructor(target: string, port: number) {
    this.url = `http://127.0.0.1:${port}`;
    this.#server = createServer((client) => {
      const member = openSocket(Number(new URL(target).port), "127.0.0.1");
      for (const socket of [client, member]) {
        this.#sockets.add(socket);
        socket.on("error", () => {});
        socket.once("close", () => {
          this.#sockets.delete(socket);
          client.destroy();
          member.destroy();
        });
      }
      client.on("data", (bytes) => member.write(bytes));
      member.on("data", (bytes) => {
        if (!this.isSilent) client.write(bytes);
      });
    });
  }

  static async start(target: string): Promise<Forwarder> {
    const [port = 0] = await freePorts(1);
    const forwarder = new Forwarder(target, port);
    await once(forwarder.#server.listen(port, "127.0.0.1"), "listening");
    return forwarder;
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}

if (NO_ETCD !== null) test.skipSlow("failures of etcd", NO_ETCD);
else {
  test.slow(
    "no two clients have a live signal for a lock or for runSingleton while etcd's leaders are killed",
    async () => {
      await using cluster = await EtcdCluster.start(3);
      const clients = await Promise.all([1, 2, 3, 4].map(() => connect({ nodes: cluster.urls, prefix: "kill/" })));
      const ended = new AbortController();
      const grants = { lock: 0, run: 0 };
      const live = new Map<"lock" | "run", AbortSignal>();
      const hold = async (kind: "lock" | "run", signal: AbortSignal): Promise<void> => {
        assert.is(live.get(kind)?.aborted ?? true, true, `two holders: ${kind}`);
        live.set(kind, signal);
        grants[kind]++;
        await Promise.race([whenAborted(signal), new Promise((resolve) => setTimeout(resolve, 100))]);
      };
      const useLocks = async (client: EtcdClient): Promise<void> => {
        while (!ended.signal.aborted) {
          const lock = await client.lock("door", { ttlMs: 3_000 });
          await hold("lock", lock.signal);
          await lock.release();
        }
      };
      const useElections = async (client: EtcdClient): Promise<void> => {
        const run = ({ signal }: LeaderContext): Promise<boolean> => hold("run", signal).then(() => true);
        while (!ended.signal.aborted) await client.runSingleton("job", run, { ttlMs: 2_000 });
      };
      const all = clients.flatMap((client) => [useLocks(client), useElections(client)]);
      const failed = Promise.all(all);
      for (let i = 0; i < 3; i++) {
        const leader = await cluster.leader();
        await cluster.kill(leader);
        await Promise.race([cluster.leader(), failed]);
        const before = { ...grants };
        while (grants.lock < before.lock + 5 || grants.run < before.run + 5) {
          await Promise.race([failed, new Promise((resolve) => setTimeout(resolve, 50))]);
        }
        await cluster.restart(leader);
      }
      ended.abort();
      await failed;
      await Promise.all(clients.map((client) => client.close()));
    },
    SLOW,
  );

  test.slow(
    "the signal of a disconnected holder is aborted before another client gets the lock",
    async () => {
      await using cluster = await EtcdCluster.start(3);
      const forwarders = await Promise.all(cluster.urls.map((url) => Forwarder.start(url)));
      const disconnected = await connect({ nodes: forwarders.map(({ url }) => url), prefix: "cut/" });
      const other = await connect({ nodes: cluster.urls, prefix: "cut/" });
      const first = await disconnected.lock("door", { ttlMs: 2_000 });
      const next = other.lock("door", { ttlMs: 2_000 });
      for (const forwarder of forwarders) forwarder.close();
      const second = await next;
      assert.not(first.isHeld);
      assert.ok(second.fencingToken > first.fencingToken);
      assert.is(((await whenAborted(first.signal)) as { code: string }).code, "LOST");
      await Promise.all([disconnected.close(), other.close()]);
    },
    SLOW,
  );

  test.slow(
    "a write whose response is lost fails with UNKNOWN_OUTCOME and is not repeated, and other calls continue with another member",
    async () => {
      await using cluster = await EtcdCluster.start(3);
      const [first, ...others] = await Promise.all(cluster.urls.map((url) => Forwarder.start(url)));
      assert.ok(first);
      const client = await connect({ nodes: [first.url], prefix: "lost/", timeoutMs: 1_000 });
      await client.increment("n");
      first.isSilent = true;
      assert.is(await codeOf(client.put("n", 7)), "UNKNOWN_OUTCOME");
      assert.is(await codeOf(client.get("n")), "TIMEOUT");
      first.isSilent = false;
      assert.equal([(await client.get("n"))?.value, (await client.get("n"))?.value], [7, 7]);
      first.close();
      assert.is(await codeOf(client.get("n")), "TIMEOUT");
      assert.is(await codeOf(client.put("n", 8)), "TIMEOUT", "nothing was sent");
      const all = await connect({ nodes: [first.url, ...others.map(({ url }) => url)], prefix: "lost/" });
      for (let i = 0; i < 3; i++) assert.is((await all.increment("n")).value, 8 + i);
      for (const forwarder of others) forwarder.close();
      await Promise.all([client.close(), all.close()]);
      assert.is(await codeOf(client.put("n", 8)), "CLOSED");
    },
    SLOW,
  );

  test.slow(
    "a watch and other calls continue with another member if the process of theirs is paused",
    async () => {
      await using cluster = await EtcdCluster.start(3);
      const leader = await cluster.leader();
      const [follower = "", last = ""] = cluster.urls.filter((url) => url !== leader);
      await using other = await connect({ nodes: [leader], prefix: "paused/" });
      // Each client begins with a random member.
      const nodes = [follower, last];
      const clients = await Promise.all(Array.from({ length: 6 }, () => connect({ nodes, prefix: "paused/" })));
      const changes = clients.map((client) => client.watchPrefix("k", { fromRevision: 1 }));
      await other.put("k", "1");
      for (const watch of changes) await nextOf(watch);
      const next = changes.map(nextOf);
      cluster.pause(follower);
      const { revision } = await other.put("k", "2");
      for (const change of await Promise.all(next)) assert.is(change.revision, revision);
      for (const client of clients) assert.is((await client.get("k"))?.value, "2");
      await Promise.all(clients.map((client) => client.close()));
    },
    SLOW,
  );
}

test.run();
