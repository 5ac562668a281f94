/** Nodes with certificates of the user's own, in PEM files. */

// @heavy

import { X509Certificate } from "node:crypto";
import { copyFileSync, mkdtempSync, readFileSync } from "node:fs";
import * as path from "node:path";
import { connect as connectTls } from "node:tls";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import {
  type ClusterNode,
  connect,
  createSecret,
  type FixedHostsOptions,
  join,
  type TlsFiles,
} from "../../src/index.ts";
import { createAuthority, folder, hasOpenSsl } from "../support/authority.ts";
import { codeOf } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("embed: own certificates");

interface Pair {
  readonly ports: readonly number[];
  readonly nodes: readonly ClusterNode[];
}

async function withPair(
  options: (id: string) => Partial<FixedHostsOptions>,
  body: (pair: Pair) => Promise<void>,
): Promise<void> {
  const ports = await freePorts(2);
  const peers = Object.fromEntries(ports.map((port, i) => [`n${i + 1}`, `wss://127.0.0.1:${port}`]));
  const dataDir = mkdtempSync(path.join(folder, "data-"));
  const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir, ...options(id) })));
  try {
    await body({ ports, nodes });
  } finally {
    await Promise.all(nodes.map((node) => node.close()));
  }
}

/** Returns the name in the certificate that a server presents now. */
const nameAt = (port: number): Promise<string> =>
  new Promise((resolve, reject) => {
    const socket = connectTls({ port, host: "127.0.0.1", rejectUnauthorized: false }, () => {
      resolve(String(socket.getPeerCertificate().subject.CN));
      socket.destroy();
    });
    socket.once("error", reject);
  });

const tests: Readonly<Record<string, () => Promise<void>>> = {
  "nodes with a secret and certificates of an own authority accept each other": async () => {
    const create = createAuthority("authority");
    const secret = [createSecret()];
    await withPair(
      (id) => ({ secret, tls: create(id) }),
      async ({ nodes, ports }) => {
        await nodes[0]?.client.put("a", "1", { timeoutMs: 60_000 });
        assert.is(await nameAt(ports[0] ?? 0), "n1");
      },
    );
  },

  "with mutual TLS, only processes with a certificate of the authority can connect": async () => {
    const [create, createOther] = [createAuthority("mutual"), createAuthority("untrusted")];
    const tlsFor = (files: TlsFiles): TlsFiles => ({ ...files, requestCertificates: true });
    await withPair(
      (id) => ({ secret: [], tls: tlsFor(create(id)) }),
      async ({ nodes, ports }) => {
        await nodes[0]?.client.put("a", "1", { timeoutMs: 60_000 });
        const options = { nodes: ports.map((port) => `wss://127.0.0.1:${port}`), timeoutMs: 500 };
        const untrusted = await connect({
          ...options,
          tls: tlsFor({ ...createOther("x"), ca: path.join(folder, "mutual.pem") }),
        });
        assert.is.not(await codeOf(untrusted.get("a")), "");
        const client = await connect({ ...options, tls: tlsFor(create("c")), timeoutMs: 30_000 });
        assert.is((await client.get("a", { timeoutMs: 60_000 }))?.value, "1");
        await Promise.all([client.close(), untrusted.close()]);
      },
    );
  },

  "a certificate without a secret or mutual TLS is rejected, because everyone could connect": async () => {
    const tls = createAuthority("alone")("n1");
    const peers = { n1: "wss://127.0.0.1:1" };
    assert.is(await codeOf(join({ id: "n1", peers, dataDir: folder, secret: [], tls })), "SECRET_REQUIRED");
  },
};

const newAuthority = "a client trusts a new authority as soon as its file is replaced";
const replaceAuthority = async (): Promise<void> => {
  const secret = [createSecret()];
  const [port] = await freePorts(1);
  const peers = { n1: `wss://127.0.0.1:${port}` };
  const start = (tls: TlsFiles): Promise<ClusterNode> =>
    join({ id: "n1", peers, dataDir: path.join(folder, "replaced"), secret, tls });
  const [first, second] = [createAuthority("first")("old"), createAuthority("second")("new")];
  const old = await start(first);
  const client = await connect({ nodes: [peers.n1], secret: secret[0] ?? "", tls: { ca: first.ca ?? "" } });
  await client.put("a", "1", { timeoutMs: 60_000 });
  await old.close();
  const renewed = await start(second);
  copyFileSync(second.ca ?? "", first.ca ?? "");
  await client.put("a", "2", { timeoutMs: 60_000 });
  await client.close();
  await renewed.close();
};

const renewal = "a replaced certificate is used for new connections, and open ones remain";
const renew = async (): Promise<void> => {
  const create = createAuthority("renewing");
  const secret = [createSecret()];
  await withPair(
    (id) => ({ secret, tls: create(id) }),
    async ({ nodes, ports }) => {
      const [first] = nodes;
      await first?.client.put("a", "1", { timeoutMs: 60_000 });
      const links = first?.status().links;
      const renewed = create("renewed");
      for (const kind of ["key", "pem"])
        copyFileSync(path.join(folder, `renewed.${kind}`), path.join(folder, `n1.${kind}`));
      assert.match(new X509Certificate(readFileSync(renewed.cert ?? "")).subject, /renewed/);
      while ((await nameAt(ports[0] ?? 0)) !== "renewed") await new Promise((resolve) => void setTimeout(resolve, 100));
      assert.equal(first?.status().links, links);
      await first?.client.put("a", "2", { timeoutMs: 60_000 });
    },
  );
};

for (const [name, run] of Object.entries({ ...tests, [renewal]: renew, [newAuthority]: replaceAuthority })) {
  if (!hasOpenSsl) test.skip(name, "needs the command openssl");
  else if (run === renew || run === replaceAuthority) test.slow(name, run);
  else test(name, run);
}
test.run();
