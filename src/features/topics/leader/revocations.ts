/** The leader's part of revocations. It announces them to the gateways, which have the tokens of browsers. */

import { encodeValue } from "../../../base/codec/value-codec.ts";
import type { RevocationReader } from "../../../machine/machine.ts";
import type { Revocation } from "../../../security/rights.ts";
import type { SoftStateHost } from "../../../server/soft-state.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import { REVOCATIONS } from "../protocol.ts";
import { encodeTopicNotification, type TopicSender, type TurnWork } from "./sender.ts";
import type { Subscriptions } from "./subscriptions.ts";

export interface RevocationsHost extends Pick<SoftStateHost, "clock"> {
  readonly replicated: { readonly revocations: Pick<RevocationReader, "has"> };
}

export class LeaderRevocations {
  readonly #subscriptions: Subscriptions;
  readonly #sender: TopicSender;
  readonly #host: RevocationsHost;

  constructor(subscriptions: Subscriptions, sender: TopicSender, host: RevocationsHost) {
    this.#subscriptions = subscriptions;
    this.#sender = sender;
    this.#host = host;
  }

  isRevoked({ identity }: Peer): boolean {
    const { clock, replicated } = this.#host;
    return identity.secretIds.some((id) => replicated.revocations.has(id, clock.timeMs()));
  }

  *announce({ id, expiresAt }: Revocation): TurnWork {
    const value = encodeValue({ id, expiresAt });
    const encoded = encodeTopicNotification({ type: "broadcast", channel: REVOCATIONS, value });
    yield* this.#sender.broadcast(this.#subscriptions.subscribersOf("broadcast", REVOCATIONS), encoded);
  }
}
