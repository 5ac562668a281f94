/** Mutants of the time of the cluster, and of its deadlines. */

import type { Mutant } from "./mutant.ts";

export const DEADLINE_MUTANTS: readonly Mutant[] = [
  {
    name: "timer-fires-early",
    rule: "A timer fires only after its delay.",
    profile: "calm",
    features: ["locks", "machines"],
    faultKinds: ["slow-client"],
    caughtBy: ["timer-safety"],
    edits: [
      {
        file: "machine/deadlines.ts",
        find: "this.#nowMs(kind) + Math.ceil(delayMs)",
        replace: "this.#nowMs(kind) + Math.ceil(0.9 * delayMs)",
      },
    ],
  },
  {
    name: "timer-fires-late",
    rule: "The leader proposes a tick as soon as the first deadline is due.",
    profile: "calm",
    features: ["locks", "machines"],
    faultKinds: ["slow-client"],
    caughtBy: ["timer-on-time"],
    edits: [{ file: "machine/deadlines.ts", find: "first.dueMs + 1 -", replace: "first.dueMs + 500 -" }],
  },
  {
    name: "replaced-timer-fires",
    rule: "A timer that was replaced does not fire.",
    profile: "calm",
    features: ["locks", "machines"],
    faultKinds: ["slow-client"],
    caughtBy: ["timer-safety"],
    edits: [
      {
        file: "machine/deadlines.ts",
        find: "this.#remove(this.#byId(kind).get(id));\n    this.#add(",
        replace: "this.#add(",
      },
    ],
  },
  {
    name: "snapshot-without-timers",
    rule: "Snapshots contain the timers.",
    profile: "adversarial",
    features: ["locks", "machines"],
    faultKinds: ["kill", "isolation"],
    edits: [{ file: "machine/deadlines.ts", find: "this.#orders[kind].clone()", replace: "newOrder()" }],
  },
  {
    name: "tick-lost-with-leadership",
    rule: "A leader whose tick was not committed proposes ticks again when it is elected again.",
    profile: "faulty",
    features: ["locks", "machines"],
    faultKinds: ["leadership-transfer", "isolation"],
    caughtBy: ["timer-on-time", "resources-released", "elapsed-time-rate"],
    edits: [{ file: "server/ticker.ts", find: "{ ok: end, fail: end }", replace: "{ ok: end, fail: () => {} }" }],
  },
  {
    name: "time-between-leaders-lost",
    rule: "The time between the last entry of a leader and the first of the next one counts.",
    profile: "faulty",
    features: ["machines"],
    faultKinds: ["long-outage", "idle-period", "crash", "isolation"],
    caughtBy: ["elapsed-time-rate"],
    edits: [{ file: "machine/cluster-time.ts", find: "reading.clockMs + reading.ageMs", replace: "reading.clockMs" }],
  },
  {
    name: "leader-clocks-not-followed",
    rule: "A new leader continues the time by monotonic clocks, whatever its wall clock shows.",
    profile: "faulty",
    features: ["machines"],
    faultKinds: ["clock-jump", "leadership-transfer"],
    caughtBy: ["elapsed-time-rate"],
    edits: [{ file: "server/turn-hooks.ts", find: "    leaderClocks.handleEntries(entries);\n", replace: "" }],
  },
  {
    name: "elapsed-time-by-wall-clock",
    rule: "The elapsed time follows the monotonic clock of the leader, not the wall clock.",
    profile: "faulty",
    features: ["machines"],
    faultKinds: ["clock-jump"],
    caughtBy: ["elapsed-time-rate"],
    edits: [
      {
        file: "machine/cluster-time.ts",
        find: "term === last.term ? { clockMs, ageMs: 0 }",
        replace: "term === last.term ? undefined",
      },
    ],
  },
  {
    name: "downtime-not-counted",
    rule: "Timers count the time in which all nodes were down.",
    profile: "adversarial",
    features: ["machines"],
    faultKinds: ["power-loss"],
    caughtBy: ["elapsed-time-rate"],
    edits: [{ file: "machine/cluster-time.ts", find: "last.timeMs === 0 ? 0 : timeMs - last.timeMs", replace: "0" }],
  },
  {
    name: "uptime-by-wall-clock",
    rule: "A monotonic timer does not count time that only wall clocks have measured.",
    profile: "adversarial",
    features: ["queues"],
    faultKinds: ["power-loss", "clock-jump"],
    caughtBy: ["timer-safety", "mutual-exclusion"],
    edits: [{ file: "machine/cluster-time.ts", find: "(isCertain ? passedMs : downMs)", replace: "passedMs" }],
  },
];
