/** A rolling upgrade to the next version of a state machine, under load. */

// @full-tier @long

import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { codeOf } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { leaderOf, POLL_MS } from "./cluster.ts";
import { entriesOf, withEmbeddedCluster } from "./embedded-cluster.ts";
import { type LedgerEntry, ledger1, ledger2, type Origin } from "./programs/ledger.ts";

const test = suite("end-to-end: upgrade");

const WRITERS = 4;
/** The number of successful commands between two steps. */
const WRITES = 40;

test.slow(
  "while processes are upgraded one by one, every call succeeds, and each command is applied once",
  () =>
    withEmbeddedCluster(3, async (cluster) => {
      const members = new Map((await cluster.startMembers(1)).map((member) => [member.name, member]));
      const programs = [...members.values()];
      await Promise.all(programs.map((member) => member.call("startWriting")));
      const client = await cluster.client();
      const [version1, version2] = [client.machine(ledger1), client.machine(ledger2)];

      const written = new Set<string>();
      let isOver = false;
      const write = async (writer: number): Promise<void> => {
        for (let i = 1; !isOver; i++) {
          const id = `${writer} ${i}`;
          assert.is(await version1.add({ id, euros: i }), 1);
          written.add(id);
        }
      };
      const writers = Promise.all(Array.from({ length: WRITERS }, (_, i) => write(i)));
      const untilMoreWrites = async (): Promise<void> => {
        const target = written.size + WRITES;
        while (written.size < target) await Promise.race([writers, sleep(POLL_MS)]);
      };

      /** Returns the error code of a command that only version 2 has. */
      const rejectionCode = async (): Promise<string> => {
        for (;;) {
          const code = await codeOf(version2.deposit({ id: "early", cents: 1, origin: "deposit" }, { timeoutMs: 100 }));
          if (code !== "TIMEOUT" && code !== "NO_LEADER") return code;
        }
      };
      const leader = await leaderOf(client);
      for (const id of [leader, ...[...cluster.urls.keys()].filter((other) => other !== leader)]) {
        assert.is(await rejectionCode(), "MACHINE_INACTIVE", `${id} still runs version 1`);
        await members.get(id)?.call("stopWriting");
        await members.get(id)?.kill("SIGTERM");
        await untilMoreWrites(); // While the process is stopped.
        const member = await cluster.startMember(id, 2);
        members.set(id, member);
        programs.push(member);
        await member.call("startWriting");
        await member.call("waitForWrites", WRITES / 4);
      }

      await version2.deposit({ id: "first", cents: 1, origin: "deposit" });
      await untilMoreWrites();
      isOver = true;
      await writers;
      await Promise.all([...members.values()].map((member) => member.call("stopWriting")));
      for (const program of programs) {
        assert.equal(program.events("write-failed"), [], program.name);
        for (const line of program.events("acknowledged")) written.add(String(line["id"]));
      }

      const [first = [], ...rest] = await entriesOf<LedgerEntry>([...members.values()]);
      for (const entries of rest) assert.equal(entries, first, "all nodes are equal");
      assert.equal(
        new Set(first.map(({ id }) => id)),
        new Set([...written, "first"]),
        "the nodes contain all acknowledged commands, and no others",
      );
      assert.ok(first.every(({ times }) => times === 1));
      const count = (origin: Origin): number => first.filter((entry) => entry.origin === origin).length;
      assert.ok(count("add in version 1") >= 2 * cluster.urls.size * WRITES - WRITES);
      assert.ok(count("add in version 2") >= WRITES);
      assert.is(count("deposit"), 1);

      await members.get("n3")?.kill("SIGTERM");
      const outdated = await cluster.startMember("n3", 1);
      assert.equal(await outdated.exited, { code: 1, signal: null });
      assert.match(
        outdated.errors,
        /^MACHINE_MISSING .*version 2 of machine "ledger", which this release of Conclave does not have/m,
      );
      const upgraded = await cluster.startMember("n3", 2);
      await version2.deposit({ id: "last", cents: 1, origin: "deposit" });
      assert.is((await entriesOf<LedgerEntry>([upgraded]))[0]?.length, first.length + 1);
      test.note([
        `${written.size} commands while three processes were upgraded one by one; none failed, and none was applied twice:`,
        `${count("add in version 1")} by version 1, and ${count("add in version 2")} by version 2`,
      ]);
    }),
  { timeoutMs: 120_000 },
);

test.run();
