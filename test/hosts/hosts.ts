/**
 * Hosts for tests. Like a container, each has an address, a host name and process ids of its own.
 *
 * The test itself also runs in namespaces. When its process ends, even by SIGKILL, the kernel removes all hosts with their
 * processes and files.
 */

import { execFileSync, spawnSync } from "node:child_process";
import { closeSync, openSync, writeSync } from "node:fs";
import { type Command, command, Running } from "../end-to-end/cluster.ts";
import { IS_QUICK_RUN, type Suite, suite } from "../support/suite.ts";

/** Set in the process that runs the tests. */
const INSIDE = "CONCLAVE_TEST_HOSTS";
/** The process ends this long after the last test. */
const MAX_EXIT_MS = 5_000;
const NETWORK = "10.77.0";
const NAMES_FILE = "/run/hosts";
/** Packets to this address are lost, because no host has it. */
const UNUSED_MAC = "02:00:00:00:00:00";

const ENTER_NAMESPACES = [
  ...(process.getuid?.() === 0 ? [] : ["unshare", "--map-root-user"]),
  "setpriv",
  "--pdeathsig",
  "KILL",
  "unshare",
  "--net",
  "--mount",
  "--uts",
  "--pid",
  "--fork",
  "--kill-child",
  "--mount-proc",
];
const CREATE_NETWORK = `
  mount -t tmpfs tmpfs /run
  echo 127.0.0.1 localhost > ${NAMES_FILE}
  mount --bind ${NAMES_FILE} /etc/hosts
  ip link set lo up
  # Without an address of its own, the bridge changes it when hosts are added, and packets to the test are lost.
  ip link add name lan address 02:00:00:00:00:01 type bridge
  ip address add ${NETWORK}.254/24 dev lan
  ip link set lan up
  exec "$@"`;

function runInNamespaces(program: readonly string[], stdio: "inherit" | "pipe"): ReturnType<typeof spawnSync> {
  const [file = "", ...args] = [...ENTER_NAMESPACES, "sh", "-ec", CREATE_NETWORK, "sh", ...program];
  return spawnSync(file, args, { stdio, env: { ...process.env, [INSIDE]: "yes", TMPDIR: "/run" } });
}

/**
 * Returns a suite whose slow tests can create hosts. They are skipped on systems that do not allow it.
 *
 * @param prepare does what needs the real network, and returns environment variables for the tests
 */
export function hostSuite(title: string, prepare = async (): Promise<object> => ({})): Suite {
  const test = suite(title);
  if (IS_QUICK_RUN) return test;
  if (process.env[INSIDE] !== undefined) {
    // A test that has exceeded its time limit may still run.
    test.after(() => void setTimeout(() => process.exit(1), MAX_EXIT_MS).unref());
    return test;
  }
  const { status, stderr, error } = runInNamespaces(["true"], "pipe");
  if (status !== 0) {
    const reason = `needs iproute2 and the right to create namespaces: ${error?.message ?? String(stderr).trim()}`;
    const skip = (name: string): void => test.skipSlow(name, reason);
    return Object.assign(test, { slow: skip, full: skip });
  }
  const run = async (): Promise<void> => {
    Object.assign(process.env, await prepare());
    const [runtime, args] = command(process.env["CONCLAVE_TEST_FILE"] ?? process.argv[1] ?? "");
    process.exitCode = runInNamespaces([runtime, ...args], "inherit").status ?? 1;
  };
  return Object.assign(test, { run });
}

/** The network card of a host, or of the test itself. */
interface Card {
  /** Null for the test itself. */
  readonly namespace: string | null;
  readonly device: string;
  readonly address: string;
}

/** The process of the test, in which clients run. */
export const TEST_HOST: Card = { namespace: null, device: "lan", address: `${NETWORK}.254` };

/** Runs commands of ip(8). */
function ip(namespace: string | null, commands: readonly string[]): void {
  const options = namespace === null ? [] : ["-n", namespace];
  execFileSync("ip", [...options, "-batch", "-"], { input: commands.join("\n") });
}

function limitRate(options: readonly string[], device: string, mbit: number): void {
  const bucket = ["tbf", "rate", `${mbit}mbit`, "burst", "8kb", "latency", "400ms"];
  execFileSync("tc", [...options, "qdisc", "replace", "dev", device, "root", ...bucket]);
}

const hosts: Host[] = [];
let lastAddress = 0;

export class Host implements Card {
  readonly namespace = `host${hosts.length + 1}`;
  readonly device = "eth0";
  #name = "";
  #address = "";

  constructor(name: string) {
    ip(null, [
      `netns add ${this.namespace}`,
      `link add name ${this.namespace} type veth peer name eth0 netns ${this.namespace}`,
      `link set ${this.namespace} master lan up`,
    ]);
    // Without an IPv6 address, because Chromium aborts its requests when such an address appears after a second.
    ip(this.namespace, ["link set lo up", "link set eth0 addrgenmode none", "link set eth0 up"]);
    hosts.push(this);
    this.move(name);
  }

  get name(): string {
    return this.#name;
  }

  get address(): string {
    return this.#address;
  }

  /** Changes the address, and the name that others resolve to it. */
  move(name: string): void {
    this.#name = name;
    this.#address = `${NETWORK}.${++lastAddress}`;
    ip(this.namespace, ["address flush dev eth0", `address add ${this.#address}/24 dev eth0`]);
    // The hosts of an earlier test may have had the same names.
    const addresses = new Map(hosts.map((host) => [host.name, host.address]));
    const names = [...addresses].map(([host, address]) => `${address} ${host}\n`);
    // In one step and with a constant length, because processes may read the file at any time.
    const file = openSync(NAMES_FILE, "r+");
    writeSync(file, `127.0.0.1 localhost\n${names.join("")}`.padEnd(4_000), 0);
    closeSync(file);
  }

  /** From now on, nothing responds at its address. */
  unplug(): void {
    ip(this.namespace, ["link set eth0 down"]);
  }

  /** From now on, its connections to these hosts fail at once, as those to a private network do. */
  removeRoutes(others: readonly Card[]): void {
    const routes = others.map(({ address }) => `route add unreachable ${address}`);
    ip(this.namespace, routes);
  }

  /** Limits the uplink of the host with a token bucket, as a router does. It drops the packets that wait for 400 ms. */
  limitUplink(mbit: number): void {
    limitRate(["-n", this.namespace], this.device, mbit);
  }

  /** Limits the other direction in the same way. */
  limitDownlink(mbit: number): void {
    limitRate([], this.namespace, mbit);
  }

  /** Returns a command that runs in the network of the host, and shares the process ids of the test. */
  enter([file, args]: Command): Command {
    return ["ip", ["netns", "exec", this.namespace, file, ...args]];
  }

  /** Starts a program, whose process id on the host is 1. */
  run([file, args]: Command, env: Readonly<Record<string, string>>, cwd?: string): Running {
    const enter = ["netns", "exec", this.namespace, "unshare", "--uts", "--pid", "--fork", "--kill-child"];
    const setName = 'hostname "$0"; exec "$@"';
    return new Running("ip", [...enter, "--mount-proc", "sh", "-ec", setName, this.#name, file, ...args], env, cwd);
  }
}

/** Drops all packets between two groups, without an error for the sender. */
export function cut(group: readonly Card[], others: readonly Card[]): void {
  const drop = (from: Card, to: readonly Card[]): void =>
    ip(
      from.namespace,
      to.map(({ address }) => `neigh replace ${address} lladdr ${UNUSED_MAC} dev ${from.device} nud permanent`),
    );
  for (const one of group) drop(one, others);
  for (const other of others) drop(other, group);
}

/** Ends all cuts. */
export function heal(): void {
  for (const { namespace, device } of [TEST_HOST, ...hosts]) ip(namespace, [`neigh flush dev ${device} nud permanent`]);
}
