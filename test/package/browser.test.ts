/** The built `conclave/browser`: its size, and a page in a Chromium that lacks the APIs of newer browsers. */

// @slow @node-only

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import type { Duplex } from "node:stream";
import { gzipSync } from "node:zlib";
import type { Browser } from "playwright-core";
import * as assert from "uvu/assert";
import { createGateway, createSecret } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { suite } from "../support/suite.ts";
import { build, removeAll, SKIP_REASON } from "./packed.ts";

const SLOW = { timeoutMs: 200_000 };
const MAX_GZIPPED_BYTES = 17_000;

/** The functions that Safari 16.0, Chrome 109 or Firefox 109 lack, by their owner. */
const NEWER_FUNCTIONS = {
  URL: ["canParse", "parse"],
  Promise: ["withResolvers", "try"],
  AbortSignal: ["any"],
  Object: ["groupBy"],
  Map: ["groupBy"],
  Array: ["fromAsync"],
  Error: ["isError", "captureStackTrace"],
  Uint8Array: ["fromBase64", "fromHex"],
  "String.prototype": ["isWellFormed", "toWellFormed"],
  "Array.prototype": ["toSorted", "toReversed", "toSpliced", "with"],
  "ArrayBuffer.prototype": ["transfer", "resize"],
  "Uint8Array.prototype": ["toBase64", "toHex"],
  "Map.prototype": ["getOrInsert", "getOrInsertComputed"],
  "Set.prototype": ["union", "intersection", "difference", "isSubsetOf"],
  "Iterator.prototype": ["map", "filter", "find", "some", "every", "forEach", "reduce", "flatMap", "take", "toArray"],
};

/** Static blocks, lookbehind, and calls of helpers for iterators. */
const NEWER_SYNTAX = /\bstatic\s*\{|\(\?<[=!]|\.(?:keys|values|entries)\(\)\.(?!next\b)\w+/g;

/** Turns Chromium into such a browser. Its WebSocket also needs an absolute URL with ws or wss. */
const OLD_BROWSER = `
${Object.entries(NEWER_FUNCTIONS)
  .flatMap(([owner, names]) => names.map((name) => `delete ${owner}.${name};`))
  .join("\n")}
globalThis.WebSocket = class extends WebSocket {
  constructor(url, ...rest) {
    if (!/^wss?:/.test(url)) throw new SyntaxError("The URL's scheme must be either 'ws' or 'wss'.");
    super(url, ...rest);
  }
};`;

/** The script of the page, which writes what it observes into the document. */
const SCRIPT = `
import "./old-browser.js";
import { connect, ConclaveError } from "./conclave.js";

const show = (text) => document.body.append(Object.assign(document.createElement("p"), { textContent: text }));
const code = (call) => call.then(() => "done", (error) => error instanceof ConclaveError ? error.code : String(error));
const client = await connect({ accessToken: () => fetch("/token").then((response) => response.text()), timeoutMs: 60_000 });
const counter = client.actor("counter", "a", { timeoutMs: 60_000 });

async function follow(changes) {
  for await (const { key, value } of changes) show(key + "=" + value);
}
async function collect(stream) {
  const items = [];
  for await (const item of stream) items.push(item);
  return items;
}
const watchEnded = code(follow(client.watchPrefix("key/")));
await counter.subscribe((sums) => show("sum " + sums.get("😀")));
client.on("state", () => show(client.state));
Object.assign(globalThis, { client, counter, code, collect, watchEnded });
show("subscribed");
`;

/** A Content Security Policy that allows only scripts and connections of this server. */
const POLICY = "default-src 'none'; script-src 'self'; connect-src 'self'; img-src data:";
const PAGE = '<!doctype html><link rel="icon" href="data:,"><body><script type="module" src="page.js"></script>';

const counter = defineOpenActor({
  name: "counter",
  state: () => ({ sum: 0 }),
  methods: {
    add({ state, broadcast }, by: number) {
      state.sum += by;
      broadcast(new Map([["😀", state.sum]]));
      return state.sum;
    },
    async *count() {
      yield* [1, 2];
    },
  },
});

const test = suite("package: web page");
const BUNDLE =
  "conclave/browser is one module of at most 17 kB, without imports, and without the APIs of newer browsers";
const OLD_PAGE = "a page in an old browser loses no call and no change when its socket ends and the leader is killed";

const readBundle = async (): Promise<string> => readFileSync(path.join(await build(), "browser.js"), "utf8");

if (SKIP_REASON !== null) {
  test.skipSlow(BUNDLE, SKIP_REASON);
} else {
  test(BUNDLE, checkBundle, SLOW);
  if (NO_BROWSER !== null) test.skipSlow(OLD_PAGE, NO_BROWSER);
  else test(OLD_PAGE, () => withBrowser(useOldBrowser), SLOW);
  test.after(removeAll);
}

/** Also covers the code that the page below does not run. */
async function checkBundle(): Promise<void> {
  const text = await readBundle();
  const bytes = gzipSync(text, { level: 9 }).byteLength;
  assert.ok(bytes <= MAX_GZIPPED_BYTES, `${bytes} bytes`);
  assert.equal(text.match(/\bimport\b|\brequire\(|\beval\b|\bFunction\(/g), null);
  assert.equal(text.match(NEWER_SYNTAX), null);
  const calls = Object.entries(NEWER_FUNCTIONS)
    .filter(([owner]) => owner !== "Iterator.prototype") // Arrays have methods with these names.
    .flatMap(([owner, names]) => names.map((name) => `${owner.endsWith(".prototype") ? "" : owner}.${name}(`));
  assert.equal(
    calls.filter((call) => text.includes(call)),
    [],
  );
}

async function useOldBrowser(browser: Browser): Promise<void> {
  await using cluster = await testCluster({ secret: createSecret(), actors: [counter] });
  const { client } = cluster;
  const allow = { keys: ["key/"], actors: ["counter/a"] };
  const files: Record<string, string> = {
    "/": PAGE,
    "/page.js": SCRIPT,
    "/old-browser.js": OLD_BROWSER,
    "/conclave.js": (await readBundle()).replaceAll(/\bSymbol\.(asyncDispose|dispose)\b/g, "Symbol.missing"),
    "/token": client.accessToken({ subject: "ann", allow, expiresInMs: 600_000 }),
  };
  await using server = createServer(({ url = "" }, response) => {
    const type = url.endsWith(".js") ? "text/javascript" : "text/html";
    response.writeHead(200, { "content-type": type, "content-security-policy": POLICY, connection: "close" });
    response.end(files[url]);
  });
  const gateway = await createGateway(client, { server });
  const sockets: Duplex[] = [];
  server.on("upgrade", (_request, socket) => sockets.push(socket));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const page = await browser.newPage();
  const errors: string[] = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  const see = (text: string): Promise<void> => page.getByText(text, { exact: true }).first().waitFor();
  try {
    await client.put("key/a", "1");
    await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
    await Promise.all([see("subscribed"), see("key/a=1")]);
    assert.equal(await page.evaluate('client.get("key/a")'), await client.get("key/a"));
    assert.is(await page.evaluate('code(client.get("other"))'), "FORBIDDEN");
    assert.is(await page.evaluate("counter.add(2)"), 2);
    await see("sum 2");
    assert.equal(await page.evaluate("collect(counter.count())"), [1, 2]);

    cluster.kill((await cluster.leader()).id);
    await page.evaluate("void (globalThis.sums = Promise.all([1, 2, 3].map((by) => counter.add(by))))");
    for (const socket of sockets) socket.destroy();
    await client.put("key/b", "2");
    assert.equal(await page.evaluate("sums"), [3, 5, 8]);
    await Promise.all([see("key/b=2"), see("connected")]);
    assert.equal(await page.evaluate('client.list("key/").then(({ entries }) => entries.length)'), 2);

    await page.evaluate("client.close()");
    assert.equal(await page.evaluate('Promise.all([code(client.get("key/a")), watchEnded])'), ["CLOSED", "CLOSED"]);
  } finally {
    await page.close();
    await gateway.close();
    server.closeAllConnections();
    assert.equal(errors, []);
  }
}

test.run();
