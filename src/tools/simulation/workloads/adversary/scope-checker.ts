/** Checks that the adversary's commands run with the adversary as `caller`, and change nothing outside its scope. */

import type { SaveRequest } from "../../../../features/actors/machine.ts";
import { decodePage } from "../../../../features/key-value/answers.ts";
import { encodeQuery, MAX_LIST_LIMIT } from "../../../../features/key-value/payloads.ts";
import type { JobCounts, JobView, QueueStatus } from "../../../../features/queue/queries.ts";
import type { ApplyContext, StateMachine } from "../../../../machine/index.ts";
import { decodeCallResult, encodeCall } from "../../../../transport/protocol/machine-calls.ts";
import { describeCall } from "../../../../transport/protocol/target.ts";
import { type FeatureContext, textOf } from "../features/feature.ts";
import { ADVERSARY, INBOX, isOwn, MACHINES, SPACES, VICTIMS } from "./names.ts";

const PAGE = { name: "", after: "", limit: 1_000 };

export class ScopeChecker {
  /** The most recently saved call of a victim. The adversary gets it as `Knowledge`, to impersonate the victim. */
  victimCall = { lane: "", number: 1 };
  readonly #context: FeatureContext;
  /**
   * The commands that the adversary has sent. They are recognized by their bytes, because the adversary can forge its
   * identity.
   */
  readonly #sent = new Set<string>();

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.aroundCommands((command, applyContext, machines) => this.#check(command, applyContext, machines));
    context.log.on("actors", (event) => {
      if (event.type !== "command" || event.name !== "save" || event.result.type !== "done") return;
      this.#checkSave(event.args as SaveRequest);
    });
  }

  /** Records that the adversary sends this command. No victim sends the same bytes. */
  add(command: Uint8Array): void {
    this.#sent.add(textOf(command));
  }

  #check(command: Uint8Array, { caller, account }: ApplyContext, machines: StateMachine): (() => void) | null {
    if (!this.#sent.has(textOf(command))) return null;
    const report = (detail: string): void =>
      this.#context.report("access-limited", `the command ${JSON.stringify(describeCall(command))} ${detail}`);
    if (caller !== ADVERSARY || account !== ADVERSARY) report(`has the caller ${caller} and the account ${account}`);
    const before = describeOthers(machines);
    return () => {
      const after = describeOthers(machines);
      const i = before.findIndex((part, at) => part !== after[at]);
      if (i >= 0) report(`changes ${before[i]} to ${after[i]}`);
    };
  }

  #checkSave({ name, results }: SaveRequest): void {
    for (const [call] of results) {
      if (call.timer !== null) this.#context.report("access-limited", `a call of ${name} is saved with a timer`);
      if (!isOwn(name)) this.victimCall = call;
    }
  }
}

/** Describes the parts of the state that the adversary does not own. */
function describeOthers(machines: StateMachine): string[] {
  const query = (machine: string, name: string, args?: unknown): unknown => {
    const callee = MACHINES.find((one) => one.name === machine) ?? { name: machine };
    const result = decodeCallResult(machines.query(encodeCall(callee, { type: "query", name, args })));
    return result.type === "done" ? result.value : undefined;
  };
  const list = (machine: string): readonly { readonly name: string }[] =>
    (query(machine, "list", PAGE) as { readonly items: [] } | undefined)?.items ?? [];
  const keys = SPACES.map((space) => {
    const page = machines.query(encodeQuery({ op: "list", prefix: "", after: "", limit: MAX_LIST_LIMIT }, space));
    return decodePage(page).entries.filter(({ key }) => !isOwn(key));
  });
  const inbox = query("queues", "status", { queue: INBOX }) as QueueStatus | undefined;
  const selection = { queue: INBOX, state: "waiting", cursor: null, limit: PAGE.limit, isBrief: true };
  const waiting = query("queues", "jobs", selection) as { readonly jobs: readonly JobView[] } | undefined;
  return [
    ...keys,
    list("locks").filter(({ name }) => !isOwn(name)),
    list("schedules").filter(({ name }) => !isOwn(name)),
    list("queues").filter(({ name }) => !isOwn(name) && name !== INBOX),
    [
      inbox?.isPaused,
      (query("queues", "counts", { queue: INBOX }) as JobCounts | undefined)?.active,
      inbox?.idleWorkers,
      query("queues", "limits", { queue: INBOX }) ?? {},
      query("queues", "groups", { queue: INBOX, after: "", limit: 1 }) ?? [],
      waiting?.jobs.some(({ waitingFor }) => waitingFor === "earlier-job") ?? false,
    ],
    (query("vault", "all", {}) as readonly [string][] | undefined)?.filter(([name]) => !isOwn(name)),
    query("actors", "hosts"),
    ...VICTIMS.map((name) => query("actors", "load", { name })),
    ...VICTIMS.map((name) => (query("barriers", "inspect", { name }) as { readonly waiting: number })?.waiting),
  ].map((part) => JSON.stringify(part));
}
