/** Rejects the calls in which a program has probably confused a key with a prefix. Browsers use this file too. */

import { invalidArgument } from "../../base/errors.ts";
import { quoteKey } from "./values.ts";

/** A watch of a name such as "carts/" would never yield. As in an access token, such a name means a prefix. */
export function checkWatchedKey(key: string): void {
  if (typeof key !== "string" || (key !== "" && !key.endsWith("/"))) return;
  throw invalidArgument(
    `\`watch\` takes one key, but ${quoteKey(key)} looks like a prefix. Call \`watchPrefix\` instead.`,
  );
}

/** Detects a letter, an accent or a digit of any script. With `$`, not every runtime matches a surrogate pair. */
const endsInWord = (text: string): boolean => /[\p{L}\p{M}\p{N}]/u.test([...text.slice(-2)].at(-1) ?? "");

export function checkDeletedPrefix(prefix: string): void {
  if (prefix === "") throw invalidArgument('An empty prefix would delete all keys. Pass a prefix such as "carts/".');
  if (typeof prefix !== "string" || !endsInWord(prefix)) return;
  const longer = quoteKey(`${prefix}0`);
  const problem = `The prefix ${quoteKey(prefix)} ends in a letter or digit, so it also matches ${longer}.`;
  throw invalidArgument(`${problem} End it with a separator such as "/", or call \`delete\` for one key.`);
}
