/** The limits and timeouts of a link. */

export interface LinkLimits {
  /** The largest frame, header included, and the largest WebSocket message. */
  readonly maxMessageBytes: number;
  /** A link that holds more than this for a slow reader is closed. */
  readonly maxSendBufferBytes: number;
  /** The time for TCP, after `Network.maxConnectDelayMs`. A host that does not answer delays a retry this long. */
  readonly connectTimeoutMs: number;
  /** The time for TLS and the upgrade, and again for the handshake, for which clients may have to fetch a token. */
  readonly handshakeTimeoutMs: number;
  /** A ping is sent if nothing was received for this long. */
  readonly pingAfterMs: number;
  /** The link is closed if nothing was received for this long. */
  readonly silenceMaxMs: number;
}

export const DEFAULT_LINK_LIMITS: LinkLimits = {
  maxMessageBytes: 8 * 1024 * 1024,
  maxSendBufferBytes: 64 * 1024 * 1024,
  connectTimeoutMs: 2_000,
  handshakeTimeoutMs: 10_000,
  pingAfterMs: 2_000,
  silenceMaxMs: 8_000,
};
