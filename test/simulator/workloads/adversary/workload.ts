/**
 * Every second worker is an adversary that must not write: it has a token, a secret that only reads, or no valid secret.
 * The other workers are its victims: users with tokens, and the program itself.
 */

import { actors, type SaveRequest } from "../../../../src/features/actors/machine/machine.ts";
import { decodeSlots, slotOf } from "../../../../src/features/actors/machine/state.ts";
import { encodeQuery } from "../../../../src/features/key-value/commands.ts";
import { encodeBatch, encodeList } from "../../../../src/transport/protocol/entry.ts";
import type { NodeMessage } from "../../../../src/transport/protocol/node.ts";
import type { Worker } from "../../workload.ts";
import {
  type CreateFeatureWorkload,
  type FeatureContext,
  type FeatureWorkload,
  runInBackground,
} from "../features/feature.ts";
import { createSingleExecutor } from "../features/single-executor.ts";
import { CLIENT_GRANT, connectWith } from "../features/tokens.ts";
import { Adversary } from "./adversary.ts";
import {
  callOf,
  createAllQueries,
  createNodeMessage,
  createTopicRequest,
  type Knowledge,
  NODE_TYPES,
  TOPIC_TYPES,
} from "./attacks.ts";
import { DelegationAttacks } from "./delegations.ts";
import { ADVERSARY, allowFor, createUser, INTRUDER, idOf, PUBLIC, USER_TYPE, type User, VICTIMS } from "./names.ts";
import { READER, STRANGERS, tokenRole } from "./roles.ts";
import { listen, OPERATIONS, type Victim } from "./victims.ts";
import { createWriterWorkload } from "./writer-workload.ts";

/** The share of runs in which the adversaries can write. */
const WRITER_CHANCE = 0.3;
const TOKEN = tokenRole("write");
const READERS = [tokenRole("read"), READER];
/**
 * Small enough that a flood would take all connections and watches of a node, if tokens had no limits. The eighth of
 * the connections that is left for programs has to hold all nodes and clients, and a relayed client can have three links.
 */
const LIMITS = { maxConnections: 256, maxWatches: 128 };
const WATCH_IDS = [1, 2, 3, 4, 5, 6];
/** The share of runs that end with a flood, whose many handshakes take much processor time. */
const FLOOD_CHANCE = 0.2;
const FLOOD_MS = 60_000;
const WAIT_MS = 1_000;
const LAST_WAIT_MS = 10_000;
/** A token gets `BUSY` while many responses wait for its link. */
const MAX_OPEN_ATTEMPTS = 32;
const CONTROL_INTERVAL_MS = 200;
/** The actors of a process that has crashed move when its lease has ended, after about 10 s. */
const MAX_CONTROL_MS = 20_000;

export const createAdversaryWorkload: CreateFeatureWorkload = (context) =>
  context.prng.chance(WRITER_CHANCE) ? createWriterWorkload(context) : new AdversaryWorkload(context);

class AdversaryWorkload implements FeatureWorkload {
  readonly needsSecrets = true;
  readonly limits = LIMITS;
  readonly #context: FeatureContext;
  readonly #user: User;
  readonly #ensureExecutor: (worker: Worker) => void;
  readonly #delegations: DelegationAttacks;
  readonly #players = new Map<Worker, Adversary | Victim>();
  /** The most recently saved call of a victim. The adversary gets it as `Knowledge`, to impersonate the victim. */
  #victimCall = { conversation: "", number: 1 };

  constructor(context: FeatureContext) {
    const { report, log, timeline } = context;
    this.#context = context;
    this.#user = createUser(report);
    this.#delegations = new DelegationAttacks(report);
    this.#ensureExecutor = createSingleExecutor(this.#user);
    timeline.onEntry = (data) => {
      // The commands are left out, because the save of an actor names the tokens of its callers.
      const text = JSON.stringify({ ...data, commands: undefined });
      if (text.includes(INTRUDER)) report("log-protected", `the adversary has caused the entry ${text}`);
    };
    log.on("actors", (event) => {
      if (event.type !== "command" || event.name !== "save" || event.result.type !== "done") return;
      const { name, results } = event.args as SaveRequest;
      for (const [call] of results) {
        if (call.timer !== null) report("access-limited", `a call of ${name} is saved with a timer`);
        if (VICTIMS.includes(name)) this.#victimCall = call;
      }
    });
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    this.#ensureExecutor(worker);
    const player = this.#players.get(worker) ?? this.#createPlayer(worker);
    if (!(player instanceof Adversary)) return void (await prng.pick(OPERATIONS)(player));
    const knowledge = await this.#learn(worker);
    const other = prng.chance(0.3) ? prng.pick(prng.pick([READERS, STRANGERS])) : null;
    const visitor = other && new Adversary(worker, other, this.#context.report);
    await Promise.all([player.attack(knowledge), visitor?.attack(knowledge), this.#delegations.attack(worker)]);
    await visitor?.close();
  }

  async finish(worker: Worker): Promise<void> {
    for (const [{ process }, player] of this.#players) {
      if (process.isAlive) await (player instanceof Adversary ? player : player.client).close();
    }
    this.#ensureExecutor(worker);
    for (const role of [TOKEN, worker.prng.pick(READERS)]) {
      const adversary = new Adversary(worker, role, this.#context.report);
      if (role === TOKEN) await this.#checkAllowedCall(worker, adversary);
      await this.#checkAllForbidden(worker, adversary);
      await adversary.close();
    }
    if (worker.entrance !== undefined) await this.#delegations.finish(worker, worker.entrance);
    if (worker.prng.chance(FLOOD_CHANCE)) await this.#checkFlood(worker);
  }

  #createPlayer(worker: Worker): Adversary | Victim {
    const player =
      this.#players.size % 2 === 0
        ? this.#createVictim(worker, worker.prng.pick(VICTIMS), worker.prng.chance(0.7), WAIT_MS)
        : new Adversary(worker, TOKEN, this.#context.report);
    this.#players.set(worker, player);
    if (!(player instanceof Adversary)) runInBackground(this.#context, worker, listen(player));
    return player;
  }

  #createVictim(worker: Worker, name: string, hasToken: boolean, waitMs: number): Victim {
    const grant = hasToken ? { allow: allowFor(name) } : CLIENT_GRANT;
    const client = connectWith(worker, { ...grant, id: "victims", subject: name }, waitMs);
    return { worker, client, name, user: this.#user, report: this.#context.report, waitMs };
  }

  async #learn({ client }: Worker): Promise<Knowledge> {
    const [placement, sinceMs] = await Promise.all([
      client.machine(actors).placement({ name: `${USER_TYPE}/` }),
      client.machine(actors).generation({ name: ADVERSARY }),
    ]);
    const slots = decodeSlots(placement);
    const find = (name: string) => slots.find(({ slot }) => slot === slotOf(idOf(name)));
    return { term: client.leader?.term ?? 0, sinceMs, victimCall: this.#victimCall, find };
  }

  /** Checks that a raw call of an actor succeeds. If all these calls were malformed, the attacks would prove nothing. */
  async #checkAllowedCall(worker: Worker, adversary: Adversary): Promise<void> {
    const endMs = this.#context.nowMs() + MAX_CONTROL_MS;
    for (let i = 0; !adversary.hasResult; i++) {
      if (this.#context.nowMs() > endMs) throw new Error("no allowed call of the adversary succeeds");
      await adversary.request(callOf(ADVERSARY, await this.#learn(worker), { conversation: `last ${i}` }));
      await worker.sleep(CONTROL_INTERVAL_MS);
    }
  }

  /** Sends each forbidden kind of message and query. No faults occur, so even a missing reply is a violation. */
  async #checkAllForbidden(worker: Worker, adversary: Adversary): Promise<void> {
    const { prng } = worker;
    const { name, allowsMessage, allowsRequest } = adversary.role;
    const knowledge = await this.#learn(worker);
    const messages: NodeMessage[] = [
      ...NODE_TYPES.filter((type) => !["commands", "queries", "poll"].includes(type)).map((type) =>
        createNodeMessage(prng, type),
      ),
      { type: "commands", batch: encodeBatch({ type: "commands", session: 1, first: 1, floor: 1, commands: [] }) },
      ...createAllQueries().flatMap((query): NodeMessage[] => [
        { type: "queries", consistency: "stale", anywhere: true, minIndex: 0, queries: encodeList([query]) },
        { type: "poll", id: 1, waitMs: 0, query },
      ]),
    ];
    const requests = TOPIC_TYPES.flatMap((type) =>
      [ADVERSARY, ...VICTIMS, ...Object.values(PUBLIC)].map((topic) => ({
        ...createTopicRequest(prng, type, knowledge),
        topic,
      })),
    );
    const check = ({ type }: { readonly type: string }, reply: unknown): void => {
      if (reply !== "FORBIDDEN") this.#context.report("access-limited", `${name} gets ${reply} for "${type}"`);
    };
    const options = { timeoutMs: LAST_WAIT_MS };
    const attempts = [
      ...messages.map((one) => async () => allowsMessage(one) || check(one, await adversary.ask(one, options))),
      ...requests.map((one) => async () => allowsRequest(one) || check(one, await adversary.request(one, options))),
    ];
    while (attempts.length > 0) await Promise.all(attempts.splice(0, MAX_OPEN_ATTEMPTS).map((attempt) => attempt()));
  }

  /**
   * Takes all connections and watches that the leader gives to tokens. If one user does that, another user must still
   * get its work done. If many users do that, a new client of the program must still get its work done.
   */
  async #checkFlood(worker: Worker): Promise<void> {
    const { report } = this.#context;
    const isOneUser = worker.prng.chance(0.5);
    const { revision } = await worker.client.put(PUBLIC.key, "");
    const query = encodeQuery({ op: "changes", prefix: `${ADVERSARY}/`, fromRevision: revision + 1, limit: 1 });
    const watch = (from: Adversary, waitMs: number) =>
      Promise.all(WATCH_IDS.map((id) => from.ask({ type: "poll", id, waitMs, query }, { timeoutMs: 2 * waitMs })));
    const flooders = Array.from(
      { length: LIMITS.maxConnections },
      (_, i) => new Adversary(worker, tokenRole("read", `flooder ${isOneUser ? 0 : i}`), report),
    );
    await Promise.all(
      flooders.map(async (flooder) => {
        if (typeof (await flooder.ask({ type: "members" })) === "string") return flooder.close();
        void watch(flooder, FLOOD_MS);
      }),
    );
    // The real client would hide a lack of watches, because it moves on to another node.
    const watcher = new Adversary(worker, isOneUser ? TOKEN : READER, report);
    if ((await watch(watcher, WAIT_MS)).includes("BUSY"))
      report("floods-contained", `${watcher.role.name} can't watch`);
    await watcher.close();
    const victim = this.#createVictim(worker, "user/3", isOneUser, LAST_WAIT_MS);
    try {
      for (const operation of OPERATIONS) await operation(victim);
    } catch (error) {
      report("floods-contained", `a call of ${isOneUser ? "another user" : "the program"} fails: ${error}`);
    }
    await Promise.all([victim.client, ...flooders].map((one) => one.close()));
  }
}
