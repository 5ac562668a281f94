/** `checkLinearizability` on histories with a known verdict, and compared with a check that tries every order. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { suite } from "../../../support/suite.ts";
import { History } from "../history.ts";
import { checkLinearizability, type Model } from "../linearizability.ts";
import { changeResult, createHistory, getEndOrders, isLinearizable, schedules } from "./random-histories.ts";
import {
  append,
  type Operation,
  perform,
  type RegisterCall,
  type Result,
  read,
  register,
  swap,
  write,
} from "./register.ts";

const test = suite("testing: linearizability");

const accepts = (calls: readonly RegisterCall[], message = ""): void =>
  assert.is(checkLinearizability(register, calls)?.explanation, undefined, message);
const rejects = (calls: readonly RegisterCall[], message = ""): void =>
  assert.is(checkLinearizability(register, calls)?.type, "violation", message);

test("an empty history is linearizable, and so is one without results", () => {
  accepts([]);
  accepts([write("1", 1, null), append("2", 2, null)]);
});

test("a read returns the last written value", () => {
  accepts([write("1", 1, 2), read("1", 3, 4)]);
  rejects([write("1", 1, 2), read("", 3, 4)], "lost write");
  rejects([write("1", 1, 2), write("2", 3, 4), read("1", 5, 6)], "stale read");
  rejects([read("1", 1, 2)], "value that was never written");
  rejects([read("1", 1, 2), write("1", 3, 4)], "value that is written later");
});

test("a call takes effect at one moment between its start and its end", () => {
  accepts([write("1", 1, 6), read("", 2, 3), read("1", 4, 5)], "reads during a write");
  rejects([write("1", 1, 6), read("1", 2, 3), read("", 4, 5)], "the value is lost again");
  const writes = [write("1", 1, 3), write("2", 2, 4)];
  accepts([...writes, read("1", 5, 6)], "either write may be the last");
  accepts([...writes, read("2", 5, 6)], "either write may be the last");
  rejects([...writes, read("1", 5, 6), read("2", 7, 8)], "but not both");
  accepts([write("1", 1, 8), write("2", 2, 7), read("2", 3, 4), read("1", 5, 6)], "the first to start is the last");
});

test("a write takes effect once", () => {
  accepts([append("a", 1, 2), read("a", 3, 4)]);
  rejects([append("a", 1, 2), read("aa", 3, 4)]);
});

test("a swap takes effect if and only if it returns true", () => {
  accepts([write("1", 1, 2), swap(["1", "2"], true, 3, 4), read("2", 5, 6)]);
  accepts([write("1", 1, 2), swap(["3", "2"], false, 3, 4), read("1", 5, 6)]);
  rejects([write("1", 1, 2), swap(["3", "2"], false, 3, 4), read("2", 5, 6)], "swapped, but returned false");
  rejects([write("1", 1, 2), swap(["3", "2"], true, 3, 4)], "the expected value does not match");
  rejects([write("1", 1, 2), swap(["1", "2"], false, 3, 4)], "the expected value matches");
  rejects([write("1", 1, 2), swap(["1", "2"], true, 3, 6), swap(["1", "3"], true, 4, 5)], "two swaps succeed");
});

test("a call with an unknown outcome takes effect once at any time after its start, or never", () => {
  accepts([write("1", 1, null), read("", 2, 3)], "never");
  accepts([write("1", 1, null), read("1", 2, 3)], "immediately");
  accepts([write("1", 1, null), read("", 2, 3), write("2", 4, 5), read("2", 6, 7), read("1", 8, 9)], "later");
  rejects([read("1", 1, 2), write("1", 3, null)], "before its start");
  rejects([write("1", 1, null), read("1", 2, 3), write("2", 4, 5), read("1", 6, 7)], "a write twice");
  rejects([append("a", 1, null), read("aa", 2, 3)], "an append twice");
  rejects([append("a", 1, null), read("a", 2, 3), read("", 4, 5)], "and is undone");
  accepts([append("a", 1, null), append("a", 2, null), read("aa", 3, 4)], "two equal calls");
  rejects([append("a", 1, null), read("aa", 2, 3), append("a", 4, null)], "the second equal call starts too late");
  accepts([swap(["", "1"], null, 1, null), read("1", 2, 3)], "a swap");
  accepts([swap(["2", "1"], null, 1, null), write("2", 2, 3), read("1", 4, 5)], "a swap that succeeds later");
  rejects([swap(["2", "1"], null, 1, null), read("1", 2, 3)], "a swap that cannot succeed");
});

test("several calls with unknown outcomes may take effect before one result, in any order", () => {
  const unknown = ["a", "b", "c", "d"].map((text, i) => append(text, i + 1, null));
  accepts([...unknown, read("dbca", 5, 6)]);
  rejects([...unknown, read("dbca", 5, 6), read("dbcaa", 7, 8)]);
});

test("a call that starts at the moment at which another one ends is concurrent with it", () => {
  accepts([write("1", 1, 2), read("1", 2, 3)]);
  accepts([write("1", 1, 2), read("", 2, 3)]);
  rejects([write("1", 1, 2), read("", 3, 4)]);
});

test("the times of a clock have no influence", () => {
  const history = new History<Operation, Result>(() => 7);
  history.invoke("a", { type: "write", text: "1" }).ok(null);
  history.invoke("b", { type: "read" }).ok("");
  assert.is(checkLinearizability(register, history.calls)?.type, "violation");
});

test("each key is checked separately", () => {
  const keyed = { ...register, keyOf: (operation: Operation) => ("text" in operation ? operation.text : "1") };
  const calls = [write("1", 1, 2), write("2", 3, 4), read("1", 5, 6)];
  rejects(calls);
  assert.is(checkLinearizability(keyed, calls), null);
  assert.is(checkLinearizability(keyed, [...calls, read("", 7, 8)])?.key, "1");
});

test("without keyOf, all operations are checked together", () => {
  const { keyOf: _, ...unkeyed } = register;
  const finding = checkLinearizability(unkeyed, [write("1", 1, 2), read("", 3, 4)]);
  assert.match(finding?.explanation ?? "", /^Not linearizable: no order of these calls explains the result/);
});

test("the order of the calls in the array does not matter", () => {
  accepts([read("1", 3, 4), write("1", 1, 2)]);
  rejects([read("", 3, 4), write("1", 1, 2)]);
});

test("a violation contains the calls up to the first result that cannot be explained, and the possible states", () => {
  const calls = [
    write("1", 1, 4),
    write("2", 2, 3),
    append("x", 5, null),
    read("3", 6, 8),
    read("2", 7, 9),
    write("3", 10, 11),
  ];
  const finding = checkLinearizability(register, calls);
  assert.equal(finding?.calls, calls.slice(0, 5));
  assert.is(
    finding?.explanation,
    [
      'Not linearizable: no order of these calls of "register" explains the result marked with >.',
      "  1..4  c1  write 1 -> null",
      "  2..3  c2  write 2 -> null",
      "  5..   c5  append x -> unknown",
      '> 6..8  c6  read -> "3"',
      '  7..9  c7  read -> "2"',
      'Possible states before it: "1" or "1x" or "2" or "2x"',
    ].join("\n"),
  );
});

test("the explanation of a long history shows the last calls, those with unknown outcomes, and the times", () => {
  let nowMs = 0;
  const history = new History<Operation, Result>(() => nowMs++ / 2);
  history.invoke("lost", { type: "write", text: "0" }).unknown();
  for (let i = 1; i <= 100; i++) history.invoke("a", { type: "write", text: `${i}` }).ok(null);
  history.invoke("b", { type: "read" }).ok("never");
  const lines = checkLinearizability(register, history.calls)?.explanation.split("\n") ?? [];
  assert.is(lines[1], "  (62 earlier calls are not shown)");
  assert.match(lines[2] ?? "", /^ {2}1 \(0\.0 ms\)\.\. +lost +write 0 -> unknown$/);
  assert.match(lines.at(-2) ?? "", /^> 202 \(100\.5 ms\)\.\.203 \(101\.0 ms\) +b +read -> "never"$/);
});

/** Calls that take too many steps to check. */
const HARD_CALLS = [...Array.from({ length: 30 }, (_, i) => append(`${i},`, i + 1, null)), read("never", 31, 32)];

test("a search that exceeds maxSteps is undecided", () => {
  const finding = checkLinearizability(register, HARD_CALLS, { maxSteps: 20_000 });
  assert.is(finding?.type, "undecided");
  assert.match(finding?.explanation ?? "", /^Undecided: /);
});

test("a violation of one key takes precedence over another key that is undecided", () => {
  const keyed = { ...register, keyOf: ({ type }: Operation) => (type === "swap" ? "swaps" : "others") };
  const calls = [...HARD_CALLS, swap(["1", "2"], true, 33, 34)];
  assert.is(checkLinearizability(keyed, calls, { maxSteps: 1_000 })?.key, "swaps");
});

test("a violation is found despite many calls with unknown outcomes", () => {
  const createCalls = (createUnknown: (i: number, start: number) => RegisterCall): RegisterCall[] =>
    Array.from({ length: 40 }, (_, i) => [createUnknown(i, 4 * i), write(`w${i}`, 4 * i + 1, 4 * i + 2)])
      .flat()
      .concat(read("never", 200, 201));
  rejects(
    createCalls((i, start) => write(`u${i}`, start, null)),
    "different calls, of which a naive search would try 2^40 subsets",
  );
  rejects(
    createCalls((_, start) => append("x", start, null)),
    "equal calls",
  );
});

const text = fc.constantFrom("a", "b", "");
const operation: fc.Arbitrary<Operation> = fc.oneof(
  fc.constant({ type: "read" as const }),
  fc.record({ type: fc.constantFrom("write" as const, "append" as const), text }),
  fc.record({ type: fc.constant("swap" as const), expected: text, text }),
);

/** Histories of a real register. */
const histories = (maxCalls: number): fc.Arbitrary<RegisterCall[]> =>
  schedules(operation, maxCalls).map((schedule) => {
    let state = "";
    return createHistory(schedule, (next) => {
      const performed = perform(state, next);
      state = performed.state;
      return performed;
    });
  });

test.random("every history of a real register is linearizable", (runs) =>
  fc.assert(
    fc.property(histories(40), (calls) => accepts(calls)),
    { numRuns: runs(500) },
  ),
);

test.random("after a result was changed, the check agrees with one that tries every order", async (runs) => {
  const counts = { accepted: 0, rejected: 0 };
  const results = fc.oneof(
    fc.array(text, { maxLength: 3 }).map((parts) => parts.join("")),
    fc.boolean(),
  );
  await fc.assert(
    fc.property(histories(6), fc.nat(), results, (correct, choice, result) => {
      const calls = changeResult(correct, choice, () => result);
      const firstWrong = getEndOrders(calls).find((order) => !isLinearizable(register, calls, order));
      const finding = checkLinearizability(register, calls);
      assert.is(finding === null, firstWrong === undefined);
      if (finding === null) {
        counts.accepted++;
        return;
      }
      counts.rejected++;
      assert.equal(
        finding.calls,
        calls.filter(({ start }) => start.order <= (firstWrong ?? 0)),
      );
    }),
    { numRuns: runs(2_000) },
  );
  assert.ok(counts.accepted > 20 && counts.rejected > 20, JSON.stringify(counts));
});

test("keys that are used in the same call, or connected by other calls, are checked together", () => {
  const history = new History<readonly string[], null>();
  for (const keys of [["a"], ["b", "c"], ["d"], ["c", "d"], [], ["b"], ["e", "e"]]) history.invoke("c", keys).ok(null);
  /** Returns the key and the operations that are checked together with an operation. */
  const getGroup = (operationName: string): readonly string[] | undefined => {
    const model: Model<null, readonly string[], null> = {
      initialState: null,
      keyOf: (keys) => keys,
      step: (_, keys) => (keys.join("+") === operationName ? [] : [null]),
      describeState: () => "",
      describeOperation: (keys) => keys.join("+"),
      describeResult: () => "",
    };
    const finding = checkLinearizability(model, history.calls);
    return finding === null ? undefined : [finding.key, ...finding.calls.map((call) => call.operation.join("+"))];
  };
  assert.equal(getGroup("a"), ["a", "a"]);
  assert.equal(getGroup("b"), ["b, c, d", "b+c", "d", "c+d", "b"]);
  assert.equal(getGroup("e+e"), ["e", "e+e"]);
  assert.equal(getGroup(""), ["", ""]);
  assert.is(getGroup("none"), undefined);
});

test.run();
