/** `conclave replay`: repeats what `conclave record` has recorded, and compares the states with those of the nodes. */

import { type Command, Option } from "commander";
import { hasCode, invalidArgument } from "../../platform/errors.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { captureRaft, type Raft } from "../../raft/index.ts";
import { VERSION } from "../../server/version.ts";
import { readIncident } from "../../storage/index.ts";
import { colours, errorText, table } from "./console/index.ts";
import { alignClocks, type RecordingAnswer } from "./incident/clocks.ts";
import { decodePiece } from "./incident/pieces.ts";
import { replay } from "./incident/replay.ts";
import { type Difference, type NodeSummary, Summary } from "./incident/summary.ts";
import { type Replay, serveReplay } from "./replay-page.ts";

export const define = (command: Command) =>
  command
    .description(
      "Repeats every step of the nodes with this release of Conclave, and checks that the states are the same.\n\n" +
        "The exit code is 1 if a state differs, or if the file is damaged.",
    )
    .argument("<file>", 'a file that "conclave record" has written')
    .option("--json", "print the summary as JSON")
    .addOption(
      new Option("--ui", "show the recording in the browser, with its elections and messages").conflicts([
        "json",
        "node",
      ]),
    )
    .option("--node <id>", "print the state of this node as JSON, at the end of the recording or at a time")
    .option("--at <time>", "the time, such as 2026-12-23T17:30:00.250Z");

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const [path] = command.processedArgs;
  const { node, at } = values;
  if (at !== undefined && node === undefined) throw invalidArgument("--at needs --node, which names the node to show.");
  const untilMs = at === undefined ? Infinity : Date.parse(at);
  if (Number.isNaN(untilMs)) throw invalidArgument(`--at has to look like 2026-12-23T17:30:00.250Z, not "${at}".`);

  if (values.ui === true) {
    const { url } = await serveReplay(await readReplay(path));
    console.log(`The recording is shown at ${url} until you press Ctrl-C.`);
    return;
  }
  const summary = new Summary();
  const cores = new Map<string, Raft>();
  let damage: unknown = null;
  try {
    for await (const event of replay(readIncident(realEnvironment.disk, path), untilMs)) {
      summary.add(event);
      cores.set(event.node, event.raft);
    }
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT") || cores.size === 0) throw error;
    damage = error; // Everything before it can be used.
  }
  const until = at === undefined ? "" : ` up to ${at}`;
  if (cores.size === 0) throw invalidArgument(`${path} has no records of a node${until}.`);
  if (node !== undefined) {
    const raft = cores.get(node);
    const known = [...cores.keys()].sort().join(", ");
    if (raft === undefined) throw invalidArgument(`${path} has no records of "${node}"${until}, only of ${known}.`);
    console.log(stateText(raft));
  } else if (values.json === true) console.log(JSON.stringify({ nodes: summary.nodes, leaders: summary.leaders }));
  else console.log(summaryText(summary));
  if (damage !== null) console.error(`${errorText(damage)} Everything before it was replayed.`);
  process.exitCode = damage === null && summary.nodes.every(({ differences }) => differences.length === 0) ? 0 : 1;
}

/** Returns what the live page shows. @throws ConclaveError if the file has no such records */
async function readReplay(path: string): Promise<Replay> {
  const answers: RecordingAnswer[] = [];
  try {
    for await (const bytes of readIncident(realEnvironment.disk, path)) {
      const piece = decodePiece(bytes);
      if (piece.type !== "recording") continue;
      const { json, sentMs, receivedMs } = piece;
      answers.push({ recording: JSON.parse(json), sentMs, receivedMs });
    }
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT") || answers.length === 0) throw error;
    console.error(`${errorText(error)} Everything before it is shown.`);
  }
  if (answers.length === 0) throw invalidArgument(`${path} has no records for the browser.`);
  return alignClocks(answers);
}

/** The entries in memory are left out: there are thousands, and their content was not recorded. */
function stateText(raft: Raft): string {
  const { log, ...state } = captureRaft(raft);
  const { entries: _, ...positions } = log;
  return JSON.stringify(
    { ...state, log: positions },
    (_key, value: unknown) => {
      if (value instanceof Map) return Object.fromEntries(value);
      return value instanceof Set ? [...value] : value;
    },
    2,
  );
}

function summaryText({ nodes, leaders }: Summary): string {
  const differences = nodes.flatMap(({ node, differences }) => differences.map((one) => differenceText(node, one)));
  const unchecked = nodes.filter((one) => one.verifiedMs === null && one.differences.length === 0);
  const parts = [
    leaders.map(({ atMs, term, leader }) => `${timeText(atMs)}  ${leader} leads term ${term}`).join("\n"),
    table([["node", "recorded", "steps", "terms", "elections", "votes", "restarts", "gaps"], ...nodes.map(rowOf)]),
    differences.join("\n"),
    unchecked.map(({ node }) => `The recording of ${node} is too short to compare its state.`).join("\n"),
    differences.length + unchecked.length === 0
      ? colours.green("All compared states are the same as on the nodes.")
      : "",
  ];
  return parts.filter((part) => part !== "").join("\n\n");
}

const rowOf = (summary: NodeSummary): string[] => {
  const { node, fromMs, toMs, steps, firstTerm, lastTerm, elections, votes, restarts, gaps } = summary;
  const terms = firstTerm === lastTerm ? `${firstTerm}` : `${firstTerm}–${lastTerm}`;
  const seconds = `${((toMs - fromMs) / 1_000).toFixed(1)} s`;
  return [node, seconds, steps.toLocaleString("en"), terms, ...[elections, votes, restarts, gaps].map(String)];
};

function differenceText(node: string, { version, afterMs, untilMs, reason }: Difference): string {
  const from = afterMs === null ? "" : `after ${timeText(afterMs)} and `;
  const where = `${node} differs ${from}up to ${timeText(untilMs)}: ${reason}.`;
  return `${colours.red(where)} The node has run Conclave ${version}, and this is ${VERSION}.`;
}

const timeText = (ms: number): string => new Date(ms).toISOString();
