/**
 * X.509 certificates for the connections between nodes, created in memory when a process starts (RFC 5280). The
 * authority's key is derived from the cluster's secret, so nodes trust each other's certificates without any files.
 *
 * No library is used, because this takes about a hundred lines, while the libraries add 228 to 363 KB. Tests check the
 * results with OpenSSL.
 */

import { createHash, createPrivateKey, generateKeyPairSync, type KeyObject, randomBytes, sign } from "node:crypto";
import { CERTIFICATE_NAME, type ServerCertificate } from "./encryption.ts";

// DER, the encoding of certificates (ITU-T X.690): a tag, the length of the content, the content.

function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const { length } = content;
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.from([tag, ...size]), content]);
}

const sequence = (...parts: readonly Uint8Array[]): Buffer => der(0x30, ...parts);
const octets = (content: Uint8Array): Buffer => der(0x04, content);
const bits = (content: Uint8Array, unusedBits = 0): Buffer => der(0x03, Buffer.from([unusedBits]), content);
/** Encodes a positive integer. The first byte must be at most 0x7f, and there must be no needless leading zeros. */
const integer = (bytes: Uint8Array): Buffer => der(0x02, bytes);
const objectId = (hex: string): Buffer => der(0x06, Buffer.from(hex, "hex"));
const tagged = (tag: number, content: Uint8Array): Buffer => der(0xa0 + tag, content);
const TRUE = der(0x01, Buffer.from([0xff]));

const ECDSA_WITH_SHA256 = sequence(objectId("2a8648ce3d040302"));
const P256 = sequence(objectId("2a8648ce3d0201"), objectId("2a8648ce3d030107"));
/** Certificates are valid from 1970 to 9999, because the cluster's secret does not expire, and clocks can be wrong. */
const VALIDITY = sequence(der(0x17, Buffer.from("700101000000Z")), der(0x18, Buffer.from("99991231235959Z")));

const nameOf = (text: string): Buffer =>
  sequence(der(0x31, sequence(objectId("550403"), der(0x0c, Buffer.from(text)))));

const extension = (id: string, isCritical: boolean, content: Uint8Array): Buffer =>
  sequence(objectId(id), ...(isCritical ? [TRUE] : []), octets(content));

/** The order of the group of P-256 (SEC 2, section 2.4.2). */
const P256_ORDER = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n;

/**
 * Derives a P-256 key from 48 random bytes. With only 32 bytes, the modulo would make some keys more likely than
 * others.
 */
export function derivePrivateKey(random: Uint8Array): KeyObject {
  const number = (BigInt(`0x${Buffer.from(random).toString("hex")}`) % (P256_ORDER - 1n)) + 1n;
  const scalar = Buffer.from(number.toString(16).padStart(64, "0"), "hex");
  const key = sequence(integer(Buffer.from([1])), octets(scalar));
  return createPrivateKey({
    key: sequence(integer(Buffer.from([0])), P256, octets(key)),
    format: "der",
    type: "pkcs8",
  });
}

/** The key pair of a certificate authority. Only nodes have the private key. */
export interface CertificateAuthority {
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject | null;
}

interface CertificateFields {
  readonly issuer: CertificateAuthority;
  readonly subject: string;
  readonly publicKey: Uint8Array;
  readonly extensions: readonly Uint8Array[];
}

function createCertificate({ issuer, subject, publicKey, extensions }: CertificateFields): string {
  const serialNumber = Buffer.concat([Buffer.from([1]), randomBytes(15)]);
  const content = sequence(
    tagged(0, integer(Buffer.from([2]))), // Version 3.
    integer(serialNumber),
    ECDSA_WITH_SHA256,
    nameOf(authorityName(issuer)),
    VALIDITY,
    nameOf(subject),
    publicKey,
    tagged(3, sequence(...extensions)),
  );
  const { privateKey } = issuer;
  // A client lacks the authority's private key, so it uses a dummy signature. That works because TLS does not check the
  // signature of a trusted root.
  const signature =
    privateKey === null
      ? sequence(integer(Buffer.from([1])), integer(Buffer.from([1])))
      : sign("sha256", content, privateKey);
  const base64 = sequence(content, ECDSA_WITH_SHA256, bits(signature)).toString("base64");
  return `-----BEGIN CERTIFICATE-----\n${base64.replace(/.{64}(?=.)/g, "$&\n")}\n-----END CERTIFICATE-----\n`;
}

const publicBytes = ({ publicKey }: CertificateAuthority): Buffer => publicKey.export({ format: "der", type: "spki" });
const keyId = (publicKey: Uint8Array): Buffer => createHash("sha256").update(publicKey).digest().subarray(0, 20);

/** Each authority has a name of its own, so that a process can trust several while a secret is replaced. */
const authorityName = (authority: CertificateAuthority): string =>
  `Conclave ${keyId(publicBytes(authority)).toString("hex", 0, 8)}`;

/** Names the key with which a certificate is signed (authorityKeyIdentifier). */
const signedBy = (issuer: CertificateAuthority): Buffer =>
  extension("551d23", false, sequence(der(0x80, keyId(publicBytes(issuer)))));

const authorityExtensions = (publicKey: Uint8Array): Buffer[] => [
  extension("551d13", true, sequence(TRUE)), // basicConstraints: an authority.
  extension("551d0f", true, bits(Buffer.from([0x04]), 2)), // keyUsage: keyCertSign.
  extension("551d0e", false, octets(keyId(publicKey))), // subjectKeyIdentifier.
];

/** Returns the certificate of an authority, for the trusted certificates of a client. */
export function authorityCertificate(authority: CertificateAuthority): string {
  const publicKey = publicBytes(authority);
  const subject = authorityName(authority);
  return createCertificate({ issuer: authority, subject, publicKey, extensions: authorityExtensions(publicKey) });
}

/**
 * Creates a key pair and its certificate for this process. Returns null if it has no authority's private key.
 *
 * @param authorities the first authority signs the certificate. Each further authority cross-signs the first, because
 * clients might trust only an older authority
 */
export function createServerCertificate([
  authority,
  ...older
]: readonly CertificateAuthority[]): ServerCertificate | null {
  if (authority === undefined || [authority, ...older].some(({ privateKey: key }) => key === null)) return null;
  const { publicKey, privateKey } = generateKeyPairSync("ec", {
    namedCurve: "P-256",
    publicKeyEncoding: { format: "der", type: "spki" },
    privateKeyEncoding: { format: "pem", type: "pkcs8" },
  });
  const own = createCertificate({
    issuer: authority,
    subject: "Conclave node",
    publicKey,
    extensions: [
      extension("551d11", false, sequence(der(0x82, Buffer.from(CERTIFICATE_NAME)))), // subjectAltName.
      extension("551d0f", true, bits(Buffer.from([0x80]), 7)), // keyUsage: digitalSignature.
      extension("551d25", false, sequence(objectId("2b06010505070301"))), // extKeyUsage: serverAuth.
      signedBy(authority),
    ],
  });
  const confirmed = publicBytes(authority);
  const subject = authorityName(authority);
  const chain = older.map((issuer) =>
    createCertificate({
      issuer,
      subject,
      publicKey: confirmed,
      extensions: [...authorityExtensions(confirmed), signedBy(issuer)],
    }),
  );
  return { key: privateKey, cert: own + chain.join("") };
}
