/** Attacks on connections, by a process between a client and a node, with real sockets. */

// @heavy

import { readFileSync } from "node:fs";
import * as https from "node:https";
import * as net from "node:net";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type ConnectOptions, connect, type FixedHostsOptions, join } from "../../src/index.ts";
import { network } from "../../src/os/network/network.ts";
import { CERTIFICATE_NAME } from "../../src/security/encryption.ts";
import { LinkKind, linkFrame, parseFrames } from "../../src/transport/link/frame.ts";
import { decodeHello, encodeHello, splitAuthentication, withAuthentication } from "../../src/transport/link/hello.ts";
import { CloseCode, type Hello } from "../../src/transport/link/index.ts";
import { createAuthority, folder, hasOpenSsl } from "../support/authority.ts";
import { closed, codeOf, connect as connectRaw, LISTEN } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: attackers in the middle");

const CLIENT_SECRET = secretFor({ right: "write" });
const MAX_MESSAGE_BYTES = 8 * 1024 * 1024;

/** The code with which a client fails that reaches the cluster only through the attacker. */
async function codeThrough(url: string, options: ConnectOptions = {}): Promise<string> {
  const client = await connect({ nodes: [url], secret: CLIENT_SECRET, timeoutMs: 200, ...options });
  await new Promise((resolve) => client.on("link-failed", resolve));
  const code = await codeOf(client.put("a", "stolen"));
  await client.close();
  return code;
}

async function listenOn(server: net.Server): Promise<number> {
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  return typeof address === "object" && address !== null ? address.port : 0;
}

/** Starts a server that decrypts everything, and passes it on to the node over TLS. */
async function relay(server: net.Server, event: "connection" | "secureConnection", target: number) {
  const sockets = new Set<net.Socket>();
  server.on(event, (near: net.Socket) => {
    const far = tls.connect({ port: target, host: "127.0.0.1", rejectUnauthorized: false });
    near.pipe(far).pipe(near);
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(one);
      one.on("error", () => {}).on("close", () => other.destroy());
    }
  });
  const port = await listenOn(server);
  const close = (): void => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { port, close };
}

const portOf = ({ peers }: Nodes): number => Number(new URL(peers["n1"] ?? "").port);

test("a client does not use a connection that another process decrypts on the same host", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    await cluster.start("n1");
    const { port, close } = await relay(net.createServer(), "connection", portOf(cluster));
    assert.is(await codeThrough(`ws://127.0.0.1:${port}`), "NO_LEADER");
    assert.is(await codeThrough(`ws://127.0.0.1:${port}`, { insecure: true }), "WRONG_SECRET");
    close();
  }));

/** A change of one message of a handshake, on its way from the sender to the other side. */
interface Change {
  readonly sender: "client" | "node";
  /** 0 for the hello, 1 for the proof or its acceptance. */
  readonly message: number;
  /** Returns what the other side receives instead. */
  readonly change: (message: Uint8Array) => readonly Uint8Array[];
  /** The code with which the client fails. */
  readonly code: string;
}

const changeHello =
  (changes: (hello: Hello) => Partial<Hello>) =>
  (message: Uint8Array): readonly Uint8Array[] => {
    const body = parseFrames(message)[0]?.body ?? message;
    const { data } = splitAuthentication(body);
    const hello = decodeHello(body);
    if (hello === null) throw new Error("this is not a hello");
    return [linkFrame(LinkKind.hello, 0, withAuthentication(encodeHello({ ...hello, ...changes(hello) }), data))];
  };

const withoutAuthentication = (message: Uint8Array): readonly Uint8Array[] => [
  linkFrame(LinkKind.hello, 0, splitAuthentication(parseFrames(message)[0]?.body ?? message).hello),
];

const olderVersion = changeHello(({ versions }) => ({ versions: { ...versions, lowest: 0 } }));
const otherFeatures = changeHello(() => ({ features: ["invented"] }));

const changes: Readonly<Record<string, Change>> = {
  "the versions of the client": { sender: "client", message: 0, change: olderVersion, code: "WRONG_SECRET" },
  "the versions of the node": { sender: "node", message: 0, change: olderVersion, code: "WRONG_SECRET" },
  "the features of the client": { sender: "client", message: 0, change: otherFeatures, code: "WRONG_SECRET" },
  "the features of the node": { sender: "node", message: 0, change: otherFeatures, code: "WRONG_SECRET" },
  "the client's offer is left out": {
    sender: "client",
    message: 0,
    change: withoutAuthentication,
    code: "WRONG_SECRET",
  },
  "the node's response is left out": {
    sender: "node",
    message: 0,
    change: withoutAuthentication,
    code: "WRONG_SECRET",
  },
  "the proof is empty": {
    sender: "client",
    message: 1,
    change: () => [linkFrame(LinkKind.proof)],
    code: "SECRET_REQUIRED",
  },
  "the proof is sent twice": { sender: "client", message: 1, change: (proof) => [proof, proof], code: "NO_LEADER" },
  "the hello is sent again as the proof": {
    sender: "client",
    message: 0,
    change: (hello) => [hello, hello],
    code: "NO_LEADER",
  },
  "the acceptance comes before the proof": {
    sender: "node",
    message: 0,
    change: (hello) => [hello, linkFrame(LinkKind.accepted)],
    code: "NO_LEADER",
  },
};

/** Starts a listener that passes on all messages but the changed one, and records those of the client. */
async function intercept(target: string, { sender, message, change }: Pick<Change, "sender" | "message" | "change">) {
  const recorded: Uint8Array[] = [];
  const options = { ...LISTEN, maxMessageBytes: MAX_MESSAGE_BYTES };
  const listener = await network.listen(options, (near) => {
    const counts = { client: 0, node: 0 };
    const early: Uint8Array[] = [];
    let isOpen = false;
    const pass = (from: Change["sender"], bytes: Uint8Array): readonly Uint8Array[] =>
      from === sender && counts[from]++ === message ? change(bytes) : [bytes];
    const far = network.connect(target, options, {
      onOpen: () => {
        isOpen = true;
        for (const bytes of early) far.send(bytes);
      },
      onMessage: (bytes) => {
        for (const one of pass("node", bytes)) near.send(one);
      },
      onText: () => {},
      onClose: (code, reason) => near.close(code === 1006 ? 1011 : code, reason),
    });
    near.handle({
      onMessage: (bytes) => {
        recorded.push(bytes);
        for (const one of pass("client", bytes)) isOpen ? far.send(one) : early.push(one);
      },
      onText: () => {},
      onClose: () => far.terminate(),
    });
  });
  return { listener, recorded, url: `ws://127.0.0.1:${listener.port}` };
}

const INSECURE: Partial<FixedHostsOptions> = { insecure: true };

test.slow("a handshake fails if any of its messages was changed, left out, repeated or reordered", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1", INSECURE);
    const target = cluster.peers["n1"] ?? "";
    const attempts = Object.entries(changes).map(async ([name, change]) => {
      const { listener, url } = await intercept(target, change);
      assert.is(await codeThrough(url, { insecure: true }), change.code, name);
      await listener.close();
    });
    await Promise.all(attempts);
    assert.is(await client.get("a"), null);
    // Without a change, the same attacker is not noticed, because `insecure` allows plain text.
    const same = { sender: "client", message: 0, change: (hello: Uint8Array) => [hello] } as const;
    const { listener, recorded, url } = await intercept(target, same);
    const through = await connect({ nodes: [url], secret: CLIENT_SECRET, insecure: true });
    await through.put("a", "1");

    const replay = connectRaw(network, target, MAX_MESSAGE_BYTES);
    await replay.events.when("the opening");
    replay.socket.send(recorded[0] ?? new Uint8Array(0));
    await replay.events.when("the node's hello", ({ type }) => type === "message");
    replay.socket.send(recorded[1] ?? new Uint8Array(0));
    assert.is((await closed(replay)).code, CloseCode.wrongSecret, "a recorded handshake is rejected");
    await through.close();
    await listener.close();
  }),
);

const tlsTests: Readonly<Record<string, () => Promise<void>>> = {
  "a client or node with a secret does not use a connection that the holder of another certificate of the same authority decrypts":
    async () => {
      const create = createAuthority("company");
      const { cert = "", key = "", ca = "" } = create("attacker");
      await withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
        await cluster.start("n1", { tls: create("n1") });
        const server = tls.createServer({ cert: readFileSync(cert), key: readFileSync(key) });
        const { port, close } = await relay(server, "secureConnection", portOf(cluster));
        const options = { secret: CLIENT_SECRET, tls: { ca } };
        assert.is(await codeThrough(`wss://127.0.0.1:${port}`, options), "WRONG_SECRET");
        assert.is(await codeThrough(`wss://127.0.0.1:${port}`, { ...options, secret: SECRET }), "WRONG_SECRET");
        close();
      });
    },

  "a client sends its hello only to a server whose certificate is for the host": async () => {
    const names = `DNS:${CERTIFICATE_NAME}.example.org,DNS:${CERTIFICATE_NAME}`;
    const { cert = "", key = "", ca = "" } = createAuthority("issuer")("thief", names);
    let connections = 0;
    const server = tls.createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (socket) => {
      socket.on("error", () => {}).once("data", () => connections++);
    });
    const port = await listenOn(server.unref());
    assert.is(await codeThrough(`wss://127.0.0.1:${port}`, { secret: CLIENT_SECRET, tls: { ca } }), "NO_LEADER");
    assert.is(connections, 0);
  },

  "a node that requires certificates of clients does not start beside the server of a program, which may accept clients without one":
    async () => {
      const files = createAuthority("mutual")("n1");
      const { cert = "", key = "" } = files;
      const server = https.createServer({ cert: readFileSync(cert), key: readFileSync(key) });
      await listenOn(server.unref());
      const options = {
        id: "n1",
        peers: { n1: `wss://127.0.0.1:${await freePorts(1)}` },
        dataDir: folder,
        server,
        secret: SECRET,
      };
      assert.is(await codeOf(join({ ...options, tls: { ...files, requestCertificates: true } })), "LISTEN_FAILED");
    },
};

for (const [name, run] of Object.entries(tlsTests)) {
  if (hasOpenSsl) test(name, run);
  else test.skip(name, "needs the command openssl");
}
test.run();
