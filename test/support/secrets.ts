/** The secrets and tokens of a test cluster, and links over which tests attack its nodes. */

import { standardClock } from "../../src/base/async/clock.ts";
import { ByteWriter } from "../../src/base/codec/bytes.ts";
import type { Network, Socket } from "../../src/base/environment.ts";
import type { ErrorCode } from "../../src/base/errors.ts";
import { type Allow, type Client, createSecret } from "../../src/index.ts";
import { network } from "../../src/os/network/network.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import type { Grant, SecretGrant } from "../../src/security/rights.ts";
import { deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { SecretAuthenticator } from "../../src/security/secret-authenticator.ts";
import { SECURITY_DEFAULTS, type Security } from "../../src/security/security.ts";
import { writeEnvelope } from "../../src/transport/actor-system/protocol.ts";
import { DEFAULT_LINK_LIMITS, type Hello, Link } from "../../src/transport/link/index.ts";
import { codeOf, eventually } from "./network.ts";
import { frameOf, type LinkEnd, linkEnd, opened } from "./peers.ts";
import { Kind } from "./systems.ts";

export const SECRET = createSecret();
/** Returns the secret of a program. */
export const secretFor = (grant: Omit<SecretGrant, "allow">): string =>
  deriveSecret(parseSecret(SECRET), { ...grant, allow: "all" });

export interface OpenedLink {
  readonly socket: Socket;
  readonly end: LinkEnd;
}

/** Returns the frame of an `ask` to an actor, to be sent over an `OpenedLink`. */
export function ask(actor: string, message: Uint8Array, correlation: number): Uint8Array {
  const writer = new ByteWriter();
  writeEnvelope(writer, { to: actor, from: "" });
  return frameOf({ kind: Kind.ask, correlation, body: writer.raw(message).finish() });
}

/** Makes the handshake of a client that has a secret. */
export async function openLink(url: string, secret: string, hello: Partial<Hello> = {}): Promise<OpenedLink> {
  const end = linkEnd("client", { limits: DEFAULT_LINK_LIMITS, hello: { cluster: "conclave", ...hello } });
  const sockets: Socket[] = [];
  const dialing: Network = {
    ...network,
    connect: (...args) => {
      const socket = network.connect(...args);
      sockets.push(socket);
      return socket;
    },
  };
  Link.dial({ ...end.owner, security: createSecurity({ secret }, standardClock) }, dialing, url);
  await opened(end);
  const [socket] = sockets;
  if (socket === undefined) throw new Error("there is no connection");
  return { socket, end };
}

/** Returns the code with which reads fail once the nodes have responded to the client, however long that takes. */
export async function codeAfterRejection(client: Client): Promise<ErrorCode> {
  let code: ErrorCode = "NO_LEADER";
  await eventually("a response from the nodes", async () => {
    code = await codeOf(client.get("a", { timeoutMs: 50 }));
    return code !== "NO_LEADER" && code !== "TIMEOUT";
  });
  return code;
}

/** Returns the token of a user. Its id is the subject. */
export const tokenFor = (subject: string, allow: Allow, rest: Grant = {}): string =>
  deriveSecret(parseSecret(SECRET), { subject, id: subject, allow, ...rest });

/** Returns the security of an attacker, who proves that it has a token as a program proves that it has a secret. */
export const uncheckedSecurityOf = (token: string): Security => ({
  ...SECURITY_DEFAULTS,
  authenticator: new SecretAuthenticator({ secrets: [parseSecret(token)] }),
});

/** Returns "done", or the code with which a call fails. */
export const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "done",
    (error: { readonly code?: string }) => error.code ?? String(error),
  );
