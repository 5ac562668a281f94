/** Stands for the carrier. It makes one shipment for each idempotency key, and can hold a response back. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";

export type Items = Readonly<Record<string, number>>;

export interface Shipment {
  readonly order: string;
  readonly items: Items;
  readonly trackingNumber: string;
  requests: number;
}

export interface HeldResponse {
  readonly shipment: Shipment;
  release(): void;
}

export class Carrier {
  /** By idempotency key. */
  readonly shipments = new Map<unknown, Shipment>();
  /** By the path of a process. */
  readonly #holds = new Map<unknown, (held: HeldResponse) => void>();
  readonly #server = createServer(async (request, response) => {
    const body = (await json(request).catch(() => null)) as Pick<Shipment, "order" | "items"> | null;
    if (body === null) return; // Its process was killed.
    const key = request.headers["idempotency-key"] ?? Symbol();
    const shipment = this.shipments.get(key) ?? { ...body, trackingNumber: `T${this.shipments.size}`, requests: 0 };
    this.shipments.set(key, shipment);
    shipment.requests++;
    const release = (): void => void response.setHeader("connection", "close").end(JSON.stringify(shipment));
    const hold = this.#holds.get(request.url);
    if (hold === undefined || shipment.requests > 1) return release();
    this.#holds.delete(request.url);
    hold({ shipment, release });
  });

  async listen(): Promise<void> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
  }

  urlFor(process: string): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/${process}`;
  }

  /** Resolves when a process has made its next shipment. It gets the response when that is released. */
  hold(process: string): Promise<HeldResponse> {
    return new Promise((resolve) => void this.#holds.set(`/${process}`, resolve));
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }
}
