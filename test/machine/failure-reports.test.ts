/** Commands, timers and attachments of built-in machines that throw. */

// @slow

import * as assert from "uvu/assert";
import { type NodeEvent, Rejection } from "../../src/index.ts";
import { FailureReports, type MachineFailure } from "../../src/machine/failure-reports.ts";
import { defineChanges, defineMachine } from "../../src/machine/index.ts";
import { clusterWithMachines } from "../support/machines.ts";
import { eventually } from "../support/network.ts";
import { Numbers } from "../support/numbers.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("replicated state: failures of machines");

const MEGABYTE = "x".repeat(1_000_000);

type File = { readonly file: string; readonly bug: string };

const files = defineMachine({
  name: "files",
  key: "file",
  state: () => new Numbers(),
  changes: defineChanges<string>(),
  commands: {
    closeFile(state, { bug }: File, context) {
      state.add("closed");
      if (state.get("repairs") !== null) return null;
      if (bug === "throws") throw new TypeError("a bug");
      if (bug === "rejects") throw new Rejection("FULL");
      if (bug === "returns too much") return Array(10).fill(MEGABYTE);
      for (;;) context.emit(MEGABYTE);
    },
    timer: (_, file: File, context) => context.setTimer("id", 1, "closeFile", file),
    attachment: (_, file: File, context) => context.attach("id", "closeFile", file),
    repair: (state) => state.add("repairs"),
  },
  queries: { closed: (state) => state.get("closed") ?? 0 },
});

async function start(failures: MachineFailure[]) {
  const onEvent = (_id: string, event: NodeEvent): void =>
    void (event.type === "machine-failed" && failures.push(event));
  return clusterWithMachines({ machines: [files], nodes: 1, onEvent });
}

const commandsOf = (failures: readonly MachineFailure[]) =>
  failures.map(({ machine, command, name }) => `${machine} ${command} ${name}`);

for (const bug of ["throws", "emits too much", "returns too much"]) {
  test(`a command that ${bug} changes nothing, and is reported to its caller and to the operator`, async () => {
    const failures: MachineFailure[] = [];
    await using cluster = await start(failures);
    const machine = cluster.client.machine(files);
    const error = await machine.closeFile({ file: "front", bug }).catch((thrown) => thrown);
    assert.match(`${error.code} ${error.message}`, /^MACHINE_FAILED files.closeFile of "front" .* bug in Conclave/);
    assert.is(await machine.closed(), 0);
    assert.equal(commandsOf(failures), ["files closeFile front"]);
    assert.match(failures[0]?.stack ?? "", bug === "returns too much" ? /\n +at / : /at .*closeFile/);
    assert.match(await cluster.client.cluster.metrics(), /^conclave_machine_failures_total 1$/m);
  });
}

for (const kind of ["timer", "attachment"] as const) {
  for (const bug of ["throws", "rejects"]) {
    test(`each ${kind} that ${bug} is reported once, and repeated until it succeeds, also after a restart`, async () => {
      const failures: MachineFailure[] = [];
      await using cluster = await start(failures);
      const machine = cluster.client.machine(files);
      const lease = await cluster.client.lease();
      await machine[kind]({ file: "front", bug }, { lease });
      await lease.release();
      await sleep(12_000);
      assert.equal(commandsOf(failures), ["files closeFile front"]);
      assert.match(await cluster.client.cluster.metrics(), /^conclave_machine_failures_total 3$/m);
      await cluster.restart("n1");
      await machine.repair();
      await eventually("the file to close", async () => (await machine.closed()) > 0);
      await sleep(12_000);
      assert.is(await machine.closed(), 1);
    });
  }
}

test("all failures are counted, and ten different ones are reported in a minute, with truncated messages", () => {
  const failures: MachineFailure[] = [];
  let elapsedMs = 0;
  const reports = new FailureReports(
    (failure) => failures.push(failure),
    () => elapsedMs,
  );
  for (let i = 0; i < 30; i++) reports.add(i, new Error(Math.floor(i / 2) + MEGABYTE));
  elapsedMs = 60_000;
  reports.add(30, null);
  assert.equal([reports.count, failures.map(({ index }) => index)], [31, [0, 2, 4, 6, 8, 10, 12, 14, 16, 18, 30]]);
  assert.is(failures[0]?.error.length, 1_001);
  assert.match(failures[0]?.stack ?? "", /x…\n +at /);
});

test.run();
