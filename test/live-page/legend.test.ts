/** The legend lists every mark of marks.ts. These tests check that the page draws nothing else. */

// @deno-in-full @bun-in-full

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";

const test = suite("live page: legend");

const FOLDER = path.join(import.meta.dirname, "..", "..", "src", "live-page", "browser");
const read = (file: string): string => readFileSync(path.join(FOLDER, file), "utf8");
const filesOf = (ending: string): string[] => readdirSync(FOLDER).filter((file) => file.endsWith(ending));
const matchesOf = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, one = ""]) => one);

const MARKS = read("marks.ts");
const STYLES = filesOf(".css").map(read).join("");

test("only marks.ts draws shapes", () => {
  const shape = /<(circle|ellipse|line|path|polygon|polyline|rect)\b|\b(chart|pen)\.(fill|line)\(/;
  assert.equal(
    filesOf(".ts").filter((file) => shape.test(read(file))),
    ["marks.ts"],
  );
});

test("marks.ts exports shapes only as parts of the legend", () => {
  assert.equal(matchesOf(MARKS, /^export (?:const|function) (\w+)\b(?! = part\()/gm), ["LEGEND", "RADII"]);
});

test("the legend shows every colour", () => {
  const inSamples = ["--soft"]; // Of `.new` and `.selected`.
  const colours = new Set(matchesOf(read("style.css"), /(--[\w-]+): #/g));
  assert.equal(
    [...colours].filter((colour) => !MARKS.includes(`var(${colour})`)),
    inSamples,
  );
});

/** Classes of the layout, of controls, and of text that explains itself. */
const FRAME =
  "actions add advice cells completed data event failed header members nearly-used node on queue retried row skip time tools tree verdict withdrawn".split(
    " ",
  );

test("the legend has a sample of every class that the style sheets give a line, a background or a signal colour", () => {
  const isVisible = /^ *(background|border[\w-]*|opacity|stroke[\w-]*):|var\(--(warn|bad|gap|term\d)\)/m;
  const classes = [...STYLES.matchAll(/([^{}/]+)\{([^{}]*)\}/g)].flatMap(([, selectors = "", body = ""]) =>
    isVisible.test(body) ? selectors.split(",").flatMap((one) => matchesOf(one, /\.([\w-]+)/g).slice(-1)) : [],
  );
  const samples = matchesOf(MARKS, /class="([^"]*)"/g).flatMap((names) => names.split(" "));
  assert.ok(classes.includes("committed"));
  assert.equal(
    [...new Set(classes)].filter((name) => !samples.includes(name) && !FRAME.includes(name)),
    [],
  );
});

test.run();
