/** Encrypts and authenticates the packets of one link with AES-GCM. Its two ends agree on the keys by Diffie-Hellman. */

import { createCipheriv, createDecipheriv, createECDH, hkdfSync } from "node:crypto";

const CIPHER = "aes-256-gcm";
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

export interface LinkKeys {
  /** Returns the packet in base64, after adding 28 bytes. */
  seal(packet: Uint8Array): string;
  /** Returns null unless the peer has sealed the packet. It does not notice a repetition. */
  open(sealed: string): Uint8Array | null;
}

/** Serves only one link. The public keys have to travel on a way on which they can't be changed. */
export class KeyAgreement {
  readonly #pair = createECDH("prime256v1");
  readonly publicKey: string = this.#pair.generateKeys("base64");

  /** Returns null if the public key of the peer is invalid. */
  finish(peerKey: string): LinkKeys | null {
    try {
      const secret = this.#pair.computeSecret(peerKey, "base64");
      const keyOf = (sender: string): Uint8Array => new Uint8Array(hkdfSync("sha256", secret, "", sender, KEY_BYTES));
      const [sending, receiving] = [keyOf(this.publicKey), keyOf(peerKey)];
      let count = 0;
      return { seal: (packet) => seal(sending, count++, packet), open: (sealed) => open(receiving, sealed) };
    } catch {
      return null;
    }
  }
}

/** @param number must differ for each use of the key */
function seal(key: Uint8Array, number: number, packet: Uint8Array): string {
  const nonce = Buffer.alloc(NONCE_BYTES);
  nonce.writeDoubleBE(number);
  const cipher = createCipheriv(CIPHER, key, nonce);
  return Buffer.concat([nonce, cipher.update(packet), cipher.final(), cipher.getAuthTag()]).toString("base64");
}

function open(key: Uint8Array, sealed: string): Uint8Array | null {
  const bytes = Buffer.from(sealed, "base64");
  try {
    const decipher = createDecipheriv(CIPHER, key, bytes.subarray(0, NONCE_BYTES), { authTagLength: TAG_BYTES });
    decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
    const packet = decipher.update(bytes.subarray(NONCE_BYTES, -TAG_BYTES));
    decipher.final();
    return new Uint8Array(packet.buffer, packet.byteOffset, packet.length);
  } catch {
    return null;
  }
}
