/** The SHA-256 of clients, compared with that of the runtime. */

import { createHash } from "node:crypto";
import * as assert from "uvu/assert";
import { sha256 } from "../../../src/base/codec/sha256.ts";
import { suite } from "../../support/suite.ts";

const test = suite("SHA-256");

test("bytes of any length have the right hash", () => {
  for (const length of [...Array(200).keys(), 100_000]) {
    const bytes = Uint8Array.from({ length }, (_, i) => i * 37);
    assert.is(sha256(bytes), createHash("sha256").update(bytes).digest("hex"));
  }
});

test.run();
