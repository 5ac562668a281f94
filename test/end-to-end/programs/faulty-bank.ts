/** A program with a node, and with an actor whose methods have the mistakes that real programs have. */

import { randomUUID } from "node:crypto";
import { defineActor, defineRows, join, Rejection } from "../../../src/index.ts";
import { blockUntilExists, fail, readSettings, report, serveCalls } from "./common.ts";

export interface BankSettings {
  readonly id: string;
  readonly peers: Readonly<Record<string, string>>;
  readonly dataDir: string;
  /** "wrong" refuses a payment of the whole balance. "next" is version 2, with a `downgrade`. */
  readonly code: "wrong" | "corrected" | "next";
}

const { id, peers, dataDir, code } = readSettings<BankSettings>();

const first = defineActor({
  name: "bank",
  state: () => ({}),
  rows: defineRows<Record<string, number | string>>(),
  methods: {
    pay({ rows }, amount: number): void {
      const left = Number(rows.get("balance") ?? 100) - amount;
      if (code === "wrong" ? left <= 0 : left < 0) throw new Rejection("INSUFFICIENT_FUNDS");
      rows.set("balance", left);
    },
    draw({ rows }, key: string): string {
      report("drawing", { at: new Date().toISOString() });
      const drawn = `${Math.random()} ${randomUUID()} ${Date.now()}`;
      rows.set(key, drawn);
      return drawn;
    },
    hang(): void {
      report("hanging");
      blockUntilExists(`${dataDir}/never`);
    },
    read: ({ rows }) => Object.fromEntries(rows.list()),
  },
});
const next = defineActor({ ...first, version: 2, upgrade: () => ({ isNew: true }), downgrade: () => ({}) });
export type Bank = typeof first;

const node = await join({ id, peers, dataDir, ttlMs: 2_000, actors: [code === "next" ? next : first] }).catch(fail);
void node.stopped.then((error) => error !== null && fail(error));
serveCalls({});
report("ready");
