/** A cluster with secrets in the process of the test, with real sockets and TLS, and processes that attack it. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import type { PageClient, PageOptions } from "../../src/browser.ts";
import {
  type Allow,
  type Client,
  type ClusterNode,
  type ConnectOptions,
  connect,
  createSecret,
  type JoinOptions,
} from "../../src/index.ts";
import { PageGateway } from "../../src/pages/gateway/gateway.ts";
import { ByteWriter } from "../../src/platform/codec/bytes.ts";
import type { ErrorCode } from "../../src/platform/errors.ts";
import type { Network, Socket } from "../../src/platform/runtime/environment.ts";
import { network } from "../../src/platform/runtime/network/network.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import { createSecurity } from "../../src/platform/security/create-security.ts";
import type { Grant, SecretGrant } from "../../src/platform/security/rights.ts";
import { deriveSecret, parseSecret } from "../../src/platform/security/secret.ts";
import { SecretAuthenticator } from "../../src/platform/security/secret-authenticator.ts";
import { SECURITY_DEFAULTS, type Security } from "../../src/platform/security/security.ts";
import { DEFAULT_LINK_LIMITS, type Hello, Link } from "../../src/transport/link/index.ts";
import { type ActorRef, ActorSystem, type SystemOptions } from "../../src/transport/mailbox/index.ts";
import { writeEnvelope } from "../../src/transport/mailbox/protocol.ts";
import { NODE_ACTOR, type NodeMessage, type NodeResponse, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { joinWithMachines, type WithMachines } from "./machines.ts";
import { codeOf, eventually } from "./network.ts";
import { connectTo } from "./pages.ts";
import { frameOf, type LinkEnd, linkEnd, opened } from "./peers.ts";
import { skipStalls } from "./steady-clock.ts";
import { afterTest } from "./suite.ts";
import { Kind } from "./systems.ts";
import { choosePorts, virtualHost } from "./virtual-time.ts";

export const SECRET = createSecret();
/** Returns the secret of a program. */
export const secretFor = (grant: Omit<SecretGrant, "allow">): string =>
  deriveSecret(parseSecret(SECRET), { ...grant, allow: "all" });

export interface SecureCluster {
  /** The data directories of all nodes are in it. */
  readonly folder: string;
  readonly peers: Readonly<Record<string, string>>;
  readonly nodes: Map<string, ClusterNode>;
  start(id: string, options?: WithMachines<Partial<JoinOptions>>): Promise<ClusterNode>;
  connect(options: ConnectOptions): Promise<Client>;
  /** Returns a gateway that has a client of its own, with the secret of the cluster. */
  getGateway(): Promise<PageGateway>;
  /** Connects a page to that gateway. */
  connectPage(accessToken: PageOptions["accessToken"]): Promise<PageClient>;
  /** Returns an actor system with a secret. It can send any message, and claim anything in its hello. */
  system(secret: string, options?: Partial<SystemOptions>): ActorSystem;
  /** Opens a link to a node, over which the test can send any bytes. */
  open(secret: string, id: string, hello?: Partial<Hello>): Promise<OpenedLink>;
  /** Returns a reference through which such an actor system sends messages to a node. */
  ref(system: ActorSystem, id: string): ActorRef<NodeMessage, NodeResponse>;
}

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
async function openLink(url: string, secret: string, hello: Partial<Hello> = {}): Promise<OpenedLink> {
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
  Link.dial({ ...end.owner, security: createSecurity({ secret }) }, dialing, url);
  await opened(end);
  const [socket] = sockets;
  if (socket === undefined) throw new Error("there is no connection");
  return { socket, end };
}

/** Runs a test with a cluster whose nodes the test starts. */
export async function withSecureCluster(count: number, body: (cluster: SecureCluster) => Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-secrets-"));
  const ports = await choosePorts(count);
  const peers = Object.fromEntries(ports.map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
  const nodes = new Map<string, ClusterNode>();
  const others: { close(): Promise<void> }[] = [];
  let gateway: Promise<PageGateway> | undefined;
  const cluster: SecureCluster = {
    folder,
    peers,
    nodes,
    start: async (id, options = {}) => {
      const node = await joinWithMachines({ id, peers, dataDir: folder, secret: SECRET, ...options });
      nodes.set(id, node);
      return node;
    },
    connect: async (options) => {
      const client = await connect({ nodes: Object.values(peers), timeoutMs: 30_000, ...options });
      others.push(client);
      return client;
    },
    getGateway: () => (gateway ??= cluster.connect({ secret: SECRET }).then((client) => new PageGateway(client))),
    connectPage: async (accessToken) => connectTo(await cluster.getGateway(), { accessToken, timeoutMs: 30_000 }),
    system: (secret, options = {}) => {
      const environment = { ...realEnvironment, security: createSecurity({ secret }) };
      const system = new ActorSystem({ environment, cluster: "conclave", name: "client", ...options });
      others.push(system);
      return system;
    },
    open: (secret, id, hello) => openLink(peers[id] ?? "", secret, hello),
    ref: (system, id) => system.ref(`${peers[id]}/${NODE_ACTOR}`, nodeProtocol),
  };
  // Skips stalls even in slow tests. That is safe here, because the nodes and their clients share the clock.
  if (virtualHost === null) afterTest(skipStalls());
  try {
    await body(cluster);
  } finally {
    await Promise.all(others.map((other) => other.close()));
    await Promise.all([...nodes.values()].map((node) => node.close()));
    rmSync(folder, { recursive: true, force: true });
  }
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
