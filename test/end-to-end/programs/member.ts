/** A program with an embedded node. */

import { setTimeout as sleep } from "node:timers/promises";
import { joinWithMachines } from "../../support/machines.ts";
import { blockUntilExists, codeOf, fail, readSettings, report, serveCalls } from "./common.ts";
import { ledger1, ledger2 } from "./ledger.ts";

export interface MemberSettings {
  readonly id: string;
  readonly config: object;
  readonly dataDir: string;
  /** The version of the state machine in `ledger.ts`; 0 for none. */
  readonly version: 0 | 1 | 2;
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

const { id, config, dataDir, version } = readSettings<MemberSettings>();
const machines = [undefined, [ledger1], [ledger2]][version];
const node = await joinWithMachines({
  id,
  config,
  dataDir,
  machines,
  onEvent: (event) => report(event.type, event),
}).catch(fail);
void node.stopped.then((error) => error !== null && fail(error));
process.once("SIGTERM", () => void node.close().then(() => process.exit(0), fail));

const ledger = version === 2 ? node.client.machine(ledger2) : node.client.machine(ledger1);
const idsOf = (entries: readonly { readonly id: string }[]): string[] => entries.map((entry) => entry.id);
let written = 0;
let isWriting = true;
let writer = Promise.resolve();

async function writeOne(): Promise<void> {
  const entry = { id: `${id} of version ${version}: ${++written}`, euros: written };
  try {
    await ledger.add(entry, LONG);
    report("acknowledged", { id: entry.id });
  } catch (error) {
    report("write-failed", { id: entry.id, code: codeOf(error) });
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
    for (const until = written + count; written < until; ) await sleep(10);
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
