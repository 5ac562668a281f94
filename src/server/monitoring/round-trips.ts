/** Measures on the leader how long each member takes to respond to a heartbeat. */

import { Histogram } from "../../base/codec/prometheus.ts";
import type { Heartbeat, HeartbeatResponse } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";

/** The round trips to one member. Only one heartbeat is measured at a time. */
interface RoundTrip {
  readonly seconds: Histogram;
  term: number;
  /** 0 if no heartbeat is being measured. */
  round: number;
  sentMs: number;
}

export class RoundTrips {
  readonly #context: Pick<NodeContext, "clock">;
  readonly #byMember = new Map<string, RoundTrip>();

  constructor(context: Pick<NodeContext, "clock">) {
    this.#context = context;
  }

  /** The round-trip times in seconds; undefined if this node has never sent the member a heartbeat. */
  get(id: string): Histogram | undefined {
    return this.#byMember.get(id)?.seconds;
  }

  handleSent(to: string, { term, round }: Heartbeat): void {
    let trip = this.#byMember.get(to);
    if (trip === undefined) {
      trip = { seconds: new Histogram(0.0001, 16), term, round: 0, sentMs: 0 };
      this.#byMember.set(to, trip);
    }
    if (trip.round !== 0 && trip.term === term) return;
    trip.term = term;
    trip.round = round;
    trip.sentMs = this.#context.clock.nowMs();
  }

  handleResponse(from: string, { term, round }: HeartbeatResponse): void {
    const trip = this.#byMember.get(from);
    if (trip === undefined || trip.round === 0 || trip.term !== term || round < trip.round) return;
    // Measures nothing if the response is for a later heartbeat: the measured heartbeat was lost with its link.
    if (round === trip.round) trip.seconds.observe((this.#context.clock.nowMs() - trip.sentMs) / 1_000);
    trip.round = 0;
  }
}
