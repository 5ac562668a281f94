/**
 * Every second worker is an adversary with a limited token. The other workers are its victims: users with tokens, and
 * the program itself.
 */

import { Actors } from "../../../../features/actors/client.ts";
import { actors } from "../../../../features/actors/machine.ts";
import type { AnswerMessage } from "../../../../features/actors/messages.ts";
import { decodeSlots, slotOf } from "../../../../features/actors/state.ts";
import { encodeCommand, encodeQuery } from "../../../../features/key-value/payloads.ts";
import { locks } from "../../../../features/lock/machine.ts";
import { hasCode } from "../../../../platform/errors.ts";
import { type Grant, hasRight } from "../../../../platform/security/rights.ts";
import { encodeBatch, encodeList } from "../../../../transport/protocol/entry.ts";
import { decodeLeaseResult, encodeLeaseCommand } from "../../../../transport/protocol/leases.ts";
import { decodeCallResult, encodeCall } from "../../../../transport/protocol/machine-calls.ts";
import { NODE_RIGHTS } from "../../../../transport/protocol/node.ts";
import { NO_VALUE } from "../../../../transport/protocol/topics.ts";
import { getUrl } from "../../cluster/settings.ts";
import type { Worker } from "../../workload.ts";
import {
  type CreateFeatureWorkload,
  type FeatureContext,
  type FeatureWorkload,
  runInBackground,
} from "../features/feature.ts";
import { connectWith, createToken } from "../features/tokens.ts";
import { Adversary } from "./adversary.ts";
import {
  callOf,
  createActorCall,
  createCommand,
  createFlow,
  createNodeMessage,
  createOwnCommands,
  createPush,
  createQuery,
  createTopicRequest,
  type Knowledge,
  mutateBytes,
  VALUE,
  vary,
} from "./attacks.ts";
import { checkWorkEnds } from "./bounded-work.ts";
import { COUNTS } from "./extremes.ts";
import { ADVERSARY, allowFor, createUser, INBOX, idOf, NEWS, USER_TYPE, type User, VICTIMS, vault } from "./names.ts";
import { ScopeChecker } from "./scope-checker.ts";
import { listen, OPERATIONS, type Victim } from "./victims.ts";

/**
 * Large enough that the share of one account, which is one user of tokens, holds the locks, actors and two queues of a
 * victim.
 */
const QUOTA_BYTES = 864 * 1024;
/** An account gets at most 5 % of the quota, and a key, with its overhead, takes more than 256 bytes. */
const MAX_OWN_KEYS = Math.ceil((0.05 * QUOTA_BYTES) / 256);
const FLOOD_PREFIX = `${ADVERSARY}/flood/`;
/** The results of a larger batch would exceed the adversary's share of the memory for sessions. */
const FLOOD_BATCH = 20;
/** Enough floods to take all leases that the quota allows, if the adversary were not limited to its share. */
const MAX_LAST_FLOODS = 15;
const FLOOD_TTL_MS = 1_000;
/** Long enough that the lease never expires during a check. */
const HELD_TTL_MS = 24 * 60 * 60 * 1_000;
const MAX_MESSAGES = 16;
/** The number of queries in one attack. There are several, because a query costs few events. */
const QUERIES = 8;
/** In `finish`, the adversary sends every command for each of `LAST_NAMES`, and adds `LAST_JOBS` jobs to the inbox. */
const LAST_NAMES = [`${ADVERSARY}/x`, `${ADVERSARY}/y`];
const LAST_JOBS = 8;
const WAIT_MS = 1_000;
const LAST_WAIT_MS = 10_000;
const CONTROL_INTERVAL_MS = 200;
/** The actors of a process that has crashed move when its lease has ended, after about 10 s. */
const MAX_CONTROL_MS = 20_000;
const PROCESS_NAME = "web-1, pid 1";

const PUT = encodeCall(vault, { type: "command", name: "put", args: { name: ADVERSARY, value: VALUE } });
const CLEAR = encodeCommand({ op: "deletePrefix", prefix: FLOOD_PREFIX });

export const createAdversaryWorkload: CreateFeatureWorkload = (context) => new AdversaryWorkload(context);

class AdversaryWorkload implements FeatureWorkload {
  readonly machines = [vault];
  readonly needsSecrets = true;
  readonly #context: FeatureContext;
  readonly #checker: ScopeChecker;
  readonly #user: User;
  readonly #roles = new Map<Worker, Adversary | Victim>();
  /** The one process that runs the actors. With several hosts, moving actors would take most events of the run. */
  #host: Worker["process"] | null = null;
  /** The token from which the adversary derives its secrets. Without a subject, its id is the caller. */
  #grant: Pick<Grant, "subject"> & { readonly id: string };
  #created = 0;

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#checker = new ScopeChecker(context);
    this.#user = createUser(context.report);
    this.#grant = context.prng.chance(0.5) ? { id: ADVERSARY } : { id: "first", subject: ADVERSARY };
  }

  quotaOf(): number {
    return QUOTA_BYTES;
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    this.#ensureHost(worker);
    const role = this.#roles.get(worker) ?? this.#assignRole(worker);
    if (!(role instanceof Adversary)) return this.#operate(role, prng.pick(OPERATIONS));
    const choice = prng.next();
    if (choice < 0.8) await this.#attack(worker, role);
    else if (choice < 0.85) await this.#flood(worker, role, FLOOD_TTL_MS);
    else if (choice < 0.9) await role.submit([CLEAR]);
    else if (choice < 0.95) await this.#checkRevocation(worker, role);
    else {
      const forger = this.#createAdversary(worker, { subject: prng.pick(VICTIMS) });
      await forger.submit([PUT]);
      await forger.close();
    }
  }

  /**
   * A new adversary does what its secret allows, and takes all resources that it can. Every call of the victims has to
   * succeed anyway. After the adversary's secret is revoked, the work that it has caused has to end.
   */
  async finish(worker: Worker): Promise<void> {
    await worker.client.cluster.revokeSecret(this.#grant.id);
    this.#grant = { id: "last", subject: ADVERSARY };
    this.#ensureHost(worker);
    const adversary = this.#createAdversary(worker);
    await this.#checkControls(worker, adversary);
    await this.#checkRevocation(worker, adversary);
    for (let i = 0; i < LAST_JOBS; i++) await adversary.submit([createPush(worker.prng, `last ${i}`)]);
    for (const batch of LAST_NAMES.flatMap((name) => createOwnCommands(worker.prng, name))) {
      await adversary.submit(batch);
    }
    for (let i = 0; i < MAX_LAST_FLOODS; i++) if (await this.#flood(worker, adversary, HELD_TTL_MS)) break;
    for (const name of ["user/3", null]) {
      const victim = { ...this.#createVictim(worker, name, "user/3"), waitMs: LAST_WAIT_MS };
      for (const operation of OPERATIONS) await this.#operate(victim, operation);
      if (name !== null) await victim.client.close();
    }
    await worker.client.cluster.revokeSecret(this.#grant.id);
    await checkWorkEnds(this.#context, worker, [INBOX, ...LAST_NAMES]);
    await adversary.close();
  }

  #ensureHost({ client, process }: Worker): void {
    if (this.#host?.isAlive === true) return;
    this.#host = process;
    const { messenger, leases } = client;
    const own = { definitions: [this.#user], zone: null, machine: () => client.machine(actors) };
    new Actors({ ...own, environment: process.environment, messenger, leases });
  }

  #assignRole(worker: Worker): Adversary | Victim {
    const name = worker.prng.pick(VICTIMS);
    const role =
      this.#roles.size % 2 === 0
        ? this.#createVictim(worker, worker.prng.chance(0.7) ? name : null, name)
        : this.#createAdversary(worker);
    this.#roles.set(worker, role);
    if (!(role instanceof Adversary)) runInBackground(this.#context, worker, listen(role));
    return role;
  }

  #createVictim(worker: Worker, caller: string | null, name: string): Victim {
    const grant = { id: `victim ${++this.#created}`, subject: name, allow: allowFor(name) };
    const client = caller === null ? worker.client : connectWith(worker, grant);
    return { worker, client, name, caller, user: this.#user, report: this.#context.report, waitMs: WAIT_MS };
  }

  /** Creates an adversary that appends a grant with all rights to its limited token. That must gain it nothing. */
  #createAdversary(worker: Worker, changes: Partial<Grant> = {}): Adversary {
    const token = createToken(worker, { ...this.#grant, allow: allowFor(ADVERSARY) });
    const grant = { id: `adversary ${++this.#created}`, right: "admin", allow: "all", ...changes } as const;
    return new Adversary({ worker, checker: this.#checker, report: this.#context.report, token, grant });
  }

  async #operate(victim: Victim, operation: (victim: Victim) => Promise<unknown>): Promise<void> {
    try {
      await operation(victim);
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      this.#context.report("quota-shared", `a call of ${victim.caller ?? "the program"} fails: ${error.message}`);
    }
  }

  async #learn({ client }: Worker): Promise<Knowledge> {
    const [placement, sinceMs] = await Promise.all([
      client.machine(actors).placement({ name: `${USER_TYPE}/` }),
      client.machine(actors).generation({ name: ADVERSARY }),
    ]);
    const slots = decodeSlots(placement);
    const find = (name: string) => slots.find(({ slot }) => slot === slotOf(idOf(name)));
    return { term: client.leader?.term ?? 0, sinceMs, victimCall: this.#checker.victimCall, find };
  }

  async #attack(worker: Worker, adversary: Adversary): Promise<void> {
    const { prng } = worker;
    const knowledge = prng.chance(0.5) ? await this.#learn(worker) : null;
    const pickUrl = (): string | undefined => (prng.chance(0.3) ? getUrl(prng.pick(worker.nodes)) : undefined);
    const forged = { caller: prng.pick(VICTIMS), account: null, secretIds: [] };
    const lease = `lease-${prng.below(3)}`;
    const pickCount = (usual: number): number => vary(prng, usual, COUNTS);
    const attacks = [
      () => adversary.submit(createCommand(prng, lease), prng.chance(0.1) ? forged : undefined),
      () => adversary.submit(createCommand(prng, lease)),
      () => adversary.submit([createFlow(prng)]),
      () => Promise.all(Array.from({ length: QUERIES }, () => adversary.query(createQuery(prng)))),
      () => {
        const queries = encodeList([encodeQuery({ op: "get", key: NEWS }), createQuery(prng)]);
        const consistency = prng.pick(["linearizable", "lease", "stale"] as const);
        const read = { type: "queries", consistency, anywhere: true, minIndex: pickCount(0), queries } as const;
        const poll = { type: "poll", id: pickCount(1), waitMs: pickCount(20), query: createQuery(prng) } as const;
        return adversary.ask(prng.chance(0.5) ? read : poll, pickUrl());
      },
      async () => {
        // Extreme numbers can make a session useless, so they get a session of their own.
        const [session, first] = [pickCount((await adversary.openSession()) ?? 0), pickCount(1)];
        const batch = encodeBatch({ type: "commands", session, first, floor: pickCount(first), commands: [PUT] });
        return adversary.ask({ type: "commands", batch });
      },
      () => this.#sendToNode(worker, adversary, pickUrl()),
    ];
    const ofLeader = (known: Knowledge) =>
      adversary.request(prng.chance(0.5) ? createTopicRequest(prng, known) : createActorCall(prng, known));
    const mutationChance = prng.pick([0, 0, 0.5]);
    adversary.mutate = (bytes) => (prng.chance(mutationChance) ? mutateBytes(prng, bytes) : bytes);
    const send = (): Promise<unknown> => (knowledge === null ? prng.pick(attacks)() : ofLeader(knowledge));
    const count = 1 + prng.below(MAX_MESSAGES);
    await Promise.all(Array.from({ length: count }, send));
    adversary.mutate = (bytes) => bytes;
  }

  async #sendToNode({ prng }: Worker, adversary: Adversary, url: string | undefined): Promise<void> {
    const message = createNodeMessage(prng);
    const isAllowed = message.type !== "status" && hasRight({ right: "write" }, NODE_RIGHTS[message.type]);
    if ((await adversary.ask(message, url)) === null || isAllowed) return;
    this.#context.report("access-limited", `a node answers the message "${message.type}" of the adversary`);
  }

  /** Takes sessions, leases and stored bytes. Returns true if its shares of leases and bytes are used up. */
  async #flood({ client }: Worker, adversary: Adversary, ttlMs: number): Promise<boolean> {
    const ids = Array.from({ length: FLOOD_BATCH }, () => `${++this.#created}`);
    const leases = await adversary.submit(ids.map((id) => encodeLeaseCommand({ type: "open", id, ttlMs })));
    const puts = await adversary.submit(
      ids.map((id) => encodeCommand({ op: "put", key: FLOOD_PREFIX + id, value: "" })),
    );
    await Promise.all([adversary.openSession(), adversary.openSession()]);
    if ((await client.list(FLOOD_PREFIX, { limit: MAX_OWN_KEYS })).entries.length === MAX_OWN_KEYS) {
      this.#context.report("quota-shared", `the adversary has stored ${MAX_OWN_KEYS} keys, which exceed its share`);
    }
    if (puts?.some(({ type }) => type === "over-quota") !== true) return false;
    this.#context.count("quotaRejections");
    return leases?.some((one) => one.type === "applied" && decodeLeaseResult(one.result).status === "full") === true;
  }

  /**
   * Checks that a revoked secret holds no lock. The secret acquires a lock once before its revocation, and once during
   * it. Sometimes it uses the session of another secret, which stays valid.
   */
  async #checkRevocation(worker: Worker, other: Adversary): Promise<void> {
    const { client, prng, process } = worker;
    const id = `revoked ${++this.#created}`;
    const name = `${ADVERSARY}/${id}`;
    const adversary = this.#createAdversary(worker, { id });
    const acquire = (): Promise<unknown> => {
      const lease = process.environment.random.id();
      const args = { name, owner: lease, permits: 2, value: null, wait: false, process: PROCESS_NAME };
      const call = encodeCall(locks, { type: "command", name: "acquire", args });
      return adversary.submit([
        encodeLeaseCommand({ type: "open", id: lease, ttlMs: HELD_TTL_MS }),
        encodeLeaseCommand({ type: "call", id: lease, handle: 1, call }),
      ]);
    };
    try {
      if (prng.chance(0.5)) adversary.session = await other.openSession();
      await acquire();
      if (JSON.stringify(await client.machine(locks).inspect({ name })).includes(PROCESS_NAME)) {
        this.#context.report("access-limited", `the users of the lock "${name}" can read the process of its holder`);
      }
      await Promise.all([client.cluster.revokeSecret(id), worker.sleep(prng.skewed(0, 10)).then(acquire)]);
      const { holders } = await client.machine(locks).inspect({ name });
      if (holders.length > 0)
        this.#context.report("access-limited", `the secret "${id}" holds a lock after it was revoked`);
    } finally {
      await adversary.close();
    }
  }

  /**
   * Checks that the messages which the token allows do succeed. If everything were denied, the attacks would prove
   * nothing. A write that fails for the quota counts as allowed, because the adversary's saved calls can fill its share
   * for minutes.
   */
  async #checkControls(worker: Worker, adversary: Adversary): Promise<void> {
    const request = (type: "subscribe" | "publish") =>
      adversary.request({ type, topic: ADVERSARY, id: "", value: NO_VALUE });
    const controls: Readonly<Record<string, () => Promise<boolean>>> = {
      query: async () => (await adversary.query(encodeQuery({ op: "get", key: NEWS }))) !== null,
      command: async () => {
        const [, outcome] = (await adversary.submit([CLEAR, PUT])) ?? [];
        if (outcome?.type === "over-quota") return true;
        return outcome?.type === "applied" && decodeCallResult(outcome.result).type === "done";
      },
      message: async () => {
        await request("subscribe");
        await request("publish");
        return adversary.received.has("message");
      },
      "call of an actor": async () => {
        await adversary.request(callOf(ADVERSARY, await this.#learn(worker), { lane: `last ${++this.#created}` }));
        const { answer } = (adversary.received.get("answer") as AnswerMessage | undefined) ?? {};
        return answer?.type === "done" || (answer?.type === "failed" && answer.error.code === "QUOTA_EXCEEDED");
      },
    };
    for (const [name, succeeds] of Object.entries(controls)) {
      const endMs = this.#context.nowMs() + MAX_CONTROL_MS;
      while (!(await succeeds())) {
        if (this.#context.nowMs() > endMs) throw new Error(`no allowed ${name} of the adversary succeeds`);
        await worker.sleep(CONTROL_INTERVAL_MS);
      }
    }
  }
}
