/** Runs scripts/examples/orders/main.mjs, and logs each run of a method that can change an order, and the role of the node. */

import type { ActorContext, ClusterNode } from "../../../src/index.ts";

type Method = (context: ActorContext, ...args: unknown[]) => unknown;

const LEADER_CHECK_MS = 50;

const load = (file: string) => import(new URL(`../../../scripts/examples/orders/${file}`, import.meta.url).href);
const log = (type: string, fields: object): void => console.log(JSON.stringify({ type, ...fields }));

const { order } = await load(`${process.argv[2]}/order.mjs`);
const methods: Record<string, Method> = order.methods;
for (const [method, run] of Object.entries(methods).filter(([name]) => name !== "read")) {
  methods[method] = async (context, ...args) => {
    const call = `${context.id}.${method}`;
    const before = JSON.stringify(context.state);
    log("run", { call, token: context.fencingToken });
    try {
      return await run(context, ...args);
    } finally {
      if (!order.private.includes(method) && JSON.stringify(context.state) === before) log("unchanged", { call });
    }
  };
}

const node: ClusterNode = (await load("main.mjs")).node;
let isLeader = false;
setInterval(() => {
  if (node.isLeader === isLeader) return;
  isLeader = !isLeader;
  log("role", { isLeader });
}, LEADER_CHECK_MS).unref();
