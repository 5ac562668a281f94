/**
 * The carrier: an HTTP service outside of the cluster, at CARRIER_URL.
 *
 * Two things together ship each order exactly once. The cluster repeats the request until it has saved a response, so
 * the carrier gets the request at least once. The carrier makes only one shipment for each idempotency key. Every
 * program needs this help from the carrier, because a process may be killed just after the carrier has accepted the
 * request. Check how long your carrier remembers its keys.
 */

import { once } from "node:events";
import { createServer } from "node:http";

const url = process.env["CARRIER_URL"] ?? (await startCarrier());

/** Returns the tracking number. */
export async function createShipment(order, items, signal) {
  const headers = { "content-type": "application/json", "idempotency-key": `order-${encodeURIComponent(order)}` };
  const response = await fetch(url, { method: "POST", headers, body: JSON.stringify({ order, items }), signal });
  if (!response.ok) throw new Error(`The carrier responded with ${response.status}.`);
  return (await response.json()).trackingNumber;
}

/** Starts a fake carrier for development. It knows only the keys that this process has sent. */
async function startCarrier() {
  const shipments = new Map();
  const server = createServer(({ headers: { "idempotency-key": key } }, response) => {
    if (!shipments.has(key)) shipments.set(key, { trackingNumber: crypto.randomUUID() });
    response.setHeader("connection", "close").end(JSON.stringify(shipments.get(key)));
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}/shipments`;
}
