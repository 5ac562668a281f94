/**
 * Every second worker is an adversary that must not write: it is a page with a token, has a secret that only reads, or has
 * nothing valid. The other workers are its victims: pages with tokens, and the program itself.
 */

import { actors, type SaveRequest } from "../../../../src/features/actors/machine/machine.ts";
import { decodeSlots, slotOf } from "../../../../src/features/actors/machine/state.ts";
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
import { connectBrowser, GATEWAY_PORT, getGatewayUrl, startGateway } from "../features/tokens.ts";
import { Adversary } from "./adversary.ts";
import {
  createActorCall,
  createAllQueries,
  createForgedVolatile,
  createNodeMessage,
  createTopicRequest,
  createWaitMessage,
  type Knowledge,
  NODE_TYPES,
  TOPIC_TYPES,
  WAIT_TYPES,
} from "./attacks.ts";
import { BrowserAdversary, createCall, createRequests, createVolatile } from "./browser-adversary.ts";
import { DelegationAttacks } from "./delegations.ts";
import { ADVERSARY, allowFor, createUser, INTRUDER, idOf, PUBLIC, USER_TYPE, type User, VICTIMS } from "./names.ts";
import { type BrowserRole, browserRole, INVALID_TOKENS, READER, UNAUTHENTICATED, writerRole } from "./roles.ts";
import { listen, OPERATIONS, type Victim } from "./victims.ts";
import { createWriterWorkload } from "./writer-workload.ts";

/** The share of runs in which the adversaries can write. */
const WRITER_CHANCE = 0.3;
const BROWSER = browserRole("write");
const READING_BROWSER = browserRole("read");
/** A secret with a subject, which can call actors only as that subject. */
const IMPOSTOR = writerRole("impostor");
/** Small enough that a flood would take all connections of a gateway, if ten users had only their own limits. */
const MAX_CONNECTIONS = 48;
/** The share of runs that end with a flood. */
const FLOOD_CHANCE = 0.3;
const FEW_USERS = 10;
const FLOODED_NAMES = 4;
const MAX_ATTACK_MS = 200;
const WAIT_MS = 1_000;
const LAST_WAIT_MS = 10_000;
const MAX_OPEN_ATTEMPTS = 32;
const CONTROL_INTERVAL_MS = 200;
/** The actors of a process that has crashed move when its lease has ended, after about 10 s. */
const MAX_CONTROL_MS = 20_000;

/** The lasting connections of an adversary. */
interface Attacker {
  readonly reader: Adversary;
  browser: BrowserAdversary;
}

export const createAdversaryWorkload: CreateFeatureWorkload = (context) =>
  context.prng.chance(WRITER_CHANCE) ? createWriterWorkload(context) : new AdversaryWorkload(context);

class AdversaryWorkload implements FeatureWorkload {
  readonly needsSecrets = true;
  readonly #context: FeatureContext;
  readonly #user: User;
  readonly #ensureExecutor: (worker: Worker) => void;
  readonly #delegations: DelegationAttacks;
  readonly #players = new Map<Worker, Attacker | Victim>();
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
        if (name === PUBLIC.calledActor && !call.conversation.startsWith(`6:${ADVERSARY}`)) this.#victimCall = call;
      }
    });
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    this.#ensureExecutor(worker);
    const player = this.#players.get(worker) ?? this.#createPlayer(worker);
    if (!("reader" in player)) return void (await prng.pick(OPERATIONS)(player));
    const { report } = this.#context;
    const knowledge = await this.#learn(worker);
    const unauthenticated = prng.chance(0.15) ? new Adversary(worker, prng.pick(UNAUTHENTICATED), report) : null;
    const impostor = prng.chance(0.1) ? new Adversary(worker, IMPOSTOR, report) : null;
    const visitor = this.#openBrowser(worker, prng.chance(0.5) ? READING_BROWSER : prng.pick(INVALID_TOKENS));
    if (player.browser.isClosed) player.browser = this.#openBrowser(worker, BROWSER);
    for (const browser of [player.browser, visitor]) browser.attack(knowledge);
    player.browser.send([createVolatile(prng.pick([...VICTIMS, PUBLIC.subscribedActor]))]);
    await Promise.all([
      prng.chance(0.5) && player.reader.attack(knowledge),
      unauthenticated?.attack(knowledge),
      impostor?.request(createActorCall(prng, knowledge)),
      impostor?.request(createForgedVolatile(prng)),
      this.#delegations.attack(worker),
      worker.sleep(prng.between(0, MAX_ATTACK_MS)),
    ]);
    visitor.close();
    await Promise.all([unauthenticated?.close(), impostor?.close()]);
  }

  async finish(worker: Worker): Promise<void> {
    for (const [{ process }, player] of this.#players) {
      if (process.isAlive)
        await ("reader" in player
          ? Promise.all([player.reader.close(), player.browser.close()])
          : player.client.close());
    }
    this.#ensureExecutor(worker);
    await this.#checkBrowsers(worker);
    const reader = new Adversary(worker, READER, this.#context.report);
    await this.#checkAllForbidden(worker, reader);
    await reader.close();
    if (worker.entrance !== undefined) await this.#delegations.finish(worker, worker.entrance);
    if (worker.prng.chance(FLOOD_CHANCE)) await this.#checkFlood(worker);
  }

  #createPlayer(worker: Worker): Attacker | Victim {
    const player =
      this.#players.size % 2 === 0
        ? this.#createVictim(worker, worker.prng.pick(VICTIMS), WAIT_MS)
        : { reader: new Adversary(worker, READER, this.#context.report), browser: this.#openBrowser(worker, BROWSER) };
    this.#players.set(worker, player);
    if (!("reader" in player)) runInBackground(this.#context, worker, listen(player));
    return player;
  }

  #createVictim(worker: Worker, name: string, waitMs: number, url?: string): Victim {
    const client = connectBrowser(worker, { id: "victims", subject: name, allow: allowFor(name) }, waitMs, url);
    return { worker, client, name, user: this.#user, report: this.#context.report, waitMs };
  }

  #openBrowser(worker: Worker, role: BrowserRole): BrowserAdversary {
    return new BrowserAdversary(worker, getGatewayUrl(worker), role, this.#context.report);
  }

  async #learn({ client }: Worker): Promise<Knowledge> {
    const [placement, sinceMs] = await Promise.all([
      client.machine(actors).placement({ name: `${USER_TYPE}/` }),
      client.machine(actors).generation(),
    ]);
    const slots = decodeSlots(placement);
    const find = (name: string) => slots.find(({ slot }) => slot === slotOf(idOf(name)));
    return { term: client.leader?.term ?? 0, sinceMs, victimCall: this.#victimCall, find };
  }

  /**
   * Tries each token, and each kind of request with each name. Also checks that a raw call of an actor succeeds, because
   * the attacks would prove nothing if all these calls were malformed.
   */
  async #checkBrowsers(worker: Worker): Promise<void> {
    const browser = this.#openBrowser(worker, BROWSER);
    const browsers = [browser, ...[READING_BROWSER, ...INVALID_TOKENS].map((role) => this.#openBrowser(worker, role))];
    const names = [ADVERSARY, ...VICTIMS, ...Object.values(PUBLIC)];
    // This call comes first. Behind a call that times out, it would wait for an `end`, which the adversary never sends.
    browser.send([{ ...createCall(1, ADVERSARY), timeoutMs: MAX_CONTROL_MS }]);
    for (const one of browsers) one.send(names.flatMap((name, i) => createRequests(10 * (i + 1), name)));
    const endMs = this.#context.nowMs() + MAX_CONTROL_MS;
    while (!browser.responses.has(1) && this.#context.nowMs() < endMs) await worker.sleep(CONTROL_INTERVAL_MS);
    if (browser.responses.get(1) !== "result") throw new Error("the allowed call of the adversary does not succeed");
    for (const one of browsers) one.close();
  }

  /** Sends each forbidden kind of message and query. No faults occur, so even a missing reply is a violation. */
  async #checkAllForbidden(worker: Worker, adversary: Adversary): Promise<void> {
    const { prng } = worker;
    const { name, allowsMessage, allowsRequest, canWait } = adversary.role;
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
      [ADVERSARY, ...VICTIMS, ...Object.values(PUBLIC)].map((target) => ({
        ...createTopicRequest(prng, type, knowledge),
        name: target,
      })),
    );
    const waits = WAIT_TYPES.map((type) => createWaitMessage(prng, type));
    const check = ({ type }: { readonly type: string }, reply: unknown): void => {
      if (reply !== "FORBIDDEN") this.#context.report("access-limited", `${name} gets ${reply} for "${type}"`);
    };
    const options = { timeoutMs: LAST_WAIT_MS };
    const attempts = [
      ...messages.map((one) => async () => allowsMessage(one) || check(one, await adversary.ask(one, options))),
      ...requests.map((one) => async () => allowsRequest(one) || check(one, await adversary.request(one, options))),
      ...waits.map((one) => async () => canWait || check(one, await adversary.wait(one, options))),
    ];
    while (attempts.length > 0) await Promise.all(attempts.splice(0, MAX_OPEN_ATTEMPTS).map((attempt) => attempt()));
  }

  /**
   * Takes all connections that a gateway gives, sends many requests, and never reads. If up to ten users do that, another
   * user must still get its work done. If many users do that, the program must still get its work done with the same client.
   */
  async #checkFlood(worker: Worker): Promise<void> {
    const { report, network, startProcess } = this.#context;
    const { client, prng } = worker;
    const userCount = prng.pick([1, FEW_USERS, MAX_CONNECTIONS]);
    const areFew = userCount <= FEW_USERS;
    const { gateway, url } = startGateway(worker, client, GATEWAY_PORT + 1, { maxConnections: MAX_CONNECTIONS });
    const host = { process: startProcess("flooder", prng.fork()), prng };
    const flooders = Array.from(
      { length: MAX_CONNECTIONS },
      (_, i) => new BrowserAdversary(host, url, browserRole("read", `flooder ${i % userCount}`), report),
    );
    while (!flooders.every((one) => one.isAccepted || one.isClosed)) await worker.sleep(CONTROL_INTERVAL_MS);
    network.cut(worker.process.name, host.process.name);
    for (const flooder of flooders) {
      for (let i = 1; i <= FLOODED_NAMES; i++) flooder.send(createRequests(10 * i, `${ADVERSARY}/${i}/`));
    }
    const victim = areFew ? this.#createVictim(worker, "user/3", LAST_WAIT_MS, url) : null;
    try {
      if (victim !== null) for (const operation of OPERATIONS) await operation(victim);
      await Promise.all([client.watchPrefix(PUBLIC.key).next(), client.put(PUBLIC.key, "")]);
    } catch (error) {
      report("floods-contained", `a call of ${areFew ? "another user" : "the program"} fails: ${error}`);
    }
    await victim?.client.close();
    host.process.kill(true);
    gateway.close();
  }
}
