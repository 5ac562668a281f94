/** `cluster.config.json`: defaults, and errors, which are one line with the file, the field and what to do. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { JSON_SCHEMA_FILE, jsonSchemaText } from "../../scripts/release/json-schema.ts";
import { ConclaveError } from "../../src/base/errors.ts";
import { DEFAULT_LIMIT_SETTINGS, deriveLimits } from "../../src/base/limits.ts";
import { hostOf, parseConfig, portOf, readConfig } from "../../src/config/index.ts";
import { suite } from "../support/suite.ts";

const FILE = "my.config.json";

const node = (id: string, port: number): object => ({ id, url: `ws://127.0.0.1:${port}` });

const valid = (changes: object = {}): object => ({
  cluster: "test",
  directories: [{ url: "ws://127.0.0.1:7000" }],
  nodes: [node("n1", 7101), node("n2", 7102)],
  ...changes,
});

/** Returns the error message for an invalid configuration, without the name of the file. */
function errorOf(json: unknown): string {
  try {
    parseConfig(json, FILE);
  } catch (error) {
    if (!(error instanceof ConclaveError)) throw error;
    assert.is(error.code, "CONFIG_INVALID");
    assert.not(error.message.includes("\n"), `more than one line: ${error.message}`);
    assert.ok(error.message.startsWith(`${FILE}: `), `no file name: ${error.message}`);
    return error.message.slice(FILE.length + 2);
  }
  throw new Error("the configuration is valid");
}

async function errorOfFile(file: string): Promise<string> {
  const error = await readConfig(file).then(
    () => new Error("the configuration is valid"),
    (thrown: unknown) => thrown,
  );
  if (!(error instanceof ConclaveError)) throw error;
  assert.is(error.code, "CONFIG_INVALID");
  assert.not(error.message.includes("\n"), `more than one line: ${error.message}`);
  assert.ok(error.message.startsWith(`${file}: `), error.message);
  return error.message;
}

const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-config-"));

const test = suite("config");
test.after(() => rmSync(folder, { recursive: true, force: true }));

test("fields that a configuration does not contain have default values", () => {
  const config = parseConfig(valid(), FILE);
  assert.is(config.heartbeatMs, 100);
  assert.is(config.electionTimeoutMinMs, 2_500);
  assert.is(config.electionTimeoutMaxMs, 3_000);
  assert.equal(config.allowedOrigins, []);
  assert.equal(config.limits, DEFAULT_LIMIT_SETTINGS);
});

test("fields of a configuration replace the defaults, and a changed limit does not affect the others", () => {
  const config = parseConfig(valid({ heartbeatMs: 20, limits: { maxWatches: 7 } }), FILE);
  assert.is(config.heartbeatMs, 20);
  assert.equal(config.limits, { ...DEFAULT_LIMIT_SETTINGS, maxWatches: 7 });
});

test("the other limits follow the settings: two messages fit into a send buffer, and several files into the log", () => {
  const { limits } = parseConfig(valid({ limits: { maxMessageBytes: 50_000_000, maxLogBytes: 80_000 } }), FILE);
  const { maxSendBufferBytes, maxSegmentBytes } = deriveLimits(limits);
  assert.equal([maxSendBufferBytes, maxSegmentBytes], [100_000_000, 10_000]);
});

test("a cluster needs no directories", () =>
  assert.equal(parseConfig({ cluster: "c", nodes: [{ id: "n1", url: "ws://n1:7101" }] }, FILE).directories, []));

/** Invalid configurations: a description, the field in the error message, and a part of the message. */
const INVALID: readonly (readonly [string, unknown, string, RegExp])[] = [
  ["an unknown key", valid({ hartbeatMs: 50 }), "hartbeatMs", /unknown key: remove it, or check its spelling/],
  ["an unknown limit", valid({ limits: { maxReads: 1 } }), "limits.maxReads", /unknown key/],
  ["an unknown key of a node", valid({ nodes: [{ ...node("n1", 1), port: 1 }] }), "nodes[0].port", /unknown key/],
  ["a string for a number", valid({ heartbeatMs: "50" }), "heartbeatMs", /must be of type number, not "50"/],
  ["a number for a list", valid({ nodes: 3 }), "nodes", /must be of type Array, not 3/],
  ["a node that is not an object", valid({ nodes: ["n1"] }), "nodes[0]", /must be of type Object, not "n1"/],
  ["null", null, "the top level", /must be of type Object, not null/],
  ["a list", [], "cluster", /missing: add it/],
  ["no cluster", valid({ cluster: undefined }), "cluster", /missing: add it|must be/],
  ["no nodes key", { cluster: "c", directories: [{ url: "ws://h:1" }] }, "nodes", /this is missing: add it/],
  ["no url", valid({ nodes: [{ id: "n1" }] }), "nodes[0].url", /this is missing: add it/],
  ["no node", valid({ nodes: [] }), "nodes", /must have at least one node/],
  ["too many nodes", valid({ nodes: Array.from({ length: 32 }, (_, i) => node(`n${i}`, 7100 + i)) }), "nodes", /31/],
  ["a name with a space", valid({ cluster: "my cluster" }), "cluster", /letters, digits.*not "my cluster"/],
  ["an id with a slash", valid({ nodes: [node("../n1", 1)] }), "nodes[0].id", /letters, digits/],
  ["an id that is a device of Windows", valid({ nodes: [node("Aux.eu", 1)] }), "nodes[0].id", /folder on Windows/],
  ["an id that ends with a dot", valid({ nodes: [node("n1.", 1)] }), "nodes[0].id", /folder on Windows/],
  ["ids that differ only in case", valid({ nodes: [node("a", 1), node("A", 2)] }), "nodes[1].id", /already used/],
  ["an HTTP URL", valid({ directories: [{ url: "http://h:1" }] }), "directories[0].url", /ws:\/\/HOST:PORT/],
  ["a URL without a port", valid({ nodes: [{ id: "a", url: "ws://h" }] }), "nodes[0].url", /ws:\/\/HOST:PORT/],
  ["a port past 65535", valid({ nodes: [node("n1", 70_000)] }), "nodes[0].url", /ws:\/\/HOST:PORT/],
  ["an empty host", valid({ nodes: [{ ...node("n1", 1), host: "" }] }), "nodes[0].host", /leave it out/],
  ["a heartbeat of zero", valid({ heartbeatMs: 0 }), "heartbeatMs", /must be at least 1, not 0/],
  ["half a millisecond", valid({ heartbeatMs: 0.5 }), "heartbeatMs", /whole number/],
  ["a negative limit", valid({ limits: { maxWatches: -1 } }), "limits.maxWatches", /at least 1/],
  [
    "messages too small for a compare-and-swap with two values",
    valid({ limits: { maxValueBytes: 2_000_000, maxMessageBytes: 4_000_000 } }),
    "limits.maxMessageBytes",
    /must be at least 4066560, not 4000000: the largest command/,
  ],
  [
    "messages too small for a batch of commands",
    valid({ limits: { maxValueBytes: 1, maxMessageBytes: 500_000 } }),
    "limits.maxMessageBytes",
    /must be at least 589824, not 500000/,
  ],
  ["a tiny log", valid({ limits: { maxLogBytes: 1_000 } }), "limits.maxLogBytes", /must be at least 32768/],
  ["a repeated id", valid({ nodes: [node("n1", 1), node("n1", 2)] }), "nodes[1].id", /"n1" is already used/],
  [
    "a repeated port",
    valid({ nodes: [node("n1", 1), node("n2", 1)] }),
    "nodes[1].url",
    /127\.0\.0\.1:1 is already used/,
  ],
  [
    "the port of a directory",
    valid({ nodes: [node("n1", 7000)] }),
    "nodes[0].url",
    /127\.0\.0\.1:7000 is already used/,
  ],
  [
    "an election timeout close to the heartbeat",
    valid({ heartbeatMs: 834 }),
    "electionTimeoutMinMs",
    /must be at least 2502, 3 times heartbeatMs, not 2500/,
  ],
  [
    "timeouts without a range",
    valid({ electionTimeoutMaxMs: 2_500 }),
    "electionTimeoutMaxMs",
    /must be more than electionTimeoutMinMs, 2500/,
  ],
];

for (const [description, json, field, message] of INVALID) {
  test(`${description} is an error that names the field`, () => {
    const line = errorOf(json);
    assert.is(line.slice(0, line.indexOf(": ")), field);
    assert.match(line, message);
  });
}

test("port 0 is an error, because other processes could not find the port that the system chooses", () => {
  assert.match(errorOf(valid({ nodes: [node("n1", 0)] })), /^nodes\[0\]\.url: /);
});

test("the error for a missing configuration file names the file and the remedy", async () => {
  assert.match(await errorOfFile(path.join(folder, "none.json")), /no such file: create it.*--config/);
});

test("the error for a configuration that is a folder is one line", async () => {
  await errorOfFile(folder);
});

const WRITTEN = `{
  "cluster": "test", // The name.
  "nodes": [
    { "id": "n1", "url": "ws://127.0.0.1:7101" },
    /* { "id": "n3", "url": "ws://127.0.0.1:7103" }, */
    { "id": "n2", "url": "ws://127.0.0.1:7102" },
  ],
}
`;

test("a file may have comments and final commas", async () => {
  const file = path.join(folder, "comments.json");
  writeFileSync(file, WRITTEN);
  assert.equal(await readConfig(file), parseConfig(valid({ directories: [] }), FILE));
});

const MISTAKES: readonly (readonly [written: string, mistake: string, error: string])[] = [
  ['7101" },', '7101" }', "line 6: this is not valid JSON: a comma is missing"],
  ["// The", "# The", "line 2: this is not valid JSON: this word is not a number, true, false or null"],
  ['"n2"', "“n2”", "line 6: this is not valid JSON: replace the curly quotes"],
  [' "nodes"', '\u00a0"nodes"', "line 3: this is not valid JSON: remove the invisible character U+00A0"],
  ["],\n}", "],", "line 8: this is not valid JSON: the file ends too early"],
  [WRITTEN, "", "line 1: the file is empty"],
  [WRITTEN, "{\0}\0", "line 1: this is not valid JSON: save the file as UTF-8"],
  ["],\n", '],\n"cluster": "other"', 'line 8: the key "cluster" is repeated'],
  ["],\n", '],\n"heartbeatMs": 0', "line 8: heartbeatMs: must be at least 1"],
  ["],\n", '],\n"__proto__": {}', "line 8: __proto__: unknown key"],
  ['"test"', "{}", "line 2: cluster: must be of type string, not Object"],
  ['"id": "n2", ', "", "line 6: nodes[1].id: this is missing"],
  ["7102", "7101", "line 6: nodes[1].url: 127.0.0.1:7101 is already used"],
];

test("the error for a mistake in a file names its line and its cause, with any kind of line break", async () => {
  const file = path.join(folder, "mistaken.json");
  for (const [written, mistake, error] of MISTAKES) {
    for (const lineBreak of ["\n", "\r\n", "\r"]) {
      writeFileSync(file, WRITTEN.replace(written, mistake).replaceAll("\n", lineBreak));
      assert.match(await errorOfFile(file), `${file}: ${error}`);
    }
  }
});

test("the configuration in the root of the repository is valid", async () => {
  const config = await readConfig(path.join(import.meta.dirname, "..", "..", "cluster.config.json"));
  assert.ok(config.nodes.length >= 3);
});

test("a file may have CRLF and a byte order mark, in UTF-8 or UTF-16", async () => {
  const file = path.join(folder, "windows.json");
  for (const encoding of ["utf8", "utf16le"] as const) {
    writeFileSync(file, `\uFEFF${JSON.stringify(valid(), null, 2).replaceAll("\n", "\r\n")}`, encoding);
    assert.equal(await readConfig(file), parseConfig(valid(), FILE));
  }
});

test("the JSON schema file equals the schema that the code generates", () => {
  assert.is(readFileSync(JSON_SCHEMA_FILE, "utf8"), jsonSchemaText());
});

test("the JSON schema contains all fields and all limits", () => {
  const schema: { properties: Record<string, { properties?: object }> } = JSON.parse(jsonSchemaText());
  assert.equal(
    Object.keys(schema.properties).sort(),
    Object.keys({ $schema: "", ...parseConfig(valid(), FILE) }).sort(),
  );
  assert.equal(Object.keys(schema.properties["limits"]?.properties ?? {}), Object.keys(DEFAULT_LIMIT_SETTINGS));
});

test("the host and the port to bind are those of the URL, unless another host is given", () => {
  assert.is(portOf("ws://127.0.0.1:7101"), 7101);
  assert.is(portOf("wss://example.org:443"), 443);
  assert.is(portOf("ws://example.org:80"), 80);
  assert.is(hostOf({ url: "ws://127.0.0.1:7101" }), "127.0.0.1");
  assert.is(hostOf({ url: "ws://[::1]:7101" }), "::1");
  assert.is(hostOf({ url: "ws://example.org:7101", host: "0.0.0.0" }), "0.0.0.0");
  assert.is(hostOf({ url: "ws://example.org:7101", host: "[::]" }), "::");
});

test.run();
