/** The table of features and backends in the guide is generated from the shared suite. */

// @other-packages

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { Client } from "../../src/features/client.ts";
import { suite } from "../support/suite.ts";
import { EMBEDDED, ETCD, FEATURES, POSTGRES } from "./suite.ts";

const test = suite("backends: table");

const SRC = path.join(import.meta.dirname, "..", "..", "src");
const GUIDE = path.join(SRC, "guides/reference/backends.md");
const TABLE = /^\| feature \|.*\n(?:\|.*\n)*/m;
const BACKENDS = [EMBEDDED, POSTGRES, ETCD];

function createTable(): string {
  const rows = [
    ["feature", ...BACKENDS.map(({ title }) => title)],
    ["---", ...BACKENDS.map(() => "---")],
    ...FEATURES.map((one) => [one.title, ...BACKENDS.map(({ lacks }) => (lacks.includes(one) ? "no" : "yes"))]),
  ];
  // The titles link to how-to guides by their file names.
  return rows.map((cells) => `| ${cells.join(" | ").replaceAll("](", "](../how-to/")} |\n`).join("");
}

test("the guide lists the features that the shared suite tests with each backend", () => {
  if (process.env["BACKENDS"] === "write")
    writeFileSync(GUIDE, readFileSync(GUIDE, "utf8").replace(TABLE, createTable));
  const table = TABLE.exec(readFileSync(GUIDE, "utf8"))?.[0];
  assert.ok(table === createTable(), "out of date: run this file with BACKENDS=write");
});

test("the shared suite uses each adapter, and each public member of the client", () => {
  const folder = path.join(import.meta.dirname, "features");
  const source = readdirSync(folder)
    .map((file) => readFileSync(path.join(folder, file), "utf8"))
    .join("");
  const adapters = readdirSync(path.join(SRC, "adapters")).filter((file) => file.endsWith(".ts"));
  const internal = ["constructor", "machine", "messenger", "space"];
  const members = [Client.prototype, Object.getPrototypeOf(Client.prototype)]
    .flatMap((prototype) => Object.getOwnPropertyNames(prototype))
    .filter((name) => !internal.includes(name));
  const missing = [
    ...adapters.filter((file) => !source.includes(`src/adapters/${file}`)),
    ...members.filter((name) => !new RegExp(`\\.${name}\\b`).test(source)),
  ];
  assert.equal(missing, []);
});

test.run();
