/** The commands of golden scripts. */

import { type ConfigurationChange, logIndex, type NodeId, type ServerInstance } from "../../../src/raft/index.ts";
import { type Cluster, incarnationOf } from "../cluster.ts";
import { urlOf } from "../server.ts";
import { readMessage, readTerms, textOfApplied, textOfOutgoing, textOfServer } from "./notation.ts";
import type { Detail } from "./transcript.ts";
import {
  decimalNumber,
  Fields,
  milliseconds,
  none,
  one,
  oneOrMore,
  split,
  splitOnce,
  two,
  wholeNumber,
} from "./words.ts";
import type { World } from "./world.ts";

export interface GoldenCommand {
  /** The arguments. */
  readonly usage: string;
  readonly description: string;
  /** `steps` by default. With any other detail, the output ends with a status line for each server that has changed. */
  readonly detail?: Detail;
  /** The output shows when things happened. */
  readonly isTimed?: boolean;
  readonly run: (world: World, words: readonly string[]) => void;
}

export const COMMANDS: Readonly<Record<string, GoldenCommand>> = {
  disk: {
    usage: "NODE [log=TERM,...] [term=TERM] [vote=NODE] [commit=INDEX]",
    description: "sets what is on the disk of a server before the start; by default the term is that of the last entry",
    run(world, words) {
      const [id, ...rest] = oneOrMore(words);
      const fields = new Fields(rest);
      const log = readTerms(fields.list("log") ?? ["-"]);
      const term = fields.number("term") ?? log.at(-1) ?? 0;
      world.prepareDisk(id, {
        log,
        term,
        votedFor: fields.text("vote") ?? null,
        commitIndex: fields.number("commit") ?? 0,
      });
      fields.end();
    },
  },
  setting: {
    usage: "NAME NUMBER",
    description: "sets a field of `RaftConfig` for all servers, before the start",
    run(world, words) {
      const [name, value] = two(words);
      world.prepareSetting(name, decimalNumber(value));
    },
  },
  start: {
    usage: "NODE ...",
    description: "starts these servers, with links between all of them",
    run: (world, words) => world.start(oneOrMore(words)),
  },

  timeout: {
    usage: "NODE",
    description: "an election timeout passes without a leader, and this server's timer expires first",
    run: (world, words) => {
      world.cluster.startElection(withTimer(world, one(words)));
    },
  },
  elect: {
    usage: "NODE",
    description: "the same as timeout and stabilize; fails unless the server becomes the leader",
    detail: "results",
    run: (world, words) => {
      world.cluster.elect(withTimer(world, one(words)));
    },
  },
  tick: {
    usage: "MILLISECONDSms",
    description: "time passes and timers expire, but no message arrives",
    isTimed: true,
    run: (world, words) => {
      world.cluster.tick(milliseconds(one(words)));
    },
  },
  run: {
    usage: "MILLISECONDSms",
    description: "time passes, and each message arrives at once",
    detail: "events",
    isTimed: true,
    run: (world, words) => {
      world.cluster.run(milliseconds(one(words)));
    },
  },

  propose: {
    usage: "NODE COMMAND",
    description: "a client proposes a command",
    run(world, words) {
      const [id, text] = two(words);
      world.running(id).propose(text, world.transcript.ticketFor(text));
    },
  },
  read: {
    usage: "NODE NAME [lease]",
    description: "a client reads; with lease, the server may serve the read under its lease",
    run(world, words) {
      const [id, name, ...rest] = oneOrMore(words);
      const fields = new Fields(rest);
      const canUseLease = fields.flag("lease");
      fields.end();
      world.running(id).read(world.transcript.ticketFor(one(name === undefined ? [] : [name])), canUseLease);
    },
  },
  change: {
    usage: "NODE CHANGE [and CHANGE ...]",
    description:
      "a client changes the members; a CHANGE is add NODE, add-learner NODE, remove NODE, promote NODE, demote NODE, " +
      "replace NODE NODE, set-priority NODE NUMBER or update-instance NODE [disk=NUMBER] (by default its current disk)",
    run(world, words) {
      const [id, ...rest] = oneOrMore(words);
      const changes = split("and", rest).map((change) => readChange(world.cluster, change));
      world.running(id).step({ type: "change", ticket: world.transcript.ticketFor("change"), changes });
    },
  },
  ineligible: {
    usage: "NODE [NODE ...]",
    description: "tells the first server which servers must not lead",
    run(world, [id = "", ...ids]) {
      world.running(id).step({ type: "ineligible", ids });
    },
  },
  transfer: {
    usage: "NODE NODE|any",
    description: "asks the first server to transfer its leadership to the second",
    run(world, words) {
      const [id, to] = two(words);
      world.running(id).step({ type: "transfer", to: to === "any" ? null : world.cluster.at(to).id });
    },
  },

  deliver: {
    usage: "NODE -> NODE [all | NUMBER]",
    description: "the oldest message in this direction arrives; or all of them; or the second oldest, the third, ...",
    run(world, words) {
      const { from, to, rest } = readDirection(world, words);
      const which = rest.length === 0 ? "1" : one(rest);
      const position = which === "all" ? 1 : wholeNumber(which);
      if (position === 0 || !world.cluster.deliver(from, to, position - 1)) throw noMessage(from, to);
      if (which === "all") while (world.cluster.deliver(from, to));
    },
  },
  drop: {
    usage: "NODE -> NODE",
    description: "all messages in this direction are lost",
    run(world, words) {
      const { from, to, rest } = readDirection(world, words);
      none(rest);
      if (world.cluster.queuedMessages(from, to).length === 0) throw noMessage(from, to);
      world.cluster.drop(from, to);
    },
  },
  duplicate: {
    usage: "NODE -> NODE",
    description: "the oldest message in this direction will arrive twice",
    run(world, words) {
      const { from, to, rest } = readDirection(world, words);
      none(rest);
      if (!world.cluster.duplicate(from, to)) throw noMessage(from, to);
    },
  },
  message: {
    usage: "NODE -> NODE MESSAGE",
    description: "this message arrives, whether or not the first server has sent it, or exists",
    run(world, words) {
      const [from, [to = "", ...rest]] = splitOnce("->", words);
      world.running(to).receive(one(from), readMessage(rest));
    },
  },
  stabilize: {
    usage: "[NODE ...]",
    description:
      "delivers all messages, and those sent in response; or only those between these servers. No time passes",
    run(world, words) {
      world.cluster.deliverAll(words.length === 0 ? world.cluster.ids : readIds(world.cluster, words));
    },
  },

  snapshot: {
    usage: "NODE [keep=COUNT]",
    description: "takes a snapshot of what is applied, and compacts the log except for the last COUNT entries",
    run(world, words) {
      const [id, ...rest] = oneOrMore(words);
      const server = world.running(id);
      const fields = new Fields(rest);
      const keep = fields.number("keep") ?? 0;
      fields.end();
      server.takeSnapshot();
      server.compact(server.snapshot.index - keep);
    },
  },
  "fetch-snapshot": {
    usage: "NODE",
    description: "the server finishes fetching the snapshot that the leader asked it to install",
    run(world, words) {
      const id = one(words);
      if (!world.cluster.fetchSnapshot(id)) throw new Error(`${id} has no snapshot to fetch`);
    },
  },
  "lose-snapshot": {
    usage: "NODE INDEX",
    description: "the server finds its snapshot at INDEX damaged",
    run(world, words) {
      const [id, index] = two(words);
      world.running(id).step({ type: "snapshot-lost", index: logIndex(wholeNumber(index)) });
    },
  },

  join: {
    usage: "NODE",
    description: "starts a new server that is not a member yet, with links to all others",
    run: (world, words) => {
      world.cluster.join(one(words));
    },
  },
  leave: {
    usage: "NODE",
    description: "stops a server forever",
    run(world, words) {
      const { id } = world.cluster.at(one(words));
      world.cluster.leave(id);
      world.transcript.forget(id);
    },
  },
  wipe: {
    usage: "NODE",
    description: "the server loses its disk and restarts under the same name; the others do not admit it",
    detail: "events",
    run(world, words) {
      const { id } = world.cluster.at(one(words));
      world.transcript.forget(id);
      world.cluster.wipe(id);
    },
  },

  partition: {
    usage: "NODE ... | NODE ...",
    description: "loses all messages between the two sides; the links stay open",
    run: (world, words) => forEachPair(world.cluster, words, (one, other) => world.cluster.block(one, other)),
  },
  cut: {
    usage: "NODE ... | NODE ...",
    description: "closes the links between the two sides",
    run: (world, words) => forEachPair(world.cluster, words, (one, other) => world.cluster.cut(one, other)),
  },
  heal: {
    usage: "",
    description: "ends all partitions and opens all links",
    run({ cluster }, words) {
      none(words);
      for (const id of cluster.ids) {
        cluster.rejoin(id);
        for (const other of cluster.ids) cluster.heal(id, other);
      }
    },
  },

  crash: {
    usage: "NODE",
    description: "the process dies: its links close, and messages and writes in flight are lost",
    detail: "events",
    run(world, words) {
      const { id } = world.running(one(words));
      world.cluster.crash(id);
      world.transcript.forget(id);
    },
  },
  restart: {
    usage: "NODE",
    description: "starts a crashed server from what is on its disk",
    run(world, words) {
      const id = one(words);
      if (world.cluster.at(id).isRunning) throw new Error(`${id} is not down`);
      world.cluster.restart(id);
    },
  },
  "hold-disk": {
    usage: "NODE",
    description: "from now on, writes of this server become durable only with persist",
    run(world, words) {
      world.cluster.at(one(words)).isDiskSlow = true;
    },
  },
  persist: {
    usage: "NODE",
    description: "the oldest write becomes durable, and the messages that waited for it are sent",
    run(world, words) {
      const server = world.running(one(words));
      const [oldest] = server.writes;
      if (oldest === undefined) throw new Error(`${server.id} has no write in flight`);
      world.transcript.write(`${server.id}: write ${oldest.persist.seq} is on disk`);
      world.transcript.write(...oldest.messages.map((outgoing) => `  ${textOfOutgoing(outgoing, "->")}`));
      server.fsync(1);
    },
  },

  status: {
    usage: "[NODE ...]",
    description: "shows a status line for each server, or for these",
    run({ cluster, transcript }, words) {
      const ids = words.length === 0 ? cluster.ids : readIds(cluster, words);
      transcript.write(...ids.map((id) => textOfServer(cluster.at(id))));
    },
  },
  applied: {
    usage: "[NODE ...]",
    description: "shows what each state machine, or these, has applied since its start",
    run(world, words) {
      const ids = words.length === 0 ? world.cluster.running.map(({ id }) => id) : readIds(world.cluster, words);
      for (const id of ids) world.transcript.write(textOfApplied(world.running(id)));
    },
  },
};

const noMessage = (from: NodeId, to: NodeId): Error => new Error(`no such message from ${from} to ${to}`);

function readDirection({ cluster }: World, words: readonly string[]): { from: NodeId; to: NodeId; rest: string[] } {
  const [before, [to = "", ...rest]] = splitOnce("->", words);
  return { from: cluster.at(one(before)).id, to: cluster.at(to).id, rest };
}

function readChange(cluster: Cluster, [type, ...words]: readonly [string, ...string[]]): ConfigurationChange {
  const instanceOf = (id: NodeId): ServerInstance => ({
    url: urlOf(id),
    incarnation: cluster.at(id).config.incarnation,
  });
  switch (type) {
    case "add":
    case "add-learner": {
      const id = one(words);
      return { type: "add", id, votes: type === "add", priority: 0, ...instanceOf(id) };
    }
    case "remove":
    case "promote":
    case "demote":
      return { type, id: one(words) };
    case "replace": {
      const [id, by] = two(words);
      return { type, id, by, ...instanceOf(by) };
    }
    case "update-instance": {
      const [id, ...rest] = oneOrMore(words);
      const fields = new Fields(rest);
      const disk = fields.number("disk");
      fields.end();
      const instance = instanceOf(id);
      return { type, id, ...instance, ...(disk === undefined ? {} : { incarnation: incarnationOf(id, disk) }) };
    }
    case "set-priority": {
      const [id, priority] = two(words);
      return { type, id, priority: wholeNumber(priority) };
    }
    default:
      throw new Error(`unknown change "${type}"`);
  }
}

const readIds = (cluster: Cluster, ids: readonly string[]): NodeId[] => ids.map((id) => cluster.at(id).id);

function forEachPair(cluster: Cluster, words: readonly string[], act: (one: NodeId, other: NodeId) => void): void {
  const [left, right] = splitOnce("|", words).map((side) => readIds(cluster, oneOrMore(side)));
  for (const id of left ?? []) for (const other of right ?? []) act(id, other);
}

/** Leaders have no election timer. */
function withTimer(world: World, id: NodeId): NodeId {
  if (world.running(id).role === "leader") throw new Error(`${id} is already the leader`);
  return id;
}
