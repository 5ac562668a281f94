/** The slow links of a run, and a check of the data that crosses them. */

import type { Network, Socket, SocketHandlers } from "../../../src/base/environment.ts";
import { Bottleneck } from "../engine/connection.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import type { ReportViolation } from "../invariants.ts";

const MBITS = [0.5, 0.5, 1, 2, 5];
/** A rate limiter lets this many bytes pass at full speed after a pause. */
const BURST_BYTES = [0, 0, 4_000, 16_000];
const MAX_DELAY_MS = 100;
const TAG = /<value \d+>/g;
const TAG_START = "<".charCodeAt(0);
const DECODER = new TextDecoder();

/**
 * - `nodes`: each node has one uplink for its links to the other nodes. Clients are close to all nodes.
 * - `clients`: all clients share one uplink and one downlink. The nodes are close to each other.
 * - `hosts`: each host has one uplink for all its links.
 */
export type Layout = "nodes" | "clients" | "hosts";

/** The guide's bandwidth for an uplink that was fast before, for each follower. */
export const SUDDEN_MBIT = 0.25;

/** Makes links slow for the rest of the run. Returns a description. */
export function slowDown(
  network: SimulatedNetwork,
  prng: Prng,
  layout: Layout,
  { nodes, clients }: Record<"nodes" | "clients", readonly string[]>,
  minMbit: number,
): string {
  const mbit = Math.max(prng.pick(MBITS), minMbit);
  const [burstBytes, delayMs] = [prng.pick(BURST_BYTES), prng.between(1, MAX_DELAY_MS)];
  const share = (senders: readonly string[], receivers: readonly string[]): void => {
    const bottleneck = new Bottleneck(mbit * 125, burstBytes);
    for (const from of senders) {
      for (const to of receivers) {
        network.route(from, to).bottleneck = bottleneck;
        network.slowDown(from, to, { delayMs });
      }
    }
  };
  const hosts = layout === "nodes" ? nodes : [...nodes, ...clients];
  if (layout !== "clients") for (const host of hosts) share([host], hosts);
  else {
    share(clients, nodes);
    share(nodes, clients);
  }
  return `${layout}: ${mbit} Mbit/s, bursts of ${burstBytes} bytes, round trips of ${Math.round(2 * delayMs)} ms`;
}

/** Gives each link between two of these hosts this bandwidth, which it shares with no other link. */
export function limitEachLink(network: SimulatedNetwork, hosts: readonly string[], bytesPerMs: number): void {
  for (const from of hosts) for (const to of hosts) network.route(from, to).bottleneck = new Bottleneck(bytesPerMs, 0);
}

export const toValue = (number: number, bytes: number): string => `<value ${number}>`.padEnd(bytes, ".");

/** Creates large values, and checks that none of them crosses a connection twice in one direction. */
export class LargeValues {
  /** False once a node has restarted, because a snapshot has the current value and the history of a key. */
  isChecked = true;
  readonly #report: ReportViolation;
  #count = 0;

  constructor(report: ReportViolation) {
    this.#report = report;
  }

  nextNumber(): number {
    return ++this.#count;
  }

  create(bytes: number): string {
    return toValue(this.nextNumber(), bytes);
  }

  observe(host: string, network: Network): Network {
    const observe = <H extends Pick<SocketHandlers, "onMessage">>(sent: Set<string>, handlers: H): H => ({
      ...handlers,
      onMessage: (message: Uint8Array) => {
        // A client repeats its requests after a rejection.
        if (DECODER.decode(message).includes("BUSY")) sent.clear();
        handlers.onMessage(message);
      },
    });
    const check = <S extends Socket>(sent: Set<string>, socket: S): S => {
      const { send } = socket;
      socket.send = (message) => {
        for (const [tag] of message.includes(TAG_START) ? DECODER.decode(message).matchAll(TAG) : []) {
          if (sent.has(tag) && this.isChecked) this.#report("data-sent-once", `${host} sends ${tag} again`);
          sent.add(tag);
        }
        send(message);
      };
      return socket;
    };
    return {
      connect: (url, options, handlers) => {
        const sent = new Set<string>();
        return check(sent, network.connect(url, options, observe(sent, handlers)));
      },
      listen: (options, accept) => network.listen(options, (socket) => accept(check(new Set(), socket))),
    };
  }
}
