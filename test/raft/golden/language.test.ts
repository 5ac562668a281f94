/** The golden scripts' own language: text that is written can be read back, and errors name file and line. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { readMessage, textOfMessage } from "./notation.ts";
import { play } from "./play.ts";
import { readScript, stepsOf, writeScript } from "./script.ts";

const test = suite("raft: golden language");

const scriptOf = (...lines: readonly string[]) => readScript("a.txt", `${["# A script", ...lines].join("\n")}\n`);

/** Runs these lines and returns the message of the error. */
const errorOf = (...lines: readonly string[]): string => play(scriptOf(...lines)).failure?.message ?? "no error";

test("writing a script replaces the expected output and keeps commands, comments and empty lines", () => {
  const script = scriptOf("", "start n1 n2 n3", "", "# Why.", "status n1", "  something else", "status n2");

  assert.equal(
    stepsOf(script).map(({ line, command, expected }) => [line, command, expected]),
    [
      [3, "start n1 n2 n3", []],
      [6, "status n1", ["something else"]],
      [8, "status n2", []],
    ],
  );
  const written = writeScript(script, play(script).outputs);
  assert.is(
    written,
    `# A script

start n1 n2 n3

# Why.
status n1
  n1 follower term=0 vote=- commit=0 log=-
status n2
  n2 follower term=0 vote=- commit=0 log=-
`,
  );
  const again = readScript("a.txt", written);
  assert.is(writeScript(again, play(again).outputs), written);
});

test("a script has the same output each time", () => {
  const script = scriptOf("start n1 n2 n3", "run 1000ms", "crash n1", "run 1000ms", "restart n1", "run 1000ms");
  assert.equal(play(script), play(script));
  assert.is(play(script).failure, null);
});

test("each message type can be written and read back", () => {
  const lines = [
    "request-pre-vote term=3 last=4:2",
    "request-vote term=3 last=0:0",
    "request-vote term=3 last=4:2 transfer",
    "request-pre-vote-response term=3 granted",
    "request-vote-response term=3 granted",
    "request-vote-response term=3 rejected=outdated-log",
    "append-entries term=3 prev=0:0 commit=0",
    "append-entries term=3 prev=4:2 commit=5 entries=5:2,6:3",
    "append-entries-accepted term=3 match=6",
    "append-entries-rejected term=3 prev=4 conflict=2:1",
    "heartbeat term=3 round=7 commit=5",
    "heartbeat-response term=3 round=7",
    "timeout-now term=3",
    "install-snapshot term=3 last=8:2",
    "read-index term=3 id=5",
    "read-index-response term=3 id=5 index=8",
  ];
  for (const line of lines) assert.is(textOfMessage(readMessage(line.split(" "))), line);
});

test("a script with invalid syntax fails with file and line", () => {
  for (const [text, expected] of [
    ["start n1\n", /^a\.txt:1: the first line must be "# " and a heading$/],
    ["# A script\n  n1 leads\n", /^a\.txt:2: expected output must follow its command directly$/],
    ["# A script\nstart n1\n\n  n1 leads\n", /^a\.txt:4: expected output must follow its command directly$/],
    ["# A script\nstart n1 \n", /^a\.txt:2: the line ends with spaces$/],
    ["# A script\n start n1\n", /^a\.txt:2: indent expected output by two spaces/],
  ] as const) {
    assert.throws(() => readScript("a.txt", text), expected);
  }
});

test("an invalid command fails with file and line, and with its usage if the arguments are wrong", () => {
  const start = "start n1 n2 n3";
  const mistakes: readonly (readonly [string, RegExp])[] = [
    ["stand n1", /^a\.txt:3: stand n1: unknown command "stand"$/],
    ["toString n1", /^a\.txt:3: toString n1: unknown command "toString"$/],
    ["quietly", /^a\.txt:3: quietly: unknown command ""$/],
    ["start n1", /^a\.txt:3: start n1: the cluster has already started$/],
    ["disk n1 log=1", /^a\.txt:3: .* the disk of n1 is already in use/],
    ["setting heartbeatMs 30", /^a\.txt:3: .* settings must come before the start/],
    ["timeout n9", /^a\.txt:3: timeout n9: there is no server n9$/],
    ["timeout", /^a\.txt:3: timeout: wrong arguments\. Usage: timeout NODE \(an election timeout /],
    ["timeout n1 n2", /^a\.txt:3: .* wrong arguments/],
    ["tick 50", /^a\.txt:3: .* "50" is not a time/],
    ["tick -5ms", /^a\.txt:3: .* "-5" is not a number/],
    ["deliver n1 -> n2", /^a\.txt:3: .* no such message from n1 to n2$/],
    ["deliver n1 -> n2 0", /^a\.txt:3: .* no such message/],
    ["deliver n1 n2", /^a\.txt:3: .* wrong arguments/],
    ["drop n1 -> n2", /^a\.txt:3: .* no such message/],
    ["duplicate n1 -> n2", /^a\.txt:3: .* no such message/],
    ["transfer n1 n9", /^a\.txt:3: .* there is no server n9/],
    ["change n1", /^a\.txt:3: .* wrong arguments/],
    ["change n1 crown n2", /^a\.txt:3: .* unknown change "crown"/],
    ["change n1 add n9", /^a\.txt:3: .* there is no server n9/],
    ["change n1 remove n2 and", /^a\.txt:3: .* wrong arguments/],
    ["change n1 set-priority n2 high", /^a\.txt:3: .* "high" is not a number/],
    ["read n1", /^a\.txt:3: .* wrong arguments/],
    ["read n1 r1 later", /^a\.txt:3: .* unknown argument "later"/],
    ["snapshot n1 keep=all", /^a\.txt:3: .* "all" is not a number/],
    ["fetch-snapshot n1", /^a\.txt:3: .* n1 has no snapshot to fetch/],
    ["join n1", /^a\.txt:3: .* there is already a server n1/],
    ["restart n1", /^a\.txt:3: .* n1 is not down/],
    ["persist n1", /^a\.txt:3: .* n1 has no write in flight/],
    ["partition n1 n2", /^a\.txt:3: .* wrong arguments/],
    ["elect n1 n2", /^a\.txt:3: .* wrong arguments/],
    ["message n1 -> n2 request-vote-response term=1", /^a\.txt:3: .* write either granted or rejected=REASON/],
    ["message n1 -> n2 request-vote-response term=1 rejected=no", /^a\.txt:3: .* unknown reason "no"/],
    ["message n1 -> n2 hello term=1", /^a\.txt:3: .* unknown message "hello"/],
    ["message n1 -> n2 timeout-now", /^a\.txt:3: .* "term" is missing/],
    ["message n1 -> n2 timeout-now term=x", /^a\.txt:3: .* "x" is not a number/],
    ["message n1 -> n2 timeout-now term=1 term=2", /^a\.txt:3: .* "term" is given twice/],
    ["message n1 -> n2 timeout-now term=1 now", /^a\.txt:3: .* unknown argument "now"/],
    ["message n1 -> n2 append-entries term=1 prev=0 commit=0", /^a\.txt:3: .* "0" is not INDEX:TERM/],
    [
      "message n1 -> n2 append-entries term=1 prev=0:0 commit=0 entries=2:1",
      /^a\.txt:3: .* entry 2:1 does not follow entry 0/,
    ],
  ];
  for (const [command, expected] of mistakes) assert.match(errorOf(start, command), expected);
  assert.match(errorOf("status"), /^a\.txt:2: status: no cluster yet/);
  assert.match(errorOf("disk n1 logs=1", start), /^a\.txt:2: .* unknown argument "logs"/);
  assert.match(errorOf("disk n9 log=1", start), /^a\.txt:3: .* a disk for n9, which is not started/);
  assert.match(errorOf("setting speed 1", start), /^a\.txt:2: .* unknown setting "speed"/);
  assert.match(errorOf(start, "crash n1", "crash n1"), /^a\.txt:4: .* n1 is down/);
  assert.match(errorOf(start, "elect n1", "timeout n1"), /^a\.txt:4: .* n1 is already the leader/);
  assert.match(errorOf(start, "partition n1 | n2 n3", "elect n1"), /^a\.txt:4: .* n1 was not elected/);
});

test.run();
