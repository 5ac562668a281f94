/** How a typed line is split into words. */

// @deno-in-full

import * as assert from "uvu/assert";
import { hasCode } from "../../../../src/base/errors.ts";
import { splitLine } from "../../../../src/tools/cli/repl/command.ts";
import { suite } from "../../../support/suite.ts";

const test = suite("repl: command");

const LINES: readonly (readonly [string, string, readonly string[]])[] = [
  ["an empty line has no words", "", []],
  ["spaces are not words", " \t  ", []],
  ["a comment has no words", " # it's a comment", []],
  ["spaces separate words", "put a b", ["put", "a", "b"]],
  ["several spaces count as one", "  put \t a  ", ["put", "a"]],
  ["double quotes keep spaces", 'put "a key" b', ["put", "a key", "b"]],
  ["single quotes keep spaces", "put 'a key' b", ["put", "a key", "b"]],
  ["quotes keep quotes of the other kind", `put "it's" 'a "b"'`, ["put", "it's", 'a "b"']],
  ["empty quotes are an empty word", `put k ""`, ["put", "k", ""]],
  ["quotes can start inside a word", `a"b c"d`, ["ab cd"]],
  ["a backslash keeps a space", "a\\ b", ["a b"]],
  ["a backslash keeps a quote", 'say \\"hi\\"', ["say", '"hi"']],
  ["a backslash works in double quotes", '"a\\"b"', ['a"b']],
  ["a backslash is a character in single quotes", "'a\\b'", ["a\\b"]],
  ["a backslash at the end is a character", "a\\", ["a\\"]],
  ["a backslash keeps a backslash", "a\\\\b", ["a\\b"]],
  ["a path of Windows keeps its backslashes", 'C:\\new\\a "C:\\my data\\a"', ["C:\\new\\a", "C:\\my data\\a"]],
  ["words can have any characters", "put ключ 值 😀", ["put", "ключ", "值", "😀"]],
];

for (const [name, line, words] of LINES) {
  test(`${name}: ${line}`, () => assert.equal(splitLine(line).words, words));
}

for (const line of ['put a "b', "put a 'b", `put a "it's`, 'put a b"', 'a "b\\"']) {
  test(`an open quote is an error: ${line}`, () =>
    assert.throws(
      () => splitLine(line),
      (error: unknown) => hasCode(error, "INVALID_ARGUMENT") && /^The quote ["'] is not closed/.test(error.message),
    ));
}

test.run();
