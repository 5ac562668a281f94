/** The SHA-256 of clients, compared with that of the runtime. */

import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import * as assert from "uvu/assert";
import { sha256 } from "../../../src/platform/codec/sha256.ts";
import { suite } from "../../support/suite.ts";

const test = suite("SHA-256");

test("a text of any length has the hash of its UTF-16 units", () => {
  for (const length of [...Array(100).keys(), 100_000]) {
    const text = "".padEnd(length, "a\0€\ud83d\uffff");
    assert.is(sha256(text), createHash("sha256").update(Buffer.from(text, "utf16le").swap16()).digest("hex"));
  }
});

test.run();
