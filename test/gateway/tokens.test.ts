/** A gateway accepts only valid tokens, and only until they expire or are revoked. */

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { createSecret, type Grant } from "../../src/index.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { deriveBytes, deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { connectTo } from "../support/browsers.ts";
import { eventually } from "../support/network.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf, SECRET, secretFor, tokenFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { ALL, RawBrowser, withGateway } from "./raw-browser.ts";

const test = virtualSuite("gateway: tokens");

const PREFIX = "conclave-access-";
const room = defineOpenActor({ name: "room", state: () => ({}), methods: { greet: ({ caller }) => caller } });

function withFields(token: string, fields: object): string {
  const json = JSON.parse(Buffer.from(token.slice(PREFIX.length), "base64url").toString());
  return PREFIX + Buffer.from(JSON.stringify({ ...json, ...fields })).toString("base64url");
}

/** Returns a token with a valid HMAC, as the holder of a token or secret can compute it. */
function append(token: string, grant: object): string {
  const [{ grants, bytes }, added] = [parseSecret(token), JSON.stringify(grant)];
  return withFields(token, { grants: [...grants, added], bytes: deriveBytes(bytes, [added]).toString("base64url") });
}

test(
  "a gateway rejects a token that is changed, extended or of another cluster, and a secret in place of a token",
  withGateway(async ({ greet }) => {
    const token = tokenFor("eve", { keys: ["a"] });
    const ofEve = secretFor({ right: "write", subject: "eve" });
    const forged = [
      "",
      "invented",
      token.slice(0, -9),
      deriveSecret(parseSecret(createSecret()), { allow: ALL }),
      ...[[], parseSecret(tokenFor("eve", ALL)).grants].map((grants) => withFields(token, { grants })),
      ...[{ right: "write", allow: "all" }, { allow: ALL }, { subject: "ann" }].map((grant) => append(token, grant)),
      SECRET,
      ofEve,
      append(ofEve, { subject: "ann" }),
      append(ofEve, { right: "admin", allow: ALL }),
    ];
    for (const text of forged) assert.is(await greet(text), "WRONG_SECRET", text);
    for (const text of [token, append(ofEve, { allow: ALL })]) assert.is(await greet(text), "accepted");
  }),
);

test(
  "a gateway with a derived secret accepts only the tokens of that secret, and a token has no higher right than its secret",
  withGateway(async ({ cluster, connectBrowser }) => {
    const [shop, other] = [secretFor({ right: "read" }), secretFor({ right: "read" })];
    const gateway = new BrowserGateway(await cluster.connect({ secret: shop }));
    const tokens = [shop, other, SECRET].map((secret) => deriveSecret(parseSecret(secret), { allow: ALL }));
    const outcomes = await Promise.all(tokens.map((token) => new RawBrowser(gateway).greet(token)));
    assert.equal(outcomes, ["accepted", "WRONG_SECRET", "WRONG_SECRET"]);
    const shown = defineOpenActor({ ...room, name: "shown", forViewers: ["greet"] });
    await cluster.connect({ secret: SECRET, actors: [room, shown] });
    const browser = await connectBrowser(tokens[0] ?? "");
    assert.is(await outcomeOf(browser.actor("room", "1")["greet"]()), "FORBIDDEN");
    assert.is(await outcomeOf(browser.actor("shown", "1")["greet"]()), "done");
    const warnings = collectWarningsStartingWith("The request of a page has failed");
    const limited = await connectTo(gateway, { accessToken: tokens[0] ?? "" });
    assert.equal([await outcomeOf(limited.actor("shown", "1")["greet"]()), warnings.length], ["FORBIDDEN", 1]);
  }),
);

test(
  "the caller is the subject of the token or of its secret, or else the id of the token",
  withGateway(
    async ({ connectBrowser }) => {
      const greetWith = async (secret: string, grant: Grant) =>
        (await connectBrowser(deriveSecret(parseSecret(secret), { ...grant, allow: ALL })))
          .actor<typeof room>("room", "1")
          .greet();
      assert.is(await greetWith(SECRET, { id: "t", subject: "ann" }), "ann");
      assert.is(await greetWith(secretFor({ right: "write", subject: "bob" }), { id: "t" }), "bob");
      assert.is(await greetWith(secretFor({ right: "write" }), { id: "t" }), "t");
    },
    { actors: [room] },
  ),
);

test(
  "requests that come with a token that is not valid get no response",
  withGateway(async ({ gateway }) => {
    const [withHello, withoutHello] = [new RawBrowser(gateway), new RawBrowser(gateway)];
    const greeted = withHello.greet("invented");
    for (const browser of [withHello, withoutHello]) browser.start({ type: "get", key: "a" });
    await Promise.all([greeted, sleep(100)]);
    assert.equal([withHello.ending, withHello.received], ["WRONG_SECRET", []]);
    assert.equal([withoutHello.ending, withoutHello.received], ["BAD_MESSAGE", []]);
  }),
);

test(
  "a page gets nothing after its token has expired, and that token is not accepted again",
  withGateway(async ({ server, open, greet }) => {
    const token = tokenFor("eve", ALL, { expiresAt: Date.now() + 1_000 });
    const [listening, idle] = [await open(token), await open(token)];
    await listening.ask({ type: "subscribe", name: "news", isActor: false });
    await server.publish("news", "early");
    await sleep(1_000);
    await server.publish("news", "late");
    await eventually("the end of both connections", () => listening.ending !== null && idle.ending !== null);
    assert.equal(listening.itemsOf(1), ["early"]);
    assert.equal([listening.ending, idle.ending, await greet(token)], new Array(3).fill("SECRET_EXPIRED"));
  }),
);

test(
  "a page gets nothing after its token was revoked, until the revocation ends, and other pages go on",
  withGateway(async ({ server, open, greet }) => {
    const [eve, ann] = [await open(tokenFor("eve", ALL)), await open(tokenFor("ann", ALL))];
    for (const browser of [eve, ann]) {
      await browser.ask({ type: "subscribe", name: "news", isActor: false });
      await browser.ask({ type: "watch", prefix: "a", isExact: true });
    }
    await server.cluster.revokeSecret("eve", { expiresInMs: 1_000 });
    await Promise.all([server.publish("news", "late"), server.put("a", "late")]);
    await eventually("the messages", () => ann.itemsOf(1).length + ann.itemsOf(2).length === 2);
    assert.equal([eve.ending, eve.itemsOf(1), eve.itemsOf(2)], ["SECRET_EXPIRED", [], []]);
    assert.is(await greet(tokenFor("eve", ALL)), "SECRET_EXPIRED");
    await sleep(1_000);
    assert.is(await greet(tokenFor("eve", ALL)), "accepted");
  }),
);

test(
  "revoking a secret ends its tokens, sessions, locks and leased keys at once, and those of no other secret",
  withGateway(async ({ server, cluster, connectBrowser, greet }) => {
    const connectAs = (id: string) => cluster.connect({ secret: secretFor({ right: "write", id }) });
    const [shop, other] = [await connectAs("shop"), await connectAs("other")];
    const user = await connectBrowser(shop.accessToken({ allow: ALL, expiresInMs: 600_000 }));
    const options = { ttlMs: 86_400_000 };
    const held = await Promise.all([shop.lock("a", options), other.lock("b", options)]);
    await shop.put("a/leased", "1", { lease: await shop.lease(options) });
    assert.ok(await user.get("a/leased"));
    await server.cluster.revokeSecret("shop");
    const free = await Promise.all(["a", "b"].map(async (name) => (await server.tryLock(name)) !== null));
    const sessions = cluster.nodes.get("n1")?.status().sessions;
    assert.equal([free, await server.get("a/leased"), sessions], [[true, false], null, 2]);
    assert.is(await outcomeOf(user.get("a/leased")), "SECRET_EXPIRED");
    await eventually("the signal", () => held[0].signal.aborted);
    assert.not(held[1].signal.aborted);
    // A revoked token must not affect the secret from which it was derived.
    await server.cluster.revokeSecret("eve");
    const greetAs = (id: string) => greet(other.accessToken({ id, expiresInMs: 600_000 }));
    assert.equal([await greetAs("eve"), await greetAs("ann")], ["SECRET_EXPIRED", "accepted"]);
  }),
);

test(
  "revoking a subject ends its open connections and rejects its later tokens, whichever ids and issuers they have",
  withGateway(
    async ({ server, open, greet }) => {
      const issue = (subject: string, id?: string) =>
        server.accessToken({ subject, ...(id && { id }), expiresInMs: 600_000 });
      const tokensOf = (subject: string) => [issue(subject), issue(subject, `session/${subject}`), subject];
      const [eves, anns] = [await Promise.all(tokensOf("eve").map(open)), await Promise.all(tokensOf("ann").map(open))];
      await server.cluster.revokeSecret("eve");
      await eventually("the end of the connections", () => eves.every(({ ending }) => ending === "SECRET_EXPIRED"));
      assert.equal(await Promise.all(tokensOf("eve").map(greet)), new Array(3).fill("SECRET_EXPIRED"));
      assert.equal(await Promise.all(tokensOf("ann").map(greet)), new Array(3).fill("accepted"));
      assert.ok(anns.every(({ ending }) => ending === null));
    },
    { authenticate: async (subject) => ({ subject }) },
  ),
);

test(
  "a grant of `authenticate` without an end is checked again on the open connection, and ends after a logout",
  withGateway(async ({ server }) => {
    let isLoggedIn = true;
    let checks = 0;
    const authenticate = async () => (++checks && isLoggedIn ? { subject: "ann" } : null);
    const browser = await connectTo(new BrowserGateway(server, { authenticate }), { accessToken: "session" });
    const states: string[] = [];
    browser.on("state", (state) => states.push(state));
    await sleep(11 * 60_000);
    assert.equal([states, checks], [["connecting", "connected"], 2]);
    isLoggedIn = false;
    await sleep(9 * 60_000);
    assert.is(browser.state, "unauthorized");
  }),
  { timeoutMs: 30 * 60_000 },
);

test(
  "a page that always gets the same token offers it only a few times before the token expires",
  withGateway(async ({ server }) => {
    const expiresAt = Date.now() + 120_000;
    let checks = 0;
    const authenticate = async () => (++checks && Date.now() < expiresAt ? { subject: "ann", expiresAt } : null);
    const browser = await connectTo(new BrowserGateway(server, { authenticate }), { accessToken: "session" });
    await sleep(119_990);
    assert.ok(browser.state === "connected" && checks < 10, `${browser.state} after ${checks} checks`);
  }),
);

const MANY_ROOMS = Array.from({ length: 5_000 }, (_, i) => `room/${i}`);
const SESSIONS: Readonly<Record<string, unknown>> = {
  ann: { subject: "ann", allow: { actors: MANY_ROOMS } },
  expired: { subject: "ann", expiresAt: 1 },
  revoked: { id: "revoked" },
  program: { right: "write", allow: "all" },
  administrator: { right: "admin" },
  unnamed: { subject: "ann", allow: { keys: [""] } },
  misspelled: { alow: {} },
};

async function authenticate(token: string): Promise<Grant | null> {
  if (token === "failing") throw new Error("the password of the database is wrong");
  return (SESSIONS[token] as Grant | undefined) ?? null;
}

test(
  "`authenticate` decides about the tokens of other issuers, and can't give more rights than a token has",
  withGateway(
    async ({ server, gateway, greet, connectBrowser }) => {
      const warnings = collectWarningsStartingWith("`authenticate` has failed");
      const ann = await connectBrowser("ann");
      assert.is(await ann.actor<typeof room>("room", "4999").greet(), "ann");
      assert.is(await outcomeOf(ann.actor<typeof room>("room", "5000").greet()), "FORBIDDEN");
      assert.is(await greet("invented"), "WRONG_SECRET");
      await server.cluster.revokeSecret("revoked");
      for (const token of ["expired", "revoked"]) assert.is(await greet(token), "SECRET_EXPIRED");
      for (const token of ["failing", "program", "administrator", "unnamed", "misspelled"]) {
        const browser = new RawBrowser(gateway);
        assert.equal(
          [await browser.greet(token), browser.reason],
          ["UNREACHABLE", "The server can't check the token now."],
        );
      }
      assert.match(warnings[0] ?? "", "the password of the database is wrong");
    },
    { actors: [room], authenticate },
  ),
);

test(
  "a grant with neither a subject nor an id is rejected, because all its users would count as one",
  withGateway(
    async ({ greet }) => {
      const warnings = collectWarningsStartingWith("`authenticate` has failed");
      assert.is(await greet("session"), "UNREACHABLE");
      assert.match(warnings[0] ?? "", "Return a `subject` or an `id`");
      const secret = secretFor({ right: "write" });
      assert.is(await greet(append(secret, { allow: ALL })), "WRONG_SECRET");
      assert.is(await greet(append(secret, { allow: ALL, id: "ann" })), "accepted");
    },
    { authenticate: async () => ({ allow: ALL }) },
  ),
);

test(
  "at most 500 calls of a slow `authenticate` are open, and the tokens of the cluster pass them",
  withGateway(async ({ server }) => {
    collectWarningsStartingWith("`authenticate` has failed");
    const open: ((grant: null) => void)[] = [];
    const gateway = new BrowserGateway(server, { authenticate: () => new Promise((resolve) => open.push(resolve)) });
    for (let round = 0; round < 2; round++) {
      const browsers = Array.from({ length: 600 }, () => new RawBrowser(gateway));
      const greetings = Promise.all(browsers.map((browser) => browser.greet("invented")));
      assert.is(await new RawBrowser(gateway).greet(tokenFor("ann", {})), "accepted");
      assert.is(open.length, 500);
      for (const resolve of open.splice(0)) resolve(null);
      await greetings;
    }
  }),
);

test(
  "a page never sends the secret of a cluster, or an empty text, as its token",
  withGateway(async ({ connectBrowser, events }) => {
    for (const [token, code] of [
      [SECRET, "SECRET_INVALID"],
      [`"${SECRET}"`, "SECRET_INVALID"],
      ["", "SECRET_REQUIRED"],
      [undefined as never, "SECRET_REQUIRED"],
    ] as const) {
      assert.is(await outcomeOf((await connectBrowser(() => token)).get("a")), code);
    }
    assert.equal(events, []);
  }),
);

test(
  "a page connects with its next token after the text of an error, an expired token, and a token of a replaced secret",
  withGateway(async ({ server }) => {
    const secret = createSecret();
    const gateway = new BrowserGateway(server, { security: createSecurity({ secret }, standardClock) });
    const derive = (expiresAt: number): string => deriveSecret(parseSecret(secret), { allow: ALL, expiresAt });
    const tokens = ["502 Bad Gateway", derive(1), tokenFor("ann", ALL), derive(Date.now() + 600_000)];
    const browser = await connectTo(gateway, { accessToken: () => tokens.shift() ?? null });
    await eventually("the connection", () => browser.state === "connected");
    assert.equal([await browser.get("a"), tokens], [null, []]);
  }),
);

test.run();
