/** Machines whose other functions than commands are broken. */

import type { JoinOptions, NodeEvent } from "../../src/index.ts";
import type { AnyMachine } from "../../src/machine/index.ts";
import { eventually } from "../support/network.ts";
import { definePlainMachine } from "../support/plain-machine.ts";
import { virtualSuite } from "../support/suite.ts";
import { type Hosts, peersOf, withHosts } from "./hosts.ts";

const test = virtualSuite("node: broken machines");

const IDS = ["a", "b", "c"];
const LONG = { timeoutMs: 60_000 };

const fail = (): never => {
  throw new Error("a bug");
};

type Till = { euros: number };

const TILL = {
  name: "till",
  state: () => ({ euros: 0 }),
  key: "clerk",
  commands: {
    add: (state: Till, { euros }: { euros: number; clerk?: string }) => (state.euros += euros),
    fail,
  },
  queries: { euros: (state: Till) => state.euros },
};
const till = definePlainMachine({ ...TILL, version: 1 });

const upgradeWith = (state: (old: Till) => Till) =>
  definePlainMachine({ ...TILL, version: 2, upgrade: { from: till, state } });

/** Returns a function that starts or restarts a member. */
function starter(hosts: Hosts, ids: readonly string[], events: NodeEvent[] = []) {
  const started = new Set<string>();
  return async (id: string, machines: readonly AnyMachine[], options: Partial<JoinOptions> = {}) => {
    if (started.delete(id)) await hosts.stop(id);
    const onEvent = (event: NodeEvent): void => void events.push(event);
    const node = await hosts.start(id, { peers: peersOf(...ids), machines, onEvent, ...options });
    started.add(id);
    return node;
  };
}

const untilReady = (hosts: Hosts, id: string): Promise<void> =>
  eventually(`${id} to be ready`, async () => (await hosts.readyz(id)) === "ok");

test(
  "a member on which an upgrade throws stops at the next comparison",
  withHosts(async (hosts) => {
    const events: NodeEvent[] = [];
    const start = starter(hosts, IDS, events);
    await Promise.all(IDS.map((id) => start(id, [till])));
    const client = await hosts.client(...IDS);
    await client.machine(till).add({ euros: 1 }, LONG);
    for (const id of IDS) {
      await start(id, [upgradeWith(id === "a" ? fail : (old) => old)]);
      await untilReady(hosts, id);
      if (id === "b") await client.cluster.transferLeadership("b", LONG);
    }
    await eventually("the upgrade to fail", () => events.some(({ type }) => type === "machine-failed"));
    await client.cluster.compareStates(LONG);
    await eventually("a to stop", () => hosts.failureOf("a") === "DIVERGED");
  }),
);

test.run();
