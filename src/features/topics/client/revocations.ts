/** The client's part of revocations. They arrive as broadcasts, on a channel to which only the leader can send. */

import type { Revocation } from "../../../security/rights.ts";
import { REVOCATIONS } from "../protocol.ts";
import type { ActorRouting } from "./actor-routing.ts";
import type { SubscribeOptions, Subscription } from "./listeners.ts";

/**
 * Calls `onRevocation` for each further revocation, before the client gets any message that is published after it. The
 * leader does not repeat revocations, so read their list after `onGap`.
 */
export const subscribeToRevocations = (
  routing: Pick<ActorRouting, "listen">,
  onRevocation: (revocation: Revocation) => void,
  options: SubscribeOptions,
): Promise<Subscription> =>
  routing.listen({ type: "subscribe-broadcasts", channel: REVOCATIONS }, onRevocation, options);
