/** A steady load of orders over HTTP, and the checks of their outcomes. */

import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import type { Carrier, Items } from "./carrier.ts";

export const PAY_WITHIN_MS = 2_000;
const INITIAL_STOCK: Items = { tea: 100_000, cup: 100_000, teapot: 10 };
const MIN_PAUSE_MS = 80;
const MAX_PAUSE_MS = 1_000;
const POLL_MS = 400;
/** On a busy host, the load waits for the processes. It is more than the orders that wait for a failed one. */
const MAX_OPEN = 150;

/** A process that gets requests. */
export interface Server {
  readonly name: string;
  readonly port: number;
  readonly requests: Set<Promise<unknown>>;
}

interface Order {
  readonly id: string;
  readonly items: Items;
  isPaid: boolean;
}

export interface Shelf {
  readonly item: string;
  readonly available: number;
  /** Only in version 2. */
  readonly released?: number;
}

interface Responder<Body> {
  readonly code: number;
  readonly body: Body;
}

export class Load {
  readonly servers = new Set<Server>();
  /** False during a fault, which allows requests to fail. */
  isOrderly = true;
  readonly #orders: Order[] = [];
  /** The orders that have not been seen shipped or cancelled. */
  readonly #open = new Set<Order>();
  readonly #events = new EventEmitter();
  /** Between two orders. It grows with the latency, or no payment would be in time on a busy host. */
  #pauseMs = MIN_PAUSE_MS;
  #requests = 0;
  #repeated = 0;
  #refused = 0;
  #isOrdering = true;
  #isClosed = false;

  /** Places orders until `finish` or `close` is called. Rejects at the first wrong response. */
  run(): Promise<never> {
    return new Promise((_, reject) => {
      const place = async (): Promise<void> => {
        for (; this.#isOrdering; await sleep(this.#pauseMs))
          if (this.#open.size < MAX_OPEN) this.#runOrder().catch(reject);
      };
      void place();
    });
  }

  /** Waits until each of the current orders is shipped or cancelled. */
  async untilEnded(): Promise<void> {
    const awaited = [...this.#open];
    while (awaited.some((order) => this.#open.has(order))) await once(this.#events, "ended");
  }

  /** Waits until the stock matches. */
  async untilStock(matches: (shelves: readonly Shelf[]) => boolean): Promise<void> {
    while (!matches((await this.#request<Shelf[]>("GET", "/stock")).body)) await sleep(POLL_MS);
  }

  /** Waits for all orders, and compares them with the shipments and the stock. Needs version 1. Returns a summary. */
  async finish(carrier: Carrier): Promise<string> {
    this.#isOrdering = false;
    await this.untilEnded();
    const paid = this.#orders.filter(({ isPaid }) => isPaid);
    const countLeft = (item: string): number =>
      paid.reduce((left, { items }) => left - (items[item] ?? 0), INITIAL_STOCK[item] ?? 0);
    // The items of an order return a moment after it is cancelled.
    await this.untilStock((shelves) => shelves.every(({ item, available }) => available >= countLeft(item)));
    const shipments = [...carrier.shipments.values()];
    await Promise.all(
      this.#orders.map(async ({ id, items, isPaid }) => {
        const own = shipments.filter(({ order }) => order === id);
        assert.equal(
          own.map((shipment) => shipment.items),
          isPaid ? [items] : [],
          `the shipments of ${id}`,
        );
        const [status, trackingNumber] = isPaid ? ["shipped", own[0]?.trackingNumber] : ["cancelled", null];
        // Repeated requests change nothing.
        assert.is((await this.#request("PUT", `/orders/${id}/payment`)).code, isPaid ? 200 : 409, id);
        const { body } = await this.#request("PUT", `/orders/${id}`, items);
        assert.equal(body, { status, items, trackingNumber }, id);
      }),
    );
    const expected = Object.keys(INITIAL_STOCK).map((item) => ({ item, available: countLeft(item) }));
    assert.equal((await this.#request("GET", "/stock")).body, expected);
    const again = shipments.filter(({ requests }) => requests > 1).length;
    return (
      `${this.#orders.length} orders: ${paid.length} shipped, ${again} of them requested again; ` +
      `${this.#refused} payments refused; ${this.#repeated} HTTP requests repeated`
    );
  }

  close(): void {
    this.#isOrdering = false;
    this.#isClosed = true;
  }

  /** Of four customers, two pay at once, one at about the timeout, and one never. */
  async #runOrder(): Promise<void> {
    const number = this.#orders.length;
    const items = { tea: 1 + (number % 3), [number % 7 === 0 ? "teapot" : "cup"]: 1 };
    const order = { id: `o${number}`, items, isPaid: false };
    const path = `/orders/${order.id}`;
    this.#orders.push(order);
    this.#open.add(order);
    const timeout = sleep(PAY_WITHIN_MS - 20 + Math.random() * 60);
    const placed = await this.#request("PUT", path, items);
    if (placed.code === 409) assert.equal(placed.body, { code: "OUT_OF_STOCK", details: { item: "teapot" } });
    if (number % 4 >= 2) await timeout;
    if (number % 4 !== 3) {
      order.isPaid = (await this.#request("PUT", `${path}/payment`)).code === 200;
      assert.not(order.isPaid && placed.code === 409, `${order.id} is paid, but out of stock`);
      if (!order.isPaid && placed.code === 200) this.#refused++;
    }
    const [waiting, end] = order.isPaid ? [["paid"], "shipped"] : [["placed", "reserved"], "cancelled"];
    for (;;) {
      await sleep(POLL_MS + this.#pauseMs);
      const { status } = (await this.#request<{ status: string }>("GET", path)).body;
      if (status === end) break;
      assert.ok(waiting.includes(status), `${order.id} is ${status}, and should become ${end}`);
    }
    this.#open.delete(order);
    this.#events.emit("ended");
  }

  /** Like a load balancer, sends a request to the processes in turn, until one of them responds. */
  async #request<Body>(method: string, path: string, body?: object): Promise<Responder<Body>> {
    const json = body && { headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    for (; ; await sleep(POLL_MS)) {
      assert.not(this.#isClosed);
      const server = [...this.servers][this.#requests++ % this.servers.size];
      if (server === undefined) continue;
      const startMs = performance.now();
      const request = fetch(`http://127.0.0.1:${server.port}${path}`, { method, ...json })
        .then(async (response) => ({ code: response.status, body: (await response.json()) as Body }))
        .catch((error) => ({ code: 503, body: String(error.cause ?? error) as Body }));
      server.requests.add(request);
      const response = await request.finally(() => server.requests.delete(request));
      this.#pauseMs = Math.min(Math.max(3 * (performance.now() - startMs), MIN_PAUSE_MS), MAX_PAUSE_MS);
      if (response.code === 200 || response.code === 409) return response;
      const failure = `${server.name} responds to ${method} ${path} with ${JSON.stringify(response)}`;
      assert.ok(response.code === 503 && !this.isOrderly, failure);
      this.#repeated++;
    }
  }
}
