/** Many clients that make no calls, and only track the current leader. */

import type { Client } from "../../../src/client.ts";
import type { IdleClientsJob } from "../job.ts";
import { progressReporter, type SendReport } from "./callers.ts";

/** How many clients connect at the same time. */
const MAX_CONNECTING = 50;

/** Connects the clients. Then reports each new leader as soon as all clients know it, until the process ends. */
export async function runIdleClients(
  connect: () => Promise<Client>,
  { clients }: IdleClientsJob,
  report: SendReport,
): Promise<never> {
  const onConnected = progressReporter(report);
  /** The number of clients that know the leader of a term. */
  const informed = new Map<number, number>();
  const follow = (client: Client): Promise<void> => {
    let newestTerm = 0;
    return new Promise((resolve) => {
      client.on("leader", (leader) => {
        if (leader === null || leader.term <= newestTerm) return;
        const { term, id } = leader;
        newestTerm = term;
        const count = (informed.get(term) ?? 0) + 1;
        informed.set(term, count);
        if (count === clients) {
          report({ type: "leader-seen", term, leader: id, atMs: performance.timeOrigin + performance.now() });
        }
        resolve();
      });
    });
  };
  let started = 0;
  const connectInTurn = async (): Promise<void> => {
    while (started < clients) {
      started++;
      await follow(await connect());
      onConnected();
    }
  };
  await Promise.all(Array.from({ length: Math.min(MAX_CONNECTING, clients) }, connectInTurn));
  report({ type: "ready" });
  return new Promise(() => {});
}
