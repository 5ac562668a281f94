/** Replicas under random faults, with a checked history. */

import * as assert from "uvu/assert";
import { standardRandom } from "../../../../src/base/async/clock.ts";
import { type ClusterNode, createSecret, type Lock } from "../../../../src/index.ts";
import type { Prng } from "../../../simulator/engine/prng.ts";
import { sleep, type VirtualHost } from "../../../support/virtual-time.ts";
import { MemoryDatabase } from "./database.ts";
import { type Loss, Replica } from "./replica.ts";

const FAULTS = 10;
const LONG_TIMEOUT = { timeoutMs: 60_000 };
/** So small that the log gets new segments, and snapshots replace old ones. */
const MAX_FREEZE_MS = 6_000;
const LIMITS = { maxLogBytes: 256 << 10 };

interface Member {
  readonly replica: Replica;
  node?: ClusterNode;
  lock?: Lock | null;
  /** The number of commits in the database when its last acknowledged write was sent. */
  wroteAfter: number;
  stopCode?: string | undefined;
}

export async function simulate(host: VirtualHost, prng: Prng): Promise<void> {
  Object.assign(standardRandom, { next: () => prng.next() });
  const database = new MemoryDatabase();
  database.hasPooler = prng.chance(0.3);
  const secret = createSecret();
  const hasPorts = prng.chance(0.3);
  const members = new Set<Member>();
  const violations: string[] = [];
  const counts = new Set<number>();
  const history = { sent: 0, count: 0, token: 0, isChecked: true, isWorking: true };
  const check = (isTrue: boolean, text: string): unknown => isTrue || !history.isChecked || violations.push(text);
  let started = 0;

  async function read({ client }: ClusterNode): Promise<void> {
    const before = history.count;
    const count = await client.counter("calls").get();
    check(count >= before && count <= history.sent, `read ${count} after ${before}`);
  }

  async function write({ client }: ClusterNode, member: Member): Promise<void> {
    const [before, commits] = [{ ...history }, database.commits.length];
    if (prng.chance(0.6)) {
      history.sent++;
      const [count] = await Promise.all([client.counter("calls").add(), client.put("text", "x".repeat(8_000))]);
      check(
        count > before.count && count <= history.sent && !counts.has(count),
        `added ${count} after ${before.count}`,
      );
      counts.add(count);
      history.count = Math.max(history.count, count);
      member.wroteAfter = commits;
    } else if (member.lock?.isHeld) await member.lock.release();
    else {
      const lock = await client.tryLock("report");
      if (!lock?.isHeld) return;
      check(lock.fencingToken > history.token, `token ${lock.fencingToken} after ${history.token}`);
      check(![...members].some((other) => other.lock?.isHeld), "the lock has two holders");
      history.token = lock.fencingToken;
      member.lock = lock;
    }
  }

  async function run(member: Member): Promise<void> {
    const node = await member.replica.joined;
    member.node = node;
    void node.stopped.then((error) => (member.stopCode = error?.code));
    for (const work of [read, write]) void repeat(member, () => work(node, member));
  }

  async function repeat(member: Member, work: () => Promise<void>): Promise<void> {
    while (members.has(member)) {
      if (history.isWorking) await work().catch(() => {});
      await new Promise<void>((resolve) => member.replica.setTimer(prng.between(0, 700), resolve));
    }
  }

  function start(): void {
    const options = { ttlMs: prng.pick([4_000, 10_000]), config: { limits: LIMITS }, onEvent: () => {} };
    const direct = hasPorts ? { secret, host: "127.0.0.1", port: 7_000 + started } : {};
    const member: Member = {
      replica: new Replica(host, database, `r${++started}`, { ...options, ...direct }),
      wroteAfter: -1,
    };
    members.add(member);
    run(member).catch(({ code }) => {
      if (code.startsWith("DATA_")) member.stopCode = code;
      else if (members.delete(member)) start();
    });
  }

  /** Prefers the holder. */
  const pick = (): Member =>
    [...members].find(({ node }) => node?.isLeader && prng.chance(0.7)) ?? prng.pick([...members]);
  const lose = (victims: Iterable<Member>, rate: number, ...losses: Loss[]): void => {
    for (const { replica } of victims) replica.getLoss = () => (prng.chance(rate) ? prng.pick(losses) : null);
  };
  const heal = (): void => {
    lose(members, 0);
    database.isLost = () => false;
    host.network.heal();
  };
  const replace = (member: Member, isKilled: boolean): void => {
    members.delete(member);
    if (isKilled) member.replica.kill();
    else void member.replica.joined.then((node) => node.close()).catch(() => {});
    start();
  };
  const faults: (() => void)[] = [
    () => lose(members, 0.2, "request", "response", "delay"),
    () => lose(members, 1, prng.pick(["request", "silence"])),
    () => lose([pick()], 1, prng.pick(["request", "response", "delay"])),
    () => lose([pick()], 1, "silence"),
    () => pick().replica.freeze(prng.between(1_000, MAX_FREEZE_MS)),
    () => host.network.cut(pick().replica.name, pick().replica.name),
    () => database.messages.splice(0),
    () => (database.isLost = () => prng.chance(0.1)),
    () => (database.hasRoom = !database.hasRoom),
    () => {
      for (const { channel, payload } of database.overheard) database.notify(channel, payload);
    },
    () => replace(pick(), prng.chance(0.6)),
    () => {
      for (const member of [...members]) replace(member, true);
    },
  ];

  for (let i = prng.pick([0, 1, 2, 2]); i >= 0; i--) start();
  for (let i = 0; i < FAULTS; i++) {
    await sleep(prng.skewed(0, 2_000));
    prng.pick(faults)();
    await sleep(prng.skewed(0, 12_000));
    if (prng.chance(0.6)) heal();
  }

  // Between these two, the database has lost writes of which no running process may know.
  let [mayStop, mustStop] = [false, false];
  if (prng.chance(0.6)) {
    history.isWorking = prng.chance(0.7);
    await sleep(2_000);
    const kept = Math.max(0, database.commits.length - Math.ceil(prng.skewed(0, 100)));
    mayStop = database.goBackTo(kept).some((kind) => kind !== "renew" && kind !== "settle");
    history.isChecked = !mayStop;
    if (prng.chance(0.5)) replace(pick(), true);
    mustStop = [...members].some(({ wroteAfter }) => wroteAfter >= kept);
    await sleep(prng.below(5_000));
  }
  history.isWorking = false;
  heal();
  while ([...members].some(({ node, stopCode }) => (node ?? stopCode) === undefined)) await sleep(500);
  const isStopped = (): boolean => database.tables.cluster.status === "rolled-back";
  const acknowledged = history.count;
  const reads = [...members].map(({ node }) => node?.client.counter("calls").get(LONG_TIMEOUT));
  let isRead = false;
  void Promise.allSettled(reads).then(() => (isRead = true));
  while (!isStopped() && (mustStop || !isRead)) await sleep(500);
  if (isStopped()) {
    assert.ok(mayStop, "the replicas have stopped, although nothing was lost");
    while ([...members].some(({ stopCode }) => stopCode !== "DATA_ROLLED_BACK")) await sleep(500);
  } else for (const count of await Promise.all(reads)) check(Number(count) >= acknowledged, `ended with ${count}`);
  for (const { stopCode } of members) assert.is(stopCode, isStopped() ? "DATA_ROLLED_BACK" : undefined);
  assert.equal(violations, []);
  const last = [...members];
  members.clear();
  await sleep(MAX_FREEZE_MS); // A frozen replica keeps the timers of this test.
  await Promise.all(last.map(({ node }) => node?.close()));
  await sleep(1_000);
  for (const { replica } of last) assert.is(replica.open.size, 0, "a closed replica has timers or connections");
}
