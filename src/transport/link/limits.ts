/** The limits and timeouts of a link. */

export interface LinkLimits {
  /** The largest frame, header included, and the largest WebSocket message. */
  readonly maxMessageBytes: number;
  /** A link is closed if it has buffered more than this for a slow reader. */
  readonly maxSendBufferBytes: number;
  /** The timeout for the TCP connection. A host that does not respond delays the next attempt by this time. */
  readonly connectTimeoutMs: number;
  /** The timeout for TLS and the WebSocket upgrade. The link's own handshake (see `handshake.ts`) gets this time again. */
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
