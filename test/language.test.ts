/**
 * Comments, messages, names and guides use plain technical English. Each rule is a pattern with the wording to use instead.
 * If a rule rejects a correct sentence, add it to EXCEPTIONS with the reason.
 */

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "./support/suite.ts";

/** For comments, strings and Markdown. */
const PROSE_RULES: readonly (readonly [pattern: RegExp, instead: string])[] = [
  [/\b(?:whoever|whomever|nobody|somebody|anybody|everybody)\b/i, "name the component, such as client, leader or node"],
  [/(?<!\bthere )\b(?:is|are|was|were) no (?!longer\b|more than\b)\w+/i, '"is not a …", "invalid …" or "unknown …"'],
  [/\bno more\b(?! than)/i, '"no longer"'],
  [/\banew\b/i, '"again"'],
  [/\bso (?:many|much) (?!that\b)/i, '"at most N", "up to N" or "N"'],
  [/\bmeanwhile\b/i, "omit it, or say during what"],
  [/\b(?:to be had|c[ao]mes? to pass|gives? way|for ever|be it)\b/i, "say literally what happens"],
  [/\b(?:told|lets? (?:it )?know|tells? of)\b/i, '"notifies", "reports", "emits" or "shows"'],
  [/\b(?:story|stories|tells?)\b(?=.*\bevent\b)/i, '"event"'],
  [/\bwish(?:es)?\b/i, '"change" or "request"'],
  [/(?:^|\/\*\*|\*|\/\/)\s+(?:Who|Whose|What|Such|Those|Whatever|How those)\s/, "start with the subject or a verb"],
  [/\b(?:takes? in|taken in|let in|turn(?:s|ed) away)\b/i, '"admits", "accepts" or "rejects"'],
  [/\b(?:office|heirs?|guest|unborn|farewell|newcomer|faith|crew|weather)\b/i, "use the field's term, not a metaphor"],
];

/** Words that must not be a part of a name, because the field has a term for their meaning. */
const PRIVATE_WORDS =
  /(?<![a-z])(?:wish(?:e[sd])?|story|stories|heirs?|horizon|patien(?:ce|t|tly)|unborn|farewell|guests?|crews?|weather|dice|outlook|newcomer|nonsense|faith|holdings|standing|reception|doors|sights|passing|hearsay|bid|anew|told|tells|heed|meet|greet|letters?|obey)(?![a-z])/i;

/** Lines that no rule applies to. */
const EXCEPTIONS: readonly (readonly [folder: string, line: RegExp])[] = [
  ["features/queue/", /letter/i], // Dead letters of a message queue.
  ["test/platform/config/", /letters, digits/], // Letters of the alphabet.
];

const PROJECT = path.join(import.meta.dirname, "..");

const files = ["src", "test", "scripts"]
  .flatMap((folder) =>
    readdirSync(path.join(PROJECT, folder), { recursive: true, encoding: "utf8" }).map((file) =>
      path.join(folder, file),
    ),
  )
  .concat(readdirSync(PROJECT))
  .map((file) => file.replaceAll("\\", "/"))
  .filter((file) => /\.(?:ts|mts|mjs|md)$/.test(file) && file !== "test/language.test.ts")
  .sort();

const STRING = /`[^`]*`|"[^"]*"|'[^']*'/g;
const COMMENT = /\/\/.*$|\/\*.*$|^\s*\*.*$/g;

/** Returns the comments and strings of a line. */
const proseOf = (line: string): string => [...(line.match(COMMENT) ?? []), ...(line.match(STRING) ?? [])].join(" ");

/** Returns the names in a line: the code without comments and strings, with a space before each capital letter. */
const namesOf = (line: string): string =>
  line
    .replaceAll(COMMENT, "")
    .replaceAll(STRING, "")
    .replaceAll(/(?<=[a-z0-9])(?=[A-Z])/g, " ");

/** Returns a description of each place that breaks a rule. */
function findMistakes(file: string, text: string): string[] {
  return text.split("\n").flatMap((line, i) => {
    const prose = file.endsWith(".md") ? line : proseOf(line);
    const name = file.endsWith(".md") ? null : PRIVATE_WORDS.exec(namesOf(line));
    const mistakes = PROSE_RULES.flatMap(([pattern, instead]) => {
      const match = pattern.exec(prose);
      return match === null ? [] : [`"${match[0].trim()}": ${instead}`];
    });
    if (name !== null) mistakes.push(`a name with "${name[0]}": use the field's term`);
    const isException = EXCEPTIONS.some(([folder, exception]) => file.includes(folder) && exception.test(line));
    return isException ? [] : mistakes.map((mistake) => `${file}:${i + 1}: ${mistake}`);
  });
}

const test = suite("language");

test("comments, messages, names and guides use plain technical English", () => {
  assert.ok(files.length > 500, "the files were found");
  const mistakes = files.flatMap((file) => findMistakes(file, readFileSync(path.join(PROJECT, file), "utf8")));
  assert.is(mistakes.join("\n"), "");
});

test.run();
