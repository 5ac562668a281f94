/** Commands about the cluster: its leader, its members, and backups. */

import { once } from "node:events";
import type { BackupProgress } from "../../../backup.ts";
import type { MembershipChange, MemberView, NodeReport, SharedNodeStatus } from "../../../client.ts";
import { describeHold } from "../../../features/queue/capacity.ts";
import { queues } from "../../../features/queue/machine/machine.ts";
import { describeQuotas } from "../../../machine/quota-use.ts";
import { onOneLine } from "../../../platform/codec/escape.ts";
import { limitProgress } from "../../../platform/runtime/async/progress.ts";
import { hasSecretPrefix, idOfSecret } from "../../../platform/security/secret.ts";
import { byteSize } from "../../../platform/units.ts";
import type { QuotaUse } from "../../../transport/protocol/recording.ts";
import { colourOf, colours, describeMissingPayloads, leaderText, table } from "../output/text.ts";
import {
  type Arguments,
  NODE_OPTION,
  nodeOption,
  parseInteger,
  type ReplCommand,
  type ReplContext,
} from "./command.ts";
import { timeText } from "./listing.ts";

/**
 * Loaded on demand, because backups need the storage and all state machines, which would double the time that each
 * command takes to start.
 */
const loadBackups = () => import("../../../backup.ts");

const leader: ReplCommand = {
  name: "leader",
  usage: "leader [--watch]",
  help: "show the leader; with --watch every new one, until Ctrl-C",
  words: [0, 0],
  options: { "--watch": null },
  run: async ({ options }, context) => {
    const { client, signal, print } = context;
    if (options.has("--watch")) return watchLeader(context);
    // Only a leader responds to this call. Right after a crash, the client would otherwise still name the old leader.
    await client.cluster.members({ signal });
    print(leaderText(client.leader));
    return client.leader;
  },
};

async function watchLeader({ client, signal, watchSignal = signal, print, emit }: ReplContext): Promise<undefined> {
  const stopListening = client.on("leader", (found) => {
    print(leaderText(found));
    emit?.(found);
  });
  if (!watchSignal.aborted) await once(watchSignal, "abort");
  stopListening();
}

const DIAGNOSIS_TIMEOUT_MS = 1_000;
const MAX_QUEUES = 20;

const status: ReplCommand = {
  name: "status",
  usage: "status",
  help: "show the state of every node",
  words: [0, 0],
  run: async (_args, context) => {
    const { client, signal, print, isPaused = () => false } = context;
    const reports = await client.cluster.status();
    const rows = reports.map((report) => statusRow(report, isPaused(report.id ?? "")));
    print(
      table([
        [
          "node",
          "version",
          "role",
          "term",
          "last index",
          "committed",
          "applied",
          "memory quota",
          "disk quota",
          "loop delay",
          "connections",
        ],
        ...rows,
      ]),
    );
    const failed = reports.flatMap((report) => ("error" in report && !isPaused(report.id ?? "") ? [report] : []));
    // If no node has responded, this call throws an error with the reason for each node. That error distinguishes a
    // wrong secret from nodes that are down.
    if (failed.length === reports.length) await client.cluster.members({ signal, timeoutMs: DIAGNOSIS_TIMEOUT_MS });
    for (const { id, url, error } of failed) print(colours.red(onOneLine(`${id ?? url}: ${error.message}`)));
    const [sharedNode] = reports.flatMap((report) => ("error" in report ? [] : (report.sharedNode ?? [])));
    print(sharedNode === undefined ? toleranceText(reports) : sharedNodeText(sharedNode, context));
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

function sharedNodeText({ storage, holder, processes, processCount }: SharedNodeStatus, context: ReplContext): string {
  const rows = processes.map(({ name, connectedAt }) => [onOneLine(name), timeText(connectedAt, context)]);
  if (processCount > rows.length) rows.push([`and ${processCount - rows.length} more`]);
  const place = `The data is in ${onOneLine(storage)}.\nThe node runs in ${onOneLine(holder)}.`;
  return `\n${place}\n\n${table([["process", "connected since"], ...rows])}`;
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

function statusRow(report: NodeReport, isPaused: boolean): string[] {
  const name = report.id ?? report.url;
  if ("error" in report) {
    const role = colours.red(isPaused ? "paused" : "unreachable");
    return [colourOf(name)(name), "", role, "", "", "", "", "", "", "", report.url];
  }
  const { version, role, failure, term, lastIndex, commitIndex, appliedIndex, state, isDiskFull, lagMs, links } =
    report;
  const connections = Object.entries(links).map(([id, isUp]) => (isUp ? colourOf(id)(id) : colours.red(`${id} down`)));
  const { memory, disk } = describeQuotas(report);
  const shownRole = role === "leader" ? colours.bold(role) : role;
  const problems = [failure?.code, state === "disputed" ? state : undefined, isDiskFull ? "disk full" : undefined];
  return [
    colourOf(name)(name),
    version,
    [shownRole, ...problems.flatMap((problem) => (problem === undefined ? [] : [colours.red(problem)]))].join(", "),
    String(term),
    String(lastIndex),
    String(commitIndex),
    String(appliedIndex),
    quotaText(memory),
    quotaText(disk),
    `${lagMs} ms`,
    connections.join(", "),
  ];
}

const quotaText = ({ text, state }: QuotaUse): string => (state === "has-capacity" ? text : colours.red(text));

const members: ReplCommand = {
  name: "members",
  usage: "members",
  help: "show the members of the cluster and their roles",
  words: [0, 0],
  run: (_args, context) => showMembers(context),
};

async function showMembers({ client, signal, print }: ReplContext): Promise<unknown> {
  const all = await client.cluster.members({ signal });
  const rows = all.map((member) => [
    colourOf(member.id)(member.id),
    roleText(member),
    String(member.priority),
    colours.dim(member.url),
  ]);
  print(table([["member", "role", "priority", "url"], ...rows]));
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
    return showMembers(context);
  },
});

const MEMBERSHIP_COMMANDS: readonly ReplCommand[] = [
  membershipCommand(
    {
      name: "add-node",
      usage: "add-node ID URL [--learner] [--priority N]",
      help: "add a node; it votes when it has caught up, or never with --learner",
      words: [2, 2],
      options: { "--learner": null, "--priority": "a number" },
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
    { name: "remove-node", usage: "remove-node ID", help: "remove a node for good", words: [1, 1] },
    ({ words: [id = ""] }) => ({ type: "remove", id }),
  ),
  membershipCommand(
    {
      name: "replace-node",
      usage: "replace-node ID NEW-ID URL",
      help: "add a node that takes the place of another one when it has caught up",
      words: [3, 3],
    },
    ({ words: [id = "", by = "", url = ""] }) => ({ type: "replace", id, by, url }),
  ),
  membershipCommand(
    { name: "promote", usage: "promote ID", help: "make a learner a voter when it has caught up", words: [1, 1] },
    ({ words: [id = ""] }) => ({ type: "promote", id }),
  ),
  membershipCommand(
    { name: "demote", usage: "demote ID", help: "make a voter a learner", words: [1, 1] },
    ({ words: [id = ""] }) => ({ type: "demote", id }),
  ),
  membershipCommand(
    {
      name: "set-priority",
      usage: "set-priority ID N",
      help: "prefer nodes with a higher priority as leader; the default is 0",
      words: [2, 2],
    },
    ({ words: [id = "", priority = ""] }) => ({ type: "set-priority", id, priority: parseInteger(priority, "N") }),
  ),
];

const transferLeader: ReplCommand = {
  name: "transfer-leader",
  aliases: ["move-leader"],
  usage: "transfer-leader [ID]",
  help: "make this node the leader, or the follower with the newest log",
  words: [0, 1],
  run: async ({ words: [id = null] }, { client, signal, print }) => {
    await client.cluster.transferLeadership(id, { signal });
    print("ok");
    return { to: id };
  },
};

const compare: ReplCommand = {
  name: "compare",
  usage: "compare",
  help: "start a comparison of all states; a node that differs from the majority stops",
  words: [0, 0],
  run: async (_args, { client, signal, print }) => {
    await client.cluster.compareStates({ signal });
    print('started; "status" and the logs show the result');
    return {};
  },
};

const revokeSecret: ReplCommand = {
  name: "revoke-secret",
  usage: "revoke-secret (ID | SECRET) [--expires-in-ms N]",
  help: "reject a client's secret or token; with --expires-in-ms, only for N milliseconds",
  words: [1, 1],
  options: { "--expires-in-ms": "a number" },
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
  usage: "backup FILE [--node ID]",
  help: "save all data of the cluster in a file",
  words: [1, 1],
  options: NODE_OPTION,
  run: async (args, context) => {
    const { client, clock, disk, signal, print } = context;
    const [file = ""] = args.words;
    const { saveBackup } = await loadBackups();
    const onProgress = limitProgress(clock, ({ step, bytes, totalBytes }: BackupProgress) =>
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
