/** The processes of scripts/examples/orders under load, and what can happen to them. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { bootstrap } from "../../../src/index.ts";
import { command, POLL_MS, Running } from "../../end-to-end/cluster.ts";
import { Carrier, type Shipment } from "./carrier.ts";
import { Load, PAY_WITHIN_MS, type Server } from "./load.ts";

const PROGRAM = path.join(import.meta.dirname, "program.ts");

export type Version = "v1" | "v2";

/** Fixed nodes restart in their places. Otherwise a new process starts before the old one stops. */
export type Setup = "peers" | "discover" | "one host";

export interface Instance extends Server {
  readonly version: Version;
  readonly nodePort: number;
  readonly running: Running;
}

export class Shop {
  /** The processes that the test has not ended, oldest first. */
  readonly instances = new Set<Instance>();
  readonly #setup: Setup;
  readonly #firstPorts: readonly number[];
  readonly #folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  readonly #carrier = new Carrier();
  readonly #load = new Load();
  readonly #started: Instance[] = [];
  /** The length of the log of each process at the end of the last fault. */
  #orderlyFrom = new Map<Instance, number>();
  #onCrash = (_error: Error): void => {};

  private constructor(setup: Setup, ports: readonly number[]) {
    this.#setup = setup;
    this.#firstPorts = ports;
  }

  /** Runs a test with three processes of version 1, with which it also has to end. Returns a summary. */
  static async run(setup: Setup, body: (shop: Shop) => Promise<void>): Promise<string> {
    const shop = new Shop(setup, await freePorts(3));
    const crashed = new Promise<never>((_, reject) => {
      shop.#onCrash = reject;
    });
    try {
      return await Promise.race([crashed, shop.#run(body)]);
    } catch (error) {
      for (const { name, running } of shop.#started) if (running.errors) console.error(`${name}: ${running.errors}`);
      throw error;
    } finally {
      await shop.#close();
    }
  }

  async #run(body: (shop: Shop) => Promise<void>): Promise<string> {
    await this.#carrier.listen();
    await Promise.all(this.#firstPorts.map((port) => this.#start("v1", port)));
    if (this.#setup === "discover") await bootstrap({ discover: addressesOf(this.#firstPorts) });
    await this.#untilStockHas("v1");
    const test = async (): Promise<string> => {
      await body(this);
      this.#checkRuns();
      return this.#load.finish(this.#carrier);
    };
    return Promise.race([this.#load.run(), test()]);
  }

  async #close(): Promise<void> {
    this.#load.close();
    this.instances.clear();
    await Promise.all(this.#started.map(({ running }) => running.kill("SIGKILL")));
    this.#carrier.close();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  /** Only ready replicas survive the loss of one: their programs start before they have their votes. */
  async untilReady(): Promise<void> {
    if (this.#setup !== "discover") return;
    for (const { nodePort } of this.instances) {
      while (!(await fetch(`http://127.0.0.1:${nodePort}/readyz`)).ok) await sleep(POLL_MS);
    }
  }

  async findLeader(): Promise<Instance> {
    const leads = ({ running }: Instance): unknown =>
      running.lines.findLast(({ type }) => type === "role")?.["isLeader"];
    for (; ; await sleep(POLL_MS)) {
      const [leader, other] = [...this.instances].filter(leads);
      if (leader !== undefined && other === undefined) return leader;
    }
  }

  /** Only during `faults` may requests fail, and methods run again. Waits for the orders that they have affected. */
  async allowFailures(faults: () => Promise<unknown>): Promise<void> {
    this.#checkRuns();
    this.#load.isOrderly = false;
    await faults();
    await this.#load.untilEnded();
    this.#load.isOrderly = true;
    this.#orderlyFrom = new Map(this.#started.map((instance) => [instance, instance.running.lines.length]));
  }

  /** Kills a process just after the carrier has accepted its shipment, and starts another one. */
  async kill(instance: Instance): Promise<Shipment> {
    const { shipment } = await this.#carrier.hold(instance.name);
    this.#load.servers.delete(instance);
    this.instances.delete(instance);
    await instance.running.kill("SIGKILL");
    const next = await this.#start(instance.version, this.#setup === "peers" ? instance.nodePort : undefined);
    await this.#untilShips(next);
    return shipment;
  }

  /** Pauses a process at the same moment: until another one has repeated the request, or for a time. */
  async pause(instance: Instance, durationMs?: number): Promise<Shipment> {
    const { shipment, release } = await this.#carrier.hold(instance.name);
    this.#load.servers.delete(instance);
    instance.running.pause();
    release();
    if (durationMs !== undefined) await sleep(durationMs);
    else while (shipment.requests === 1) await sleep(POLL_MS);
    instance.running.resume();
    this.#load.servers.add(instance);
    await this.#untilShips(instance);
    return shipment;
  }

  /** Replaces a process, which gets SIGTERM while it waits for the carrier. Resolves when the new one runs orders. */
  async replace(old: Instance, version: Version): Promise<Instance> {
    const early = this.#setup === "peers" ? null : await this.#start(version);
    this.#load.servers.delete(old);
    await Promise.all(old.requests);
    const { release } = await this.#carrier.hold(old.name);
    this.instances.delete(old);
    await Promise.all([old.running.kill("SIGTERM"), old.running.text(/stopping/).then(release)]);
    assert.equal(await old.running.exited, { code: 0, signal: null }, old.name);
    const next = early ?? (await this.#start(version, old.nodePort));
    await this.#untilShips(next);
    return next;
  }

  /** Replaces all processes of the other version, one after the other. */
  async deploy(version: Version): Promise<void> {
    for (const old of [...this.instances]) if (old.version !== version) await this.replace(old, version);
    await this.#untilStockHas(version);
  }

  async #untilStockHas(version: Version): Promise<void> {
    await this.#load.untilStock(([shelf]) => (shelf?.released === undefined ? "v1" : "v2") === version);
  }

  async #untilShips({ name }: Instance): Promise<void> {
    (await this.#carrier.hold(name)).release();
  }

  /**
   * Checks that no method has run twice since the last fault. The exception is a call that has changed nothing: its
   * response is not saved, so on a busy host it can be gone when its caller asks again.
   */
  #checkRuns(): void {
    const lines = this.#started.flatMap((instance) =>
      instance.running.lines.slice(this.#orderlyFrom.get(instance)).map((line) => ({ line, name: instance.name })),
    );
    for (const [call, all] of Map.groupBy(lines, ({ line }) => line["call"])) {
      const runs = all
        .filter(({ line }) => line.type === "run")
        .map(({ name, line }) => `${name} (token ${line["token"]})`);
      const unchanged = all.filter(({ line }) => line.type === "unchanged").length;
      assert.ok(runs.length - unchanged <= 1, `${call} has run in ${runs.join(" and ")}`);
    }
  }

  /** Resolves when the process gets requests. */
  async #start(version: Version, givenNodePort?: number): Promise<Instance> {
    const [port = 0, newNodePort = 0] = await freePorts(2);
    const nodePort = givenNodePort ?? newNodePort;
    const name = `p${this.#started.length + 1}-${version}`;
    const env = {
      JOIN: JSON.stringify(this.#getJoinOptions(nodePort)),
      PORT: String(port),
      CARRIER_URL: this.#carrier.urlFor(name),
      PAY_WITHIN_MS: String(PAY_WITHIN_MS),
    };
    const running = new Running(...command(PROGRAM, version), env, this.#folder);
    const instance = { name, version, port, nodePort, running, requests: new Set<Promise<unknown>>() };
    this.#started.push(instance);
    this.instances.add(instance);
    void running.exited.then(() => this.instances.has(instance) && this.#onCrash(new Error(`${name} has ended`)));
    await running.text(/^http:/m);
    this.#load.servers.add(instance);
    return instance;
  }

  #getJoinOptions(nodePort: number): object {
    // On a busy host, a takeover can outlast the default lease.
    if (this.#setup === "one host") return { ttlMs: 25_000 };
    if (this.#setup === "peers") {
      const peers = Object.fromEntries(this.#firstPorts.map((port) => [`n${port}`, `ws://127.0.0.1:${port}`]));
      return { id: `n${nodePort}`, peers, dataDir: "data" };
    }
    const others = this.#firstPorts.includes(nodePort)
      ? this.#firstPorts
      : [...this.instances].map((one) => one.nodePort);
    return { discover: addressesOf(others), url: `ws://127.0.0.1:${nodePort}`, dataDir: `disk-${nodePort}` };
  }
}

const addressesOf = (ports: readonly number[]): string[] => ports.map((port) => `127.0.0.1:${port}`);
