/** One persistent WebSocket between two processes. */

export { CloseCode, type Closing, isRejection, type LinkRejection, reasonOf } from "./close.ts";
export { describeRevocation } from "./delegation.ts";
export { DEFAULT_BACKOFF, Dialer, type RedialDelays, type Routes } from "./dialer.ts";
export { isTransferring, TRANSFER_GAP_MS } from "./flow-control.ts";
export { beginFrame, endFrame, FIRST_FREE_KIND, type Frame, isKeepAlive, TrafficClass } from "./frame.ts";
export { type LinkAdmission, MAX_HANDSHAKE_MESSAGE_BYTES } from "./handshake.ts";
export {
  ANY_CLUSTER,
  CLUSTER_VERSIONS,
  decodeHello,
  encodeHello,
  type Hello,
  type Place,
  type Watermark,
} from "./hello.ts";
export { DEFAULT_LINK_LIMITS, type LinkLimits } from "./limits.ts";
export { Link, type LinkOwner } from "./link.ts";
export { Relay, type RelayRoute } from "./relay.ts";
