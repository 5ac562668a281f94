/**
 * Passes the secret from the process that runs the node to the other processes of the same OS user. No file has the
 * secret, because dev servers serve the files of a project over HTTP, and the processes might not share any folder
 * outside the project.
 *
 * A process proves that it can write to the shared folder: it creates an empty file that is named after the hash of a
 * random nonce, and sends the nonce. A reader of the folder sees only the hash.
 */

import { createHash, randomBytes } from "node:crypto";
import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { onAbort } from "../../base/async/abort.ts";
import { retryWhileInUse } from "../../os/disk/folders.ts";
import { connectToPortOrSocket } from "../../os/network/unix-socket.ts";
import { realEnvironment } from "../../os/real-environment.ts";

const HOST = "127.0.0.1";
const PROOF_PREFIX = "proof.";
const NONCE_BYTES = 32;
const MAX_BYTES = 256;
const TIMEOUT_MS = 5_000;

/**
 * Tells other processes where to request the secret. The node's process publishes it in the folder, so it contains
 * nothing confidential.
 */
export interface SecretOffer {
  readonly url: string;
  /**
   * A random part of each hash, new for each offer. If an attacker takes over the port of an ended process, the nonces
   * that it receives there are useless with the next offer.
   */
  readonly salt: string;
  /** The hash of the secret, by which a process detects a false secret from another program at this URL. */
  readonly secretHash: string;
}

const hashOf = (salt: string, value: string | Uint8Array): string =>
  createHash("sha256").update(salt).update(value).digest("hex");

const proofFileOf = (folder: string, salt: string, nonce: Uint8Array): string =>
  path.join(folder, PROOF_PREFIX + hashOf(salt, nonce));

const remove = (file: string): Promise<void> => retryWhileInUse(() => fsp.rm(file, { force: true }));

export const isOffered = (secret: string, offer: SecretOffer): boolean =>
  hashOf(offer.salt, secret) === offer.secretHash;

/** Serves requests for the secret until `close` is called. */
export async function offerSecret(
  folder: string,
  secret: string,
  network = realEnvironment.network,
): Promise<{ readonly offer: SecretOffer; close(): Promise<void> }> {
  // A process that is killed during its request leaves its file behind.
  for (const name of await fsp.readdir(folder))
    if (name.startsWith(PROOF_PREFIX)) await remove(path.join(folder, name));
  const { clock, random } = realEnvironment;
  const salt = random.id();
  // Nothing marks these connections as authenticated, so the limits for unauthenticated peers apply to them instead of
  // `maxConnections`.
  const limits = { maxMessageBytes: MAX_BYTES, maxHandshakeBytes: MAX_BYTES, maxConnections: 1 };
  const { port, close } = await network.listen({ host: HOST, port: 0, allowedOrigins: [], ...limits }, (socket) => {
    const end = (): void => socket.terminate();
    const respond = (): void => socket.send(new TextEncoder().encode(secret));
    const timer = clock.setTimer(TIMEOUT_MS, end);
    socket.handle({
      onMessage: (nonce) => void fsp.stat(proofFileOf(folder, salt, nonce)).then(respond, end),
      onText: end,
      onClose: () => timer.cancel(),
    });
  });
  return { offer: { url: `ws://${HOST}:${port}`, salt, secretHash: hashOf(salt, secret) }, close };
}

/**
 * Requests the secret. Returns null if the offering process has ended or does not respond, or if the signal is aborted.
 */
export async function requestSecret(folder: string, offer: SecretOffer, signal: AbortSignal): Promise<string | null> {
  const nonce = randomBytes(NONCE_BYTES);
  const file = proofFileOf(folder, offer.salt, nonce);
  await fsp.writeFile(file, "");
  try {
    const response = signal.aborted ? "" : await ask(offer.url, nonce, signal);
    return isOffered(response, offer) ? response : null;
  } finally {
    await remove(file);
  }
}

/** Returns "" if no response arrives. */
function ask(url: string, nonce: Uint8Array, signal: AbortSignal): Promise<string> {
  const { clock } = realEnvironment;
  const options = { maxMessageBytes: MAX_BYTES };
  return new Promise((resolve) => {
    const end = (response = ""): void => {
      resolve(response);
      timer.cancel();
      removeListener();
      socket.terminate();
    };
    const socket = connectToPortOrSocket(url, options, {
      onOpen: () => socket.send(nonce),
      onMessage: (response) => end(new TextDecoder().decode(response)),
      onText: () => end(),
      onClose: () => end(),
    });
    const timer = clock.setTimer(TIMEOUT_MS, () => end());
    const removeListener = onAbort(signal, () => end());
  });
}
