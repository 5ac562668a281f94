/** Programs that test the types of actors, pages and servers. Each `@ts-expect-error` is a mistake that must not compile. */

/** `same<A, B>(true)` compiles only if both types are the same, so it also detects `any`. */
const SAME = `
declare function same<A, B>(is: (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false): void;
type Message = { line: string } | { users: string[] };`;

/** The server's file, which the other programs import as "./room.mjs". */
export const ROOM = `
import { type Actor, type ActorContext, type AnyActor, defineActor, defineBroadcasts, defineRows } from "conclave";
${SAME}
type State = { lines: string[] };
type Scores = Record<string, number>;

const count = ({ state }: ActorContext<State, Scores>) => state.lines.length;
function trimLater({ schedule, broadcast }: ActorContext<State, Scores, Message, "trim">) {
  schedule({ delayMs: 1 }, "trim");
  // @ts-expect-error a misspelt method in a helper
  schedule({ delayMs: 1 }, "trm");
  // @ts-expect-error a wrong broadcast in a helper
  broadcast({ lnie: "" });
}
declare const schema: NonNullable<NonNullable<AnyActor["args"]>[string]>;
declare function misspelt(context: ActorContext<State, Scores, Message, "trm">): void;

export const room = defineActor({
  name: "room",
  state: (): State => ({ lines: [] }),
  rows: defineRows<Scores>(),
  broadcasts: defineBroadcasts<Message>(),
  private: ["trim"],
  interleave: ["read"],
  args: { read: schema, latest: schema, say: schema, trim: schema, follow: schema },
  onJoin({ users, broadcast, schedule, state }, user) {
    same<[typeof state, typeof user], [State, string]>(true);
    broadcast({ users });
    schedule({ delayMs: 1 }, "trim");
    // @ts-expect-error a misspelt method in a hook before the methods
    schedule({ delayMs: 1 }, "trm");
  },
  methods: {
    read: ({ state, users }) => ({ lines: state.lines, users }),
    async latest({ state }, count = 1) {
      return state.lines.slice(-count);
    },
    say(context, line: string) {
      const score = context.rows.get(line);
      same<typeof score, number | undefined>(true);
      context.broadcast({ line });
      // @ts-expect-error a wrong broadcast
      context.broadcast({ line: 1 });
      context.schedule({ delayMs: 1 }, "say", line);
      // @ts-expect-error a misspelt method
      context.schedule({ delayMs: 1 }, "sya", line);
      trimLater(context);
      // @ts-expect-error the helper schedules a method that does not exist
      misspelt(context);
      return count(context);
    },
    count,
    plan: ({ schedule }) => schedule({ delayMs: 1 }, "plan"),
    trim: ({ state }) => state.lines.splice(100),
    async *follow({ state }) {
      yield* state.lines;
    },
  },
  onLeave: async ({ schedule, broadcast }) => {
    // @ts-expect-error a misspelt method in a hook after the methods
    schedule({ delayMs: 1 }, "trm");
    // @ts-expect-error a wrong broadcast in a hook
    broadcast("bye");
  },
});

export const plain = defineActor({
  name: "plain",
  state: () => ({ count: 0 }),
  args: { trim: schema },
  methods: {
    add({ state, broadcast, send }) {
      broadcast(state);
      send(room, "a").say("hello");
      return ++state.count;
    },
    trim: ({ actor }) => actor(room, "a").trim(),
  },
});
export const next = defineActor({ ...room, version: 2, upgrade: (old: State) => old });
export const closed = defineActor({ name: "closed", state: () => ({}), methods: { read: ({ id }) => id } });
export const wide: Actor<State, typeof room.methods> = room;
export const all: AnyActor[] = [
  room,
  defineActor({ name: "empty", state: () => ({}), methods: {}, onJoin: ({ users, broadcast }) => broadcast(users) }),
  // @ts-expect-error a misspelt private method
  defineActor({ name: "a", state: () => ({}), methods: { say: ({ id }) => id }, private: ["sya"] }),
  // @ts-expect-error a misspelt method with a schema
  defineActor({ name: "a", state: () => ({}), methods: { say: ({ id }) => id }, args: { sya: schema } }),
  // @ts-expect-error a misspelt method that interleaves
  defineActor({ name: "a", state: () => ({}), methods: { say: ({ id }) => id }, interleave: ["sya"] }),
];
`;

/** The calls that are the same in a page and in a program. */
const CALLS = `
import type { plain, room } from "./room.mjs";
${SAME}
export const lobby = client.actor<typeof room>("room", "lobby");
const results = [await lobby.say("hello"), await lobby.read(), lobby.follow()] as const;
same<typeof results, readonly [number, { lines: string[]; users: string[] }, AsyncIterable<string>]>(true);
await lobby.subscribe((message) => same<typeof message, Message>(true));
await lobby.subscribe((message) => ("line" in message ? message.line : message.users));
// @ts-expect-error the listener accepts only one kind of message
await lobby.subscribe((message: { line: string }) => message);
// @ts-expect-error a misspelt type
client.actor<typeof room>("rom", "lobby");
// @ts-expect-error a misspelt method
lobby.sya("hello");
// @ts-expect-error a wrong argument
lobby.say(1);
// @ts-expect-error only names are not a definition
client.actor({ name: "room", methods: { say: null } }, "lobby");

const undeclared = client.actor<typeof plain>("plain", "a");
await undeclared.subscribe((message) => same<typeof message, unknown>(true));
await undeclared.subscribe((message: { count: number }) => message);
await undeclared.trim();
await client.actor("any", "a").whatever(1);
`;

export const ROOM_PROGRAM = `
import { type ActorClient, connect } from "conclave/client";
import { room as definition } from "./room.mjs";

const client = await connect({ nodes: [] });
${CALLS}
const defined = client.actor(definition, "lobby");
same<typeof defined, typeof lobby>(true);
same<typeof defined, ActorClient<typeof room>>(true);
// @ts-expect-error only pages load with a subscription
await lobby.subscribe(() => {}, { load: "read", onLoad() {} });
`;

export const ROOM_PAGE = `
import { connect, type BrowserActor } from "conclave/browser";

const client = await connect({ accessToken: "" });
${CALLS}
same<typeof lobby, BrowserActor<typeof room>>(true);
declare const definition: typeof room;
// @ts-expect-error a page does not take the definition
client.actor(definition, "lobby");
// @ts-expect-error a private method
lobby.trim();
// @ts-expect-error a method without a schema
lobby.count();
await client.actor<typeof import("./room.mjs").next>("room", "lobby").read();
// @ts-expect-error a definition without schemas
client.actor<typeof import("./room.mjs").closed>("closed", "a").read();

const ignore = () => {};
await lobby.subscribe(ignore, { load: "read", onLoad: (data) => same<typeof data, (typeof results)[1]>(true) });
await lobby.subscribe(ignore, { onLoad: (data) => same<typeof data, string[]>(true), load: "latest", onError: ignore });
await lobby.subscribe(ignore, { onGap: ignore, signal: new AbortController().signal });
// @ts-expect-error a misspelt method
await lobby.subscribe(ignore, { load: "raed", onLoad: ignore });
// @ts-expect-error the method needs an argument
await lobby.subscribe(ignore, { load: "say", onLoad: ignore });
// @ts-expect-error the method streams
await lobby.subscribe(ignore, { load: "follow", onLoad: ignore });
// @ts-expect-error the method is private
await lobby.subscribe(ignore, { load: "trim", onLoad: ignore });
// @ts-expect-error onLoad is missing
await lobby.subscribe(ignore, { load: "read" });
// @ts-expect-error load is missing
await lobby.subscribe(ignore, { onLoad: ignore });
`;

/** A page in JavaScript, for `checkJs`. */
export const UNTYPED_PAGE = `
import { connect } from "conclave/browser";

const lobby = (await connect({ accessToken: "" })).actor("room", "lobby");
document.title = (await lobby.read()).title;
for await (const line of lobby.follow(1)) document.title = line;
await lobby.subscribe(({ line }) => line, { load: "read", onLoad: ({ lines }) => lines });
await lobby.subscribe(({ line }) => line);
`;

export const NODE_SERVERS = `
import * as http from "node:http";
import * as http2 from "node:http2";
import * as https from "node:https";
import { serve } from "@hono/node-server";
import { createGateway, join } from "conclave";
import { Hono } from "hono";
import type { Plugin } from "vite";

const app = new Hono();
const node = await join({ oneHost: true, server: serve(app) });
export const plugin: Plugin = {
  name: "conclave",
  configureServer: async ({ httpServer }) => void (await join({ oneHost: true, server: httpServer })),
  configurePreviewServer: async ({ httpServer }) => void (await join({ oneHost: true, server: httpServer })),
};
await join({ oneHost: true, server: http.createServer(node.handleRequest) });
await join({ id: "a", peers: {}, dataDir: "d", server: https.createServer(node.handleRequest) });
await join({ oneHost: true, server: http2.createSecureServer({ allowHTTP1: true }, node.handleRequest) });
// @ts-expect-error an application is not a server
await join({ oneHost: true, server: app });
// @ts-expect-error these are not the objects of node:http
node.handleRequest(new Request(""), new Response());

await createGateway(node.client, { server: serve(app) });
// @ts-expect-error a gateway needs a server
await createGateway(node.client, {});
`;

export const FETCH_SERVER = `
import { serve } from "@hono/node-server";
import { connect, createGateway } from "conclave";

await createGateway(await connect({ nodes: [] }), { server: serve({ fetch: () => new Response() }) });
`;
