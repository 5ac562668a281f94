/** The calls of actors that wait or run when their secret is revoked. */

// @heavy

import * as assert from "uvu/assert";
import type { BrowserClient } from "../../../src/browser.ts";
import type { ActorContext, Client } from "../../../src/index.ts";
import { deriveSecret, parseSecret } from "../../../src/security/secret.ts";
import { eventually } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, secretFor, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: revoked secrets");

/** The methods that have started, and the items of streams. */
let steps = 0;
let openStreams = 0;

async function* tick() {
  openStreams++;
  try {
    for (;;) yield await sleep(++steps && 50);
  } finally {
    openStreams--;
  }
}

const room = defineOpenActor({
  name: "room",
  state: () => ({ count: 0 }),
  interleave: ["follow"],
  methods: {
    add: ({ state }) => ++state.count,
    read: ({ state }) => state.count,
    /** Stands for an effect outside of the state, which no save can undo. */
    mail: () => sleep(++steps && 50),
    async addInThreeWays({ state, schedule, send }: ActorContext<{ count: number }>, delayMs: number): Promise<void> {
      steps++;
      await sleep(delayMs);
      state.count++;
      schedule({ delayMs: 500 }, "add");
      send(room, "1").add();
    },
    follow: tick,
    occupy: tick,
  },
});

const ALLOW = { actors: ["room/1"] };
/** Revoking the id "eve" ends each of them. */
const SECRETS = {
  "a token": tokenFor("ann", ALLOW, { id: "eve" }),
  "a subject": tokenFor("eve", ALLOW, { id: "session" }),
  "a token from a derived secret": deriveSecret(parseSecret(secretFor({ right: "write", id: "eve" })), {
    id: "child",
    allow: ALLOW,
  }),
  "a derived secret": secretFor({ right: "write", id: "eve" }),
};

interface Scene extends Pick<Nodes, "connectBrowser"> {
  readonly admin: Client;
  readonly eve: Client | BrowserClient;
  readonly other: BrowserClient;
}

/** The actors run in a process that is not a node. `other` has another token of the user "ann". */
const withExecutor = (nodes: number, secret: string, body: (scene: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes, secret: SECRET }, async ({ peers, start, connect, connectBrowser }) => {
    await Promise.all(Object.keys(peers).map((id) => start(id)));
    await connect({ secret: SECRET, actors: [room] });
    const other = await connectBrowser(tokenFor("ann", ALLOW, { id: "other" }));
    steps = 0;
    const eve = await (secret === SECRETS["a derived secret"] ? connect({ secret }) : connectBrowser(secret));
    await body({ admin: await connect({ secret: SECRET }), eve, other, connectBrowser });
  });

for (const [kind, secret] of Object.entries(SECRETS)) {
  test(`the waiting calls of ${kind} do not start after its revocation, and those of other secrets do`, () =>
    withExecutor(1, secret, async ({ admin, eve, other }) => {
      for (let i = 0; i < 20; i++) void outcomeOf(eve.actor<typeof room>("room", "1").mail());
      await eventually("the first calls", () => steps >= 2);
      const behind = other.actor<typeof room>("room", "1").add();
      await admin.cluster.revokeSecret("eve");
      const before = steps;
      assert.equal([await behind, steps], [1, before]);
    }));
}

test("a method that runs when a new leader revokes its secret saves nothing, but calls that were scheduled before run", () =>
  withExecutor(3, SECRETS["a token"], async ({ admin, eve, other }) => {
    await eve.actor<typeof room>("room", "1").addInThreeWays(0);
    for (let i = 0; i < 5; i++) void outcomeOf(eve.actor<typeof room>("room", "1").addInThreeWays(400));
    await eventually("the next call", () => steps === 2);
    const behind = other.actor<typeof room>("room", "1").add();
    await admin.get("leader");
    await admin.cluster.transferLeadership(admin.leader?.id === "n1" ? "n2" : "n1");
    await admin.cluster.revokeSecret("eve");
    await behind;
    await sleep(1_500);
    assert.equal([await admin.actor(room, "1").read(), steps], [4, 2]);
  }));

test("the streams of a revoked token end before their next item", () =>
  withExecutor(1, SECRETS["a token"], async ({ admin, eve }) => {
    for (const method of ["follow", "occupy"] as const)
      await eve.actor<typeof room>("room", "1")[method]()[Symbol.asyncIterator]().next();
    await sleep(25);
    await admin.cluster.revokeSecret("eve");
    const before = steps;
    await sleep(200);
    assert.equal([steps, openStreams, await admin.actor(room, "1").add()], [before, 0, 1]);
  }));

test("an executor learns a revocation after earlier ones were removed, and runs calls again after its end", () =>
  withExecutor(1, SECRETS["a token"], async ({ admin, eve, other, connectBrowser }) => {
    const ids = Array.from({ length: 1_100 }, (_, i) => `session/${i}`);
    await Promise.all(ids.map((id) => admin.cluster.revokeSecret(id, { expiresInMs: 1_000 })));
    await eve.actor<typeof room>("room", "1").add();
    await sleep(62_000);
    for (let i = 0; i < 20; i++) void outcomeOf(eve.actor<typeof room>("room", "1").mail());
    await eventually("the first calls", () => steps >= 2);
    const behind = other.actor<typeof room>("room", "1").add();
    await admin.cluster.revokeSecret("eve", { expiresInMs: 5_000 });
    const before = steps;
    assert.equal([await behind, steps], [2, before]);
    await sleep(5_000);
    const later = await connectBrowser(SECRETS["a token"]);
    assert.is(await later.actor<typeof room>("room", "1").add(), 3);
  }));

test.run();
