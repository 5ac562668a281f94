/** `src/platform/security/rights.md`, which lists the right of each message. `RIGHTS=write node test/platform/security/rights.test.ts` updates it. */

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { checkGrant } from "../../../src/platform/security/grant.ts";
import { findMissingRight, type Grant, RIGHTS, type Right } from "../../../src/platform/security/rights.ts";
import { createPages } from "../../../src/transport/mailbox/pages.ts";
import { DIRECTORY_RIGHTS } from "../../../src/transport/protocol/directory.ts";
import { NODE_RIGHTS } from "../../../src/transport/protocol/node.ts";
import { TOPIC_RIGHTS } from "../../../src/transport/protocol/topics.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: rights");

const FILE = path.join(import.meta.dirname, "..", "..", "..", "src", "platform", "security", "rights.md");

const withRight = (rights: Readonly<Record<string, Right>>, right: Right): string =>
  Object.entries(rights)
    .filter(([, required]) => required === right)
    .map(([type]) => `\`${type}\``)
    .sort()
    .join(", ");

const ui = { getPage: async () => "", getRecording: () => "", isMemberOrigin: () => false };
const PAGE_RIGHTS = Object.fromEntries(Object.entries(createPages({ ui })).map(([path, { right }]) => [path, right]));

const table = (): string =>
  [
    "# The right of each message and page",
    "",
    "Each right includes those above it. `ActorSystem` checks it before a message reaches its actor. `npx conclave key` creates keys with the",
    "rights `read`, `write` (`--client`) and `admin`; the key of the cluster has the right `node`.",
    "",
    "HTTP pages check the access key in the header `Authorization: Bearer KEY`.",
    "",
    "| right | messages to nodes | about topics | messages to directories | HTTP pages |",
    "| --- | --- | --- | --- | --- |",
    ...RIGHTS.map((right) => {
      const lists = [NODE_RIGHTS, TOPIC_RIGHTS, DIRECTORY_RIGHTS, PAGE_RIGHTS].map((rights) =>
        withRight(rights, right),
      );
      return `| ${[right, ...lists].join(" | ")} |`;
    }),
    "",
  ].join("\n");

test("rights.md lists the right of every message and page", () => {
  if (process.env["RIGHTS"] === "write") writeFileSync(FILE, table());
  assert.ok(
    readFileSync(FILE, "utf8") === table(),
    "out of date: run RIGHTS=write node test/platform/security/rights.test.ts",
  );
});

interface Call {
  readonly right: Right;
  readonly machine: string | null;
  readonly key: string;
}

const PROTOCOL = {
  rightOf: ({ right }: Call) => right,
  scopesOf: ({ machine, key }: Call) => [{ machine, keys: [key] }],
};

const isAllowed = (grants: readonly Grant[], call: Partial<Call>): boolean =>
  findMissingRight({ right: "write", grants }, PROTOCOL, { right: "read", machine: "", key: "", ...call }) === null;

test("a right includes all lower ones, and no higher one", () => {
  for (const [i, own] of RIGHTS.entries()) {
    for (const [j, required] of RIGHTS.entries()) {
      const reason = findMissingRight({ right: own, grants: [] }, PROTOCOL, { right: required, machine: "", key: "" });
      assert.is(reason === null, i >= j, `${own} for ${required}`);
    }
  }
});

test("a limited key allows only keys that begin with one of its prefixes, in the machines that it names", () => {
  const grants: Grant[] = [{ right: "write", allow: { keys: ["a/", "b"], locks: [""] } }];
  assert.ok(isAllowed(grants, { key: "a/1" }));
  assert.ok(isAllowed(grants, { key: "b" }));
  assert.ok(isAllowed(grants, { machine: "locks", key: "any" }));
  assert.not(isAllowed(grants, { key: "a" }), "this stands for all keys that begin with it");
  assert.not(isAllowed(grants, { key: "" }));
  assert.not(isAllowed(grants, { machine: "queues", key: "a/1" }));
});

test("a limited key allows nothing of a machine that has the name of a property of all objects", () => {
  const allow = JSON.parse('{"keys": ["a/"], "__proto__": [""]}');
  for (const machine of ["constructor", "toString", "__proto__"]) {
    assert.not(isAllowed([{ right: "write", allow: {} }], { machine, key: "a/1" }), machine);
    assert.not(isAllowed([checkGrant({ right: "write", allow })], { machine, key: "a/1" }), machine);
  }
});

test("a limited key does not allow what concerns all machines, such as backups", () => {
  assert.not(isAllowed([{ right: "write", allow: { keys: [""] } }], { machine: null }));
  assert.ok(isAllowed([{ right: "write" }], { machine: null }));
});

test("of several grants, each must allow a call", () => {
  const grants: Grant[] = [
    { right: "write", allow: { keys: ["a/"] } },
    { right: "write", allow: { keys: ["a/b/", "c/"] } },
  ];
  assert.ok(isAllowed(grants, { key: "a/b/1" }));
  assert.not(isAllowed(grants, { key: "a/1" }));
  assert.not(isAllowed(grants, { key: "c/1" }));
});

test.run();
