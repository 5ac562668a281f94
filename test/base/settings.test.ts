/** Strings, lists and paths as environment files have them. */

import { homedir } from "node:os";
import * as assert from "uvu/assert";
import { connect as connectToEtcd } from "../../src/backends/etcd/index.ts";
import { readList, readPath, readSettings, readText } from "../../src/base/api/settings.ts";
import { parseConfig } from "../../src/config/index.ts";
import { createSecret } from "../../src/security/secret.ts";
import { splitSecrets } from "../../src/security/secret-variables.ts";
import { suite } from "../support/suite.ts";

const test = suite("base: settings");

test("a text loses the white space and the quotes around it, and nothing else", () => {
  for (const text of ["a b\r", "\uFEFFa b", " a b\u00a0", '"a b"\r\n', "'a b '", "“a b”", "a b\u200B"]) {
    assert.is(readText(text), "a b");
  }
  for (const text of ["it's", '"a', '"a","b"']) assert.is(readText(text), text);
});

test("a ~ at the start of a path is the home folder", () => {
  assert.equal(["~", '"~/a"\r', "~a", "a/~"].map(readPath), [homedir(), `${homedir()}/a`, "~a", "a/~"]);
});

test("a list has the same items however it is quoted and separated", () => {
  const [a, b] = ["[::1]:1", "ws://b:2"];
  for (const text of [`${a},${b}`, `${a}, ${b},\r`, `"${a},${b}"`, `'${a}' '${b}'`, JSON.stringify([a, b])]) {
    assert.equal(readList([text]), [a, b]);
    assert.equal(readList(text.split(",")), [a, b]);
  }
});

test("a list of blank strings does not become an empty list", () => {
  assert.equal([[], [""], ["\r", " "], ['""']].map(readList), [[], [""], [""], [""]]);
});

test("secrets may be in quotes", () => {
  const secret = createSecret();
  for (const text of [`"${secret},none"\r`, `\uFEFF'${secret}', 'none'`]) {
    assert.equal(splitSecrets(text, "`secret`"), [secret, "none"]);
  }
});

test("options are read by their names, and values of another type stay for the check of the options", () => {
  const given = { id: "a\r", peers: { " a": '"ws://a:1/"' }, discover: "a:1, b:1", tls: { ca: "~/ca\r" }, nodes: 1 };
  assert.equal(readSettings(given), {
    id: "a",
    peers: { a: "ws://a:1" },
    discover: ["a:1", "b:1"],
    tls: { ca: `${homedir()}/ca` },
    nodes: 1,
  });
});

test("a configuration that a program builds from variables equals the clean one", () => {
  assert.equal(
    parseConfig({ cluster: "shop\r", nodes: [{ id: '"a"', url: "ws://a:1/\r" }] }, "odd"),
    parseConfig({ cluster: "shop", nodes: [{ id: "a", url: "ws://a:1" }] }, "clean"),
  );
});

test("the client for etcd reads a list of URLs, and refuses a prefix with stray characters", async () => {
  const nodes = ['"http://127.0.0.1:1, http://127.0.0.1:2"\r'];
  const error = await connectToEtcd({ nodes, prefix: "shop/\r" }).catch((thrown) => thrown);
  assert.match(error.message, 'The prefix "shop/\\r" has quotes or white space');
});

test.run();
