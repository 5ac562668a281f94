/** Close codes of a link: those of RFC 6455, section 7.4.1, and our own in the private range. */

import { REJECTION_CODES } from "../../security/security.ts";

export const CloseCode = {
  normal: 1000,
  /** The process is stopping. */
  goingAway: 1001,
  /** The other side sent a malformed or unexpected frame. */
  protocolError: 1002,
  /** The other side sent text; links carry binary messages only. */
  unsupportedData: 1003,
  /** The connection ended without a WebSocket close frame. */
  abnormal: 1006,
  tooBig: 1009,
  internalError: 1011,
  /** The process has no free connection for this secret at the moment. */
  tryAgainLater: 1013,

  /** The two sides have no cluster version in common. */
  wrongProtocol: 4001,
  wrongCluster: 4002,
  /** The name in the `Hello` belongs to another process, or to a node with other data. */
  wrongIdentity: 4003,
  /** Both sides connected at the same time; the other connection is kept. */
  duplicate: 4004,
  handshakeTimeout: 4005,
  /** Nothing was received for `silenceMaxMs`. */
  silent: 4006,
  /** The other side reads more slowly than this side sends. */
  sendBufferFull: 4007,

  /** The other side requires a secret, has another secret, or rejects this secret as expired. */
  secretRequired: REJECTION_CODES.SECRET_REQUIRED,
  wrongSecret: REJECTION_CODES.WRONG_SECRET,
  secretExpired: REJECTION_CODES.SECRET_EXPIRED,
} as const;

/** How a link ended. */
export interface Closing {
  readonly code: number;
  readonly reason: string;
  /** True if this side closed the link. */
  readonly byUs: boolean;
}

/** Returns the reason of a closing, or describes its code if it has no reason. */
export const reasonOf = ({ code, reason }: Closing): string =>
  reason || (code === CloseCode.abnormal ? "the connection broke" : `code ${code}`);

/** Why one side does not accept the other. */
export interface LinkRejection {
  readonly code: number;
  readonly reason: string;
}

/** True if connecting again is useless until an operator has changed something, such as the secret. */
export const isRejection = ({ code }: Pick<Closing, "code">): boolean => REJECTIONS.includes(code);

const REJECTIONS: readonly number[] = [
  CloseCode.wrongProtocol,
  CloseCode.wrongCluster,
  CloseCode.wrongIdentity,
  CloseCode.secretRequired,
  CloseCode.wrongSecret,
  CloseCode.secretExpired,
];
