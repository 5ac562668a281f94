/** `.ci/run --full` resumes. The real script and the real runner work on a repository with two small test files. */

// @slow @node-only

import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, mkdtempDisposableSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "./suite.ts";

const test = suite("the record of the full tier");
const PROJECT = path.join(import.meta.dirname, "..", "..");

/** Each test file notes that it has run, and fails if the file `NAME.broken` exists. */
const testFile = (name) => `
import { appendFileSync, existsSync } from "node:fs";
import { test } from "uvu";
test("works", () => {
  appendFileSync("runs.log", "${name} ");
  if (existsSync("${name}.broken")) throw new Error("lost a race");
});
test.run();`;

function createRepository() {
  const folder = mkdtempDisposableSync(path.join(os.tmpdir(), "conclave-record-"));
  const at = (name) => path.join(folder.path, name);
  const write = (name, text = "") => writeFileSync(at(name), text);
  const git = (...args) => execFileSync("git", ["-c", "user.name=a", "-c", "user.email=a@b", ...args], { cwd: at("") });
  for (const name of [".ci/run", "package.json", "test/run.ts", "test/support", "test/packages"]) {
    cpSync(path.join(PROJECT, name), at(name), { recursive: true, filter: (file) => !file.endsWith(".test.ts") });
  }
  for (const name of ["node_modules", "scripts"]) symlinkSync(path.join(PROJECT, name), at(name));
  write(".gitignore", "*.log\n*.broken\n");
  for (const name of ["a", "b"]) write(`test/${name}.test.ts`, testFile(name));
  const commit = () => git("add", ".") && git("commit", "--message", "Change");
  git("init", "--quiet");
  commit();
  const run = (...args) => {
    write("runs.log");
    const { status, stdout } = spawnSync("bash", [at(".ci/run"), ...args], { encoding: "utf8" });
    return { status, stdout, files: readFileSync(at("runs.log"), "utf8").trim().split(" ").sort().join(" ") };
  };
  return { at, write, commit, run, [Symbol.dispose]: folder.remove };
}

test("a second run repeats only the file that has failed, and lists it with the output of its failure", () => {
  using repository = createRepository();
  repository.write("b.broken");
  const first = repository.run("--full", "quick");
  assert.equal([first.status, first.files], [1, "a b"]);
  assert.match(first.stdout, /not passed on this commit: install quick slow .*\n1 passed, 1 failed\n$/);
  assert.not.match(first.stdout, "Needed another run");

  rmSync(repository.at("b.broken"));
  for (const files of ["b", ""]) {
    const again = repository.run("--full", "quick");
    assert.equal([again.status, again.files], [0, files]);
    assert.match(again.stdout, /not passed on this commit: install slow .*\n2 passed, 0 failed\n$/);
    const [, record, failure] = /The record is in (\S+)\. .*\nNeeded another run: (.*)\nParts/.exec(again.stdout);
    assert.is(failure, "quick/b.test.ts.failed");
    assert.match(readFileSync(path.join(record, failure), "utf8"), "lost a race");
  }
});

test("a pass counts neither for changed files, nor for another commit, nor for the slow tier", () => {
  using repository = createRepository();
  assert.is(repository.run("--full", "quick").files, "a b");
  assert.is(repository.run("quick").files, "a b");
  repository.write("new.txt");
  const changed = repository.run("--full", "quick");
  assert.is(changed.files, "a b");
  assert.match(changed.stdout, "can't be resumed");
  repository.commit();
  assert.is(repository.run("--full", "quick").files, "a b");
});

test.run();
