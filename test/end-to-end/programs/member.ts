/** A program with an embedded node. */

import { setTimeout as sleep } from "node:timers/promises";
import { defineMachine } from "../../../src/machine/index.ts";
import { joinWithMachines } from "../../support/machines.ts";
import { Numbers } from "../../support/numbers.ts";
import { blockUntilExists, codeOf, fail, readSettings, report, serveCalls } from "./common.ts";

export interface MemberSettings {
  readonly id: string;
  readonly config: string;
  readonly dataDir: string;
  /** Whether the node runs the machine that the calls of this program need. */
  readonly hasLedger: boolean;
}

/** The result of `stall`. */
export interface Stall {
  readonly ms: number;
  readonly term: number;
  /** Whether the node still considered itself the leader after the stall. */
  readonly wasLeader: boolean;
  /** The ids that a linearizable read returned in the first turn after the stall. */
  readonly linearizableRead: readonly string[];
  /** The ids that a lease read returned in the same turn. */
  readonly leaseRead: readonly string[];
}

const LONG = { timeoutMs: 60_000 };

/** Counts how often the command of each id was applied. */
const ledgerMachine = defineMachine({
  name: "ledger",
  state: () => new Numbers(),
  commands: { add: (state, id: string) => state.add(id) },
  queries: { entries: (state) => state.ids.map((id) => ({ id, times: state.get(id) })) },
});

const { id, config, dataDir, hasLedger } = readSettings<MemberSettings>();
const machines = hasLedger ? [ledgerMachine] : undefined;
const node = await joinWithMachines({
  id,
  config,
  dataDir,
  machines,
  onEvent: (event) => report(event.type, event),
}).catch(fail);
void node.stopped.then((error) => error !== null && fail(error));

const ledger = node.client.machine(ledgerMachine);
const idsOf = (entries: readonly { readonly id: string }[]): string[] => entries.map((entry) => entry.id);
let written = 0;
let isWriting = true;
let writer = Promise.resolve();

async function writeOne(): Promise<void> {
  const entryId = `${id}: ${++written}`;
  try {
    await ledger.add(entryId, LONG);
    report("acknowledged", { id: entryId });
  } catch (error) {
    report("write-failed", { id: entryId, code: codeOf(error) });
  }
}

serveCalls({
  status: () => node.status(),
  /** The entries of this node. */
  entries: () => ledger.entries(undefined, { consistency: "stale", node: id, ...LONG }),

  /** Starts a continuous writer. */
  async startWriting() {
    await writeOne();
    writer = (async () => {
      while (isWriting) await writeOne();
    })();
  },

  /** Waits for this number of further writes. */
  async waitForWrites(count: number) {
    for (const until = written + count; written < until;) await sleep(10);
  },

  /** Stops the writer after its current write. */
  async stopWriting() {
    isWriting = false;
    await writer;
  },

  /** Blocks the event loop for at least `ms`, and until the file `gate` exists. Fails if this node does not lead. */
  async stall({ ms, gate }: { readonly ms: number; readonly gate: string }): Promise<Stall> {
    const text = JSON.stringify(Array.from({ length: 100_000 }, (_, i) => ({ number: i, text: `text ${i}` })));
    const { term } = node.status();
    if (!node.isLeader) throw new Error("this node does not lead");
    report("stall-started");
    const last = writeOne(); // Not sent before the stall.
    const startMs = performance.now();
    const parse = (): void => void JSON.parse(text);
    while (performance.now() < startMs + ms) parse();
    blockUntilExists(gate, parse);
    const stalledMs = performance.now() - startMs;
    const wasLeader = node.isLeader;
    const reads = [ledger.entries(undefined, LONG), ledger.entries(undefined, { consistency: "lease", ...LONG })];
    const [linearizable = [], lease = []] = await Promise.all(reads);
    await last;
    return { ms: stalledMs, term, wasLeader, linearizableRead: idsOf(linearizable), leaseRead: idsOf(lease) };
  },
});
report("ready");
