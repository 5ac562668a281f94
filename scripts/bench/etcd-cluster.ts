/** A real etcd cluster on this host, in temporary folders. */

import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import type { TlsFiles } from "../../src/index.ts";
import { HttpClient } from "../../src/os/network/http.ts";
import { freePorts } from "./ports.ts";

/** Why tests with etcd are skipped, or null. */
export const NO_ETCD = spawnSync("etcd", ["--version"]).status === 0 ? null : "this host has no etcd";

const START_TIMEOUT_MS = 20_000;

/** The etcd processes. They are killed when this process exits, in case a test did not close its cluster. */
const running = new Set<ChildProcess>();
process.once("exit", () => {
  for (const member of running) member.kill("SIGKILL");
});

interface Member {
  readonly url: string;
  readonly start: () => ChildProcess;
  process: ChildProcess;
}

interface Status {
  readonly leader?: string;
  readonly header?: { readonly member_id?: string };
}

export class EtcdCluster {
  readonly #folder: string;
  readonly #members: readonly Member[];
  readonly #http: HttpClient;

  private constructor(folder: string, members: readonly Member[], http: HttpClient) {
    this.#folder = folder;
    this.#members = members;
    this.#http = http;
  }

  /**
   * Starts a cluster, and waits until it has a leader.
   *
   * @param tls the certificate of the members. Their clients need a certificate from the same authority.
   */
  static async start(size: number, tls?: TlsFiles): Promise<EtcdCluster> {
    const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-etcd-"));
    const ports = await freePorts(2 * size);
    const names = Array.from({ length: size }, (_, i) => `e${i + 1}`);
    const peerUrl = (i: number): string => `http://127.0.0.1:${ports[size + i]}`;
    const { cert = "", key = "", ca = "" } = tls ?? {};
    const args =
      tls === undefined ? [] : ["--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca, "--client-cert-auth"];
    const cluster = names.map((name, i) => `${name}=${peerUrl(i)}`).join();
    const members = names.map((name, i) => {
      const url = `${tls === undefined ? "http" : "https"}://127.0.0.1:${ports[i]}`;
      const client = ["--listen-client-urls", url, "--advertise-client-urls", url];
      const peers = ["--listen-peer-urls", peerUrl(i), "--initial-advertise-peer-urls", peerUrl(i)];
      const all = ["--name", name, "--data-dir", path.join(folder, name), "--initial-cluster", cluster];
      const start = (): ChildProcess => {
        const member = spawn("etcd", [...all, ...client, ...peers, ...args], { stdio: "ignore" });
        running.add(member);
        return member.once("exit", () => running.delete(member));
      };
      return { url, start, process: start() };
    });
    const started = new EtcdCluster(folder, members, new HttpClient(tls));
    await started.leader();
    return started;
  }

  get urls(): string[] {
    return this.#members.map(({ url }) => url);
  }

  get pids(): number[] {
    return this.#members.map((member) => Number(member.process.pid));
  }

  /** Returns the URL of the leader as soon as a majority knows one. */
  async leader(): Promise<string> {
    const endMs = performance.now() + START_TIMEOUT_MS;
    while (performance.now() < endMs) {
      const statuses = await Promise.all(
        this.#members.map(({ url }) => this.request<Status>("maintenance/status", {}, url).catch(() => null)),
      );
      const leaders = statuses.flatMap((status) => (status?.leader === undefined ? [] : [status.leader]));
      const url = this.urls.find((_, i) => statuses[i]?.header?.member_id === leaders[0]);
      const isKnown = leaders.length > this.#members.length / 2 && new Set(leaders).size === 1;
      if (isKnown && url !== undefined) return url;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    throw new Error("etcd has no leader");
  }

  /** Sends a request to etcd's HTTP API. */
  async request<Response>(path: string, body: object, member = this.urls[0]): Promise<Response> {
    const signal = AbortSignal.timeout(START_TIMEOUT_MS);
    const options = { headers: {}, body: JSON.stringify(body), signal, isStream: false };
    const chunks: Uint8Array[] = [];
    for await (const chunk of await this.#http.post(new URL(`/v3/${path}`, member), options)) chunks.push(chunk);
    return JSON.parse(Buffer.concat(chunks).toString());
  }

  /** Turns on authentication, with two users: `root`, and `name`, who may use only the keys with the prefix. */
  async requireUser(name: string, password: string, prefix: string): Promise<void> {
    for (const user of ["root", name]) {
      await this.request("auth/user/add", { name: user, password });
      await this.request("auth/role/add", { name: user });
      await this.request("auth/user/grant", { user, role: user });
    }
    const [key, end] = [prefix, prefix.replace(/.$/, (last) => String.fromCharCode(last.charCodeAt(0) + 1))].map(btoa);
    await this.request("auth/role/grant", { name, perm: { permType: "READWRITE", key, range_end: end } });
    await this.request("auth/enable", {});
  }

  /** Ends a member as a crash does. */
  async kill(url: string): Promise<void> {
    const { process: child } = this.#find(url);
    if (child.exitCode !== null || child.signalCode !== null) return;
    child.kill("SIGKILL");
    await once(child, "exit");
  }

  /** Freezes the process of a member with SIGSTOP. Its connections stay open. */
  pause(url: string): void {
    this.#find(url).process.kill("SIGSTOP");
  }

  async restart(url: string): Promise<void> {
    await this.kill(url);
    const member = this.#find(url);
    member.process = member.start();
  }

  async close(): Promise<void> {
    await Promise.all(this.urls.map((url) => this.kill(url)));
    this.#http.close();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #find(url: string): Member {
    const member = this.#members.find((one) => one.url === url);
    if (member === undefined) throw new Error(`${url} is not a member`);
    return member;
  }
}
