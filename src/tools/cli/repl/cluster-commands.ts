/** Commands about the cluster: its leader, its members, and backups. */

import type { BackupProgress } from "../../../backup.ts";
import { throttleProgress } from "../../../base/async/progress.ts";
import { untilAborted } from "../../../base/async/wait.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { byteSize } from "../../../base/units.ts";
import type { MembershipChange, MemberView, NodeReport, SharedNodeStatus } from "../../../client.ts";
import { describeHold } from "../../../features/queue/capacity.ts";
import { queues } from "../../../features/queue/machine/machine.ts";
import { describeQuotas } from "../../../machine/quota-use.ts";
import { hasSecretPrefix, idOfSecret } from "../../../security/secret.ts";
import { CLUSTER_VERSIONS } from "../../../transport/link/hello.ts";
import type { QuotaUse } from "../../../transport/protocol/recording.ts";
import { type TextTable, UNLIMITED_WIDTH } from "../output/layout.ts";
import { colourOf, colours, describeMissingPayloads, leaderText } from "../output/text.ts";
import {
  type Arguments,
  NODE_OPTION,
  nodeOption,
  parseInteger,
  type ReplCommand,
  type ReplContext,
  untilCtrlC,
} from "./command.ts";
import { FULL_OPTION, isFull, printTables, type Section, timeText } from "./listing.ts";

/**
 * Loaded on demand, because backups need the storage and all state machines, which would double the time that each
 * command takes to start.
 */
const loadBackups = () => import("../../../backup.ts");

const leader: ReplCommand = {
  name: "leader",
  topic: "cluster",
  usage: "leader",
  help: "show the leader",
  example: "leader --watch",
  words: [0, 0],
  options: { "--watch": { help: "also print each new leader, until Ctrl-C" } },
  run: async ({ options }, context) => {
    const { client, signal, print } = context;
    if (options.has("--watch")) return untilCtrlC(context, (stopped) => watchLeader(context, stopped));
    // Only a leader responds to this call. Right after a crash, the client would otherwise still name the old leader.
    await client.cluster.members({ signal });
    print(leaderText(client.leader));
    return client.leader;
  },
};

async function watchLeader({ client, print, emit }: ReplContext, signal: AbortSignal): Promise<void> {
  const stopListening = client.on("leader", (found) => {
    print(leaderText(found));
    emit?.(found);
  });
  await untilAborted(signal);
  stopListening();
}

const DIAGNOSIS_TIMEOUT_MS = 1_000;
const MAX_QUEUES = 20;

const status: ReplCommand = {
  name: "status",
  topic: "cluster",
  usage: "status",
  help: "show each node's role, term and log",
  details:
    '"last index" is the newest entry of the log. "committed" is the newest entry that a majority has stored, and "applied" is the newest entry that the node has run.',
  example: "status --full",
  words: [0, 0],
  options: FULL_OPTION,
  run: async (args, context) => {
    const { client, signal, print } = context;
    const reports = await client.cluster.status();
    const [sharedNode] = reports.flatMap((report) => ("error" in report ? [] : (report.sharedNode ?? [])));
    const problems = reports.map((report) => describeProblem(report, args, context)).filter(Boolean);
    const notes = problems.map((problem) => colours.red(onOneLine(problem)));
    if (sharedNode === undefined) notes.push(toleranceText(reports));
    const processes = sharedNode === undefined ? [] : [sharedNodeSection(sharedNode, context)];
    printTables([{ ...statusTable(reports, context), notes }, ...processes], isFull(args), context);
    // If no node has responded, this call throws an error with a remedy. That error distinguishes a wrong secret from
    // nodes that are down.
    if (reports.every((one) => "error" in one))
      await client.cluster.members({ signal, timeoutMs: DIAGNOSIS_TIMEOUT_MS });
    const [activationAt] = reports.flatMap((report) => ("error" in report ? [] : (report.activationAt ?? [])));
    if (activationAt !== undefined) {
      print(`A new cluster version is due at ${new Date(activationAt).toISOString()}. Until then, you can roll back.`);
    }
    if (reports.some((report) => "role" in report && report.role === "leader")) await showHeldBackQueues(context);
    return reports.map((report) =>
      "error" in report ? { ...report, error: report.error.code, reason: report.error.message } : report,
    );
  },
};

/** Shows nothing if the query fails, because `status` has to work without a majority, and without rights for queues. */
async function showHeldBackQueues({ client, signal, print }: ReplContext): Promise<void> {
  const reading = client.machine(queues).overview({ limit: MAX_QUEUES }, { signal, timeoutMs: DIAGNOSIS_TIMEOUT_MS });
  for (const { name, heldBackBy } of (await reading.catch(() => null))?.queues ?? [])
    if (heldBackBy !== null) print(colours.red(onOneLine(`Queue "${name}": ${describeHold(heldBackBy)}`)));
}

function sharedNodeSection(
  { storage, holder, processes, processCount }: SharedNodeStatus,
  context: ReplContext,
): Section {
  const rows = processes.map(({ name, connectedAt, highestVersion = CLUSTER_VERSIONS.highest }) => [
    onOneLine(name) + (highestVersion < CLUSTER_VERSIONS.highest ? " (older release)" : ""),
    timeText(connectedAt, context),
  ]);
  if (processCount > rows.length) rows.push([`and ${processCount - rows.length} more`]);
  const place = `The data is in ${onOneLine(storage)}.\nThe node runs in ${onOneLine(holder)}.\n`;
  return { title: place, columns: ["process", "connected since"], rows };
}

/**
 * Reports the lowest failure tolerance of all nodes, because each node sees only some problems: the leader sees that a
 * voter lags, and a follower sees that it can't reach another follower.
 */
function toleranceText(reports: readonly NodeReport[]): string {
  const statuses = reports.flatMap((report) => ("error" in report ? [] : [report]));
  const [leader] = statuses.filter(({ role }) => role === "leader").sort((a, b) => b.term - a.term);
  if (leader === undefined) return colours.red("Failure tolerance: unknown, because no leader responds.");
  const followers = statuses.filter((one) => one.role === "follower" && one.leader === leader.id);
  const count = Math.min(...[leader, ...followers].map(({ failureTolerance }) => failureTolerance));
  if (count === 0 && statuses.some(({ isDiskFull }) => isDiskFull)) {
    return colours.red("Failure tolerance: 0. Writes fail while the disks of a majority are full. Free some space.");
  }
  if (count === 0) return colours.red("Failure tolerance: 0. The cluster stops if one more voter fails.");
  return `Failure tolerance: ${count}. The cluster keeps working if ${count === 1 ? "one voter fails" : `${count} voters fail`}.`;
}

/** A column that shows a problem is not minor. The row of a dead node says enough about the links to that node. */
function statusTable(reports: readonly NodeReport[], { demo }: ReplContext): TextTable {
  const statuses = reports.flatMap((report) => ("error" in report ? [] : [report]));
  const quotas = statuses.map(describeQuotas);
  const isPartitioned = statuses.some(({ links }) => statuses.some(({ id }) => links[id] === false));
  const unusedQuotas = (["disk", "memory"] as const)
    .filter((name) => quotas.every((ofNode) => ofNode[name].state === "has-capacity"))
    .map((name) => `${name} quota`);
  const position = ["last index", "committed", "applied"];
  return {
    columns: [
      "node",
      "role",
      "term",
      ...position,
      "connections",
      "loop delay",
      "memory quota",
      "disk quota",
      "version",
    ],
    rows: reports.map((report) => statusRow(report, demo?.isPaused(report.id ?? "") === true)),
    minorColumns: [
      ...(statuses.every(({ version }) => version === statuses[0]?.version) ? ["version"] : []),
      ...unusedQuotas,
      "loop delay",
      ...(isPartitioned ? [] : ["connections"]),
      "applied",
      "committed",
    ],
  };
}

/** Says why a node does not respond, or what the user of the demo has done to it; otherwise "". */
function describeProblem(report: NodeReport, args: Arguments, { demo, width = UNLIMITED_WIDTH }: ReplContext): string {
  const fault = demo?.describeFaults(report.id ?? "") ?? "";
  if (fault !== "" || !("error" in report)) return fault;
  const reason = report.error.message.replace(/^No link to \S+ /, "");
  // A client also tries to reach a node through a relay, but the reason of the direct link says more.
  const shown = width === UNLIMITED_WIDTH || isFull(args) ? reason : reason.replace(/, and through .*/, "");
  return `${report.id === null ? "" : `${report.id} at `}${report.url}: ${shown}`;
}

function statusRow(report: NodeReport, isPaused: boolean): string[] {
  const name = report.id ?? report.url;
  if ("error" in report) return [colourOf(name)(name), colours.red(isPaused ? "paused" : "unreachable")];
  const { version, role, failure, term, lastIndex, commitIndex, appliedIndex, state, isDiskFull, lagMs, links } =
    report;
  const connections = Object.entries(links).map(([id, isUp]) => (isUp ? colourOf(id)(id) : colours.red(`${id} down`)));
  const { memory, disk } = describeQuotas(report);
  const shownRole = role === "leader" ? colours.bold(role) : role;
  const problems = [failure?.code, state === "disputed" ? state : undefined, isDiskFull ? "disk full" : undefined];
  return [
    colourOf(name)(name),
    [shownRole, ...problems.flatMap((problem) => (problem === undefined ? [] : [colours.red(problem)]))].join(", "),
    String(term),
    String(lastIndex),
    String(commitIndex),
    String(appliedIndex),
    connections.join(", "),
    `${lagMs} ms`,
    quotaText(memory),
    quotaText(disk),
    version,
  ];
}

const quotaText = ({ text, state }: QuotaUse): string => (state === "has-capacity" ? text : colours.red(text));

const members: ReplCommand = {
  name: "members",
  topic: "cluster",
  usage: "members",
  help: "show the members and their roles",
  example: "members",
  words: [0, 0],
  options: FULL_OPTION,
  run: (args, context) => showMembers(isFull(args), context),
};

async function showMembers(showsAll: boolean, context: ReplContext): Promise<unknown> {
  const all = await context.client.cluster.members({ signal: context.signal });
  const rows = all.map((member) => [
    colourOf(member.id)(member.id),
    roleText(member),
    String(member.priority),
    colours.dim(member.url),
  ]);
  printTables([{ columns: ["member", "role", "priority", "url"], rows }], showsAll, context);
  return all;
}

function roleText({ role, promotion, incarnation }: MemberView): string {
  switch (role) {
    case "voter":
      return "voter";
    case "learner": {
      const state = incarnation === null ? "learner, not started yet" : "learner";
      if (promotion === null) return state;
      const { replaces } = promotion;
      return replaces === null ? `${state}, votes when caught up` : `${state}, replaces ${replaces} when caught up`;
    }
    case "incoming":
      return "becoming a voter";
    case "demoting":
      return "becoming a learner";
    case "leaving":
      return "leaving";
  }
}

/** A command that changes the members and then shows them. */
const membershipCommand = (
  command: Omit<ReplCommand, "run">,
  toChange: (args: Arguments) => MembershipChange,
): ReplCommand => ({
  ...command,
  run: async (args, context) => {
    await context.client.cluster.change([toChange(args)], { signal: context.signal });
    return showMembers(true, context); // The user must not repeat the change only to add --full.
  },
});

const MEMBERSHIP_COMMANDS: readonly ReplCommand[] = [
  membershipCommand(
    {
      name: "add-node",
      topic: "cluster",
      usage: "add-node ID URL",
      help: "add a node",
      details: 'The node votes when it has caught up. Start its process with "conclave node --join".',
      example: "add-node n5 ws://127.0.0.1:7105",
      words: [2, 2],
      options: {
        "--learner": { help: "the node copies the data, but never votes" },
        "--priority": { value: "N", help: "see set-priority" },
      },
    },
    ({ words: [id = "", url = ""], options }) => ({
      type: "add",
      id,
      url,
      votes: !options.has("--learner"),
      priority: parseInteger(options.get("--priority") ?? "0", "--priority"),
    }),
  ),
  membershipCommand(
    {
      name: "remove-node",
      topic: "cluster",
      usage: "remove-node ID",
      help: "remove a node for good",
      example: "remove-node n4",
      words: [1, 1],
    },
    ({ words: [id = ""] }) => ({ type: "remove", id }),
  ),
  membershipCommand(
    {
      name: "replace-node",
      topic: "cluster",
      usage: "replace-node ID NEW-ID URL",
      help: "add a node that replaces another node",
      details: "The old node stays a member until the new node has caught up.",
      example: "replace-node n4 n5 ws://127.0.0.1:7105",
      words: [3, 3],
    },
    ({ words: [id = "", by = "", url = ""] }) => ({ type: "replace", id, by, url }),
  ),
  membershipCommand(
    {
      name: "promote",
      topic: "cluster",
      usage: "promote ID",
      help: "make a learner a voter",
      details: "The learner votes when it has caught up.",
      example: "promote n4",
      words: [1, 1],
    },
    ({ words: [id = ""] }) => ({ type: "promote", id }),
  ),
  membershipCommand(
    {
      name: "demote",
      topic: "cluster",
      usage: "demote ID",
      help: "make a voter a learner",
      details: "A learner copies the data, but has no vote.",
      example: "demote n4",
      words: [1, 1],
    },
    ({ words: [id = ""] }) => ({ type: "demote", id }),
  ),
  membershipCommand(
    {
      name: "set-priority",
      topic: "cluster",
      usage: "set-priority ID N",
      help: "prefer a node as the leader",
      details: "Nodes with a higher priority are preferred. The default is 0.",
      example: "set-priority n1 10",
      words: [2, 2],
    },
    ({ words: [id = "", priority = ""] }) => ({ type: "set-priority", id, priority: parseInteger(priority, "N") }),
  ),
];

const transferLeader: ReplCommand = {
  name: "transfer-leader",
  aliases: ["move-leader"],
  topic: "cluster",
  usage: "transfer-leader [ID]",
  help: "make another node the leader",
  details: "Without ID, the follower with the newest log takes over.",
  example: "transfer-leader n2",
  words: [0, 1],
  run: async ({ words: [id = null] }, { client, signal, print }) => {
    await client.cluster.transferLeadership(id, { signal });
    print("ok");
    return { to: id };
  },
};

const compare: ReplCommand = {
  name: "compare",
  topic: "cluster",
  usage: "compare",
  help: "compare the states of all nodes",
  details: "A node whose state differs from that of the majority stops.",
  example: "compare",
  words: [0, 0],
  run: async (_args, { client, signal, print }) => {
    await client.cluster.compareStates({ signal });
    print('started; "status" and the logs show the result');
    return {};
  },
};

const revokeSecret: ReplCommand = {
  name: "revoke-secret",
  topic: "cluster",
  usage: "revoke-secret (ID | SECRET)",
  help: "reject a client's secret or token",
  example: "revoke-secret reports",
  words: [1, 1],
  options: { "--expires-in-ms": { value: "N", help: "reject it only for N milliseconds" } },
  run: async ({ words: [word = ""], options }, { client, signal, print }) => {
    const duration = options.get("--expires-in-ms");
    const end = duration === undefined ? {} : { expiresInMs: parseInteger(duration, "--expires-in-ms") };
    const isSecret = hasSecretPrefix(word);
    const id = isSecret ? idOfSecret(word) : word;
    await client.cluster.revokeSecret(id, { ...end, signal });
    print(`revoked the id ${JSON.stringify(id)}`);
    if (!isSecret) print("The cluster can't tell whether a secret has this id. To be sure, pass the secret itself.");
    return { id };
  },
};

const backup: ReplCommand = {
  name: "backup",
  topic: "cluster",
  usage: "backup FILE",
  help: "save all data in a file",
  example: "backup shop.backup",
  words: [1, 1],
  options: NODE_OPTION,
  run: async (args, context) => {
    const { client, clock, disk, signal, print } = context;
    const [file = ""] = args.words;
    const { saveBackup } = await loadBackups();
    const onProgress = throttleProgress(clock, ({ step, bytes, totalBytes }: BackupProgress) =>
      print(`${step} ${byteSize(bytes)} of ${byteSize(totalBytes)}`),
    );
    const saved = await saveBackup(client, file, { disk, signal, onProgress, ...(await nodeOption(args, context)) });
    const { cluster, index, bytes, missingPayloads } = saved;
    print(`saved ${byteSize(bytes)} of cluster "${cluster}", up to index ${index}`);
    if (missingPayloads > 0) print(colours.red(describeMissingPayloads(missingPayloads)));
    return { file, cluster, index, bytes, missingPayloads };
  },
};

export const CLUSTER_COMMANDS: readonly ReplCommand[] = [
  leader,
  status,
  members,
  ...MEMBERSHIP_COMMANDS,
  transferLeader,
  compare,
  revokeSecret,
  backup,
];
