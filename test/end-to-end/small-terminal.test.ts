/** The demo in a real terminal of 80 by 24. `onTerminal` checks that no line is wider than the terminal. */

// @slow @long

import * as assert from "uvu/assert";
import { type Client, defineActor, UnrecoverableError } from "../../src/client.ts";
import { LISTINGS } from "../../src/tools/cli/repl/commands.ts";
import { STEADY_CHILD } from "../support/steady-clock.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { closeTerminals, columnsOf, hasTerminal, onTerminal, openTerminal, printedLines } from "./terminal.ts";

const tests = suite("end-to-end: small terminal");
tests.after(closeTerminals);
const test = tests.skipIf(
  hasTerminal ? null : "this host lacks the `script` of util-linux, which creates a pseudo-terminal",
);

const CTRL_C = "\u0003";
const LONG = `請求書🎉-${"invoices-of-a-customer-".repeat(4)}end`;
const SENTENCE = "the server has responded with the status 503, ".repeat(4);

const cart = defineActor({
  name: "cart",
  state: () => ({ note: "" }),
  methods: {
    fill({ state, rows, schedule }): void {
      state.note = SENTENCE;
      rows.set(LONG, SENTENCE);
      schedule({ delayMs: 3_600_000 }, "fill");
    },
  },
});

/** Gives each listing rows with long names. */
async function fill(client: Client): Promise<void> {
  await client.put(LONG, SENTENCE);
  const queue = client.queue(LONG);
  const failed = Promise.withResolvers();
  const worker = queue.work((job) => job.step(LONG, () => Promise.reject(new UnrecoverableError(SENTENCE))), {
    onError: failed.resolve,
  });
  await queue.push(SENTENCE, { id: "failed", name: LONG, group: LONG });
  await failed.promise;
  await worker.close();
  await queue.push(SENTENCE, { id: LONG, children: [{ data: SENTENCE, name: LONG, group: LONG }] });
  await queue.schedule(LONG, SENTENCE, { cron: "0 9 1 1 *", timeZone: "America/Argentina/Buenos_Aires" });
  await client.elect(LONG, { value: SENTENCE });
  await client.actor(cart, LONG).fill();
}

const LISTING_LINES = [
  "queues",
  `groups ${LONG}`,
  `schedules ${LONG}`,
  `jobs ${LONG}`,
  `job ${LONG} failed`,
  `flow ${LONG} ${LONG}`,
  "locks",
  `holders ${LONG}`,
  "actors cart",
  `actor cart/${LONG}`,
  `rows cart/${LONG}`,
  "list",
  "logs",
];

test.slow("the help and every listing fit, also with long names, with a dead node, and after a resize", () =>
  onTerminal(
    3,
    async (terminal, cluster) => {
      await terminal.see(/conclave> /);
      const help = await terminal.run("help");
      assert.ok(help.length > 10 && help.length < 24, help.join("\n"));
      await fill(await cluster.connect({ nodes: [...cluster.urls.values()], actors: [cart] }));
      for (const { name } of LISTINGS) assert.ok(LISTING_LINES.some((line) => line.split(" ")[0] === name));
      const showAll = async (option = ""): Promise<void> => {
        for (const line of LISTING_LINES) {
          const output = (await terminal.run(line + option)).join("\n");
          assert.match(output, /請求書🎉-|holds|^index /m, output);
          assert.not.match(output, /^[A-Z_]{5,} [A-Z"]|\n\n\n/m, `an error, or empty rows:\n${output}`);
        }
        for (const line of ["status", "members"]) assert.match((await terminal.run(line + option)).join("\n"), "n3");
      };
      await showAll();
      await showAll(" --full");
      assert.match((await terminal.run(`job ${LONG} failed`)).join("\n"), /^reason +the server has responded/m);

      const [, header = "", row = ""] = /^(key .*)\n(.*)/m.exec((await terminal.run("list")).join("\n")) ?? [];
      assert.is(columnsOf(row.split(/(?<= {2})\d/)[0] ?? ""), header.indexOf("revision"), "wide characters align");

      terminal.type("kill leader\r");
      const [[, killed] = []] = await terminal.seeAll(/killed (n\d).*?conclave> /s, /leader of term/);
      await showAll();
      const status = await terminal.run("status");
      assert.match(status.join("\n"), /^node +role +term +last index +committed +applied/m);
      assert.ok(status.includes(`${killed} is down: type "restart ${killed}".`), status.join("\n"));

      for (const columns of [50, 130]) {
        terminal.resize(columns);
        await showAll();
      }
      assert.match((await terminal.run("status")).join("\n"), /disk quota +version$/m);
    },
    { FORCE_COLOR: "0", ...STEADY_CHILD },
  ),
);

test.slow("a visitor runs a job, moves a lock between two terminals, and loses and regains the majority", () =>
  onTerminal(
    3,
    async (demo, cluster) => {
      const second = openTerminal(cluster, ["client.ts"]);
      await Promise.all([demo.see(/conclave> /), second.see(/conclave> /)]);
      await second.run("push mails hello");
      demo.type("work mails\r");
      await demo.see(/completed job \S+: hello/);

      demo.type(`${CTRL_C}lock x\r`);
      await demo.see(/holding the lock x/);
      second.type("lock x\r");
      await second.see(/waiting for the lock x/);
      demo.type(CTRL_C);
      await Promise.all([demo.see(/released the lock x.*conclave> /s), second.see(/holding the lock x/)]);
      await second.exit();
      second.assertFits();

      for (const line of ["kill n1", "kill n2"]) await demo.run(line);
      assert.match((await demo.run("get a")).join(" "), /NO_LEADER .* n1, n2 are down: type "restart"\./);
      demo.type("restart\r");
      await demo.seeAll(/restarted n1, n2/, /leader of term/);
      assert.not.match(printedLines(demo.screen).join(" "), /force-new-cluster|backup/);
      demo.type("lock x\r");
      await demo.see(/holding the lock x/);
    },
    { FORCE_COLOR: "0", ...STEADY_CHILD },
  ),
);

test.slow("--help of the client fits the screen", async () => {
  const terminal = openTerminal(await Cluster.prepare(1), ["client.ts", "--help"]);
  assert.is(await terminal.ended, 0);
  const help = terminal.screen.slice(terminal.screen.indexOf("Usage:")).trimEnd();
  assert.match(help, /put KEY VALUE.*Topics: /s);
  assert.ok(printedLines(help).length <= 24, help);
  terminal.assertFits();
});

tests.run();
