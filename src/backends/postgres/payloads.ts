/**
 * A small packet travels as the payload of a notification, which saves the statement that would read its row. Every user
 * of the database can listen and notify, so a payload is encrypted and authenticated.
 *
 * The two ends agree on the keys by Diffie-Hellman, in rows. A user who can't write rows therefore can't forge a
 * payload, not even with the right to read them. An end offers its public key only if it gets notifications:
 *
 *     dialer                                 listener
 *     public key    --- row ------>
 *                   <-- row -------          public key
 *     packet        --- payload -->
 *                   <-- payload ---          packet
 *
 * Each step waits for the one before, so a payload never overtakes the key that opens it.
 */

import { KeyAgreement, type LinkKeys } from "../../security/link-keys.ts";

/** With its nonce, its tag and the name of its link, such a packet fits into the 7,999 characters of a payload. */
const MAX_PACKET_BYTES = 5_900;
/**
 * An end sends this many bytes as payloads, and then rows until it hears from its peer. Otherwise a frozen peer's socket
 * would fill up. Its session would then block, and hold back the vacuum of the whole database.
 */
const MAX_UNANSWERED_BYTES = 64 * 1024;

/** The payloads of one end of a link. */
export class Payloads {
  readonly #isDialer: boolean;
  /** Is created at its first use, which never comes behind a pooler. */
  #agreement: KeyAgreement | null = null;
  #keys: LinkKeys | null = null;
  #hasOpened = false;
  #unansweredBytes = 0;

  constructor(isDialer: boolean) {
    this.#isDialer = isDialer;
  }

  /** Returns the public key of this end, or "" while it is the turn of the peer. */
  offer(): string {
    if (!this.#isDialer && this.#keys === null) return "";
    this.#agreement ??= new KeyAgreement();
    return this.#agreement.publicKey;
  }

  /** Notes a packet of the peer. If its public key is invalid, the link keeps using rows. */
  hear(publicKey: string): void {
    this.#unansweredBytes = 0;
    if (publicKey === "") return;
    this.#agreement ??= new KeyAgreement();
    this.#keys ??= this.#agreement.finish(publicKey);
  }

  /** Returns the payload for an encoded packet, or null if the packet has to be a row. */
  seal(packet: Uint8Array): string | null {
    if (this.#keys === null || !(this.#isDialer || this.#hasOpened)) return null;
    if (packet.length > MAX_PACKET_BYTES || this.#unansweredBytes > MAX_UNANSWERED_BYTES) return null;
    this.#unansweredBytes += packet.length;
    return this.#keys.seal(packet);
  }

  /** See `LinkKeys.open`. */
  open(payload: string): Uint8Array | null {
    const packet = this.#keys?.open(payload) ?? null;
    this.#hasOpened ||= packet !== null;
    return packet;
  }
}
