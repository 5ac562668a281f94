/** Mutants of pages, and of the gateways that act for them. `access-mutants.ts` has those of the names in a token. */

import type { Mutant } from "./mutant.ts";

const PAGE = "pages/gateway/page.ts";
const CLIENT_REQUESTS = "pages/client/requests.ts";
const USER_CALL = "features/actors/caller/user-call.ts";
const ADVERSARY = { profile: "calm", features: ["adversary"] } as const;
const PAGES = { profile: "calm", features: ["pages"] } as const;
const DENIAL = "findDenial(user, ...accessOf(user, request))";

export const PAGE_MUTANTS: readonly Mutant[] = [
  ...["get", "list", "watch", "subscribe", "call"].map(
    (type): Mutant => ({
      name: `page-${type}-unchecked`,
      rule: `A gateway checks the token of a page for each "${type}".`,
      ...ADVERSARY,
      caughtBy: ["access-limited", "secrets-kept"],
      edits: [{ file: PAGE, find: DENIAL, replace: `request.type === "${type}" ? null : ${DENIAL}` }],
    }),
  ),
  {
    name: "forged-token-accepted",
    rule: "A gateway rejects a token whose grant was changed.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: "platform/security/secret.ts", find: "secrets.some(isDerivedFrom) ? grants : null", replace: "grants" },
    ],
  },
  {
    name: "reading-token-calls-actor",
    rule: "A token that only reads can't call actors.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: "platform/security/tokens.ts", find: 'hasRight(identity, "write")', replace: "true" }],
  },
  {
    name: "any-secret-states-user",
    rule: "A secret with a subject can't call an actor on behalf of another user.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "caller !== null && caller !== user",
        replace: "false",
      },
    ],
  },
  {
    name: "renewal-keeps-rights",
    rule: "A new token ends the subscriptions and watches that it does not allow.",
    ...PAGES,
    caughtBy: ["access-limited"],
    edits: [{ file: PAGE, find: "findDenial(user, ...request.access)", replace: "null" }],
  },
  {
    name: "expired-token-served",
    rule: "A page gets nothing after its token has expired.",
    ...PAGES,
    caughtBy: ["access-limited"],
    edits: [{ file: PAGE, find: "clock.timeMs() >= expiresAt", replace: "clock.timeMs() < 0" }],
  },
  {
    name: "revocation-not-announced",
    rule: "A page gets nothing that was published after its revocation.",
    ...PAGES,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/topics/leader.ts",
        find: 'yield* this.#publish("broadcast", REVOCATIONS, encodeValue(delivery.event.revocation));',
        replace: "",
      },
    ],
  },
  {
    name: "revoked-page-call-saved",
    rule: "No call of a page is saved after its revocation.",
    ...PAGES,
    caughtBy: ["access-limited"],
    edits: [{ file: USER_CALL, find: "secretIds: user.secretIds", replace: "secretIds: []" }],
  },
  {
    name: "repetition-renamed",
    rule: "All gateways give a call the same name, so that it takes effect once.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [{ file: USER_CALL, find: "given.conversation)", replace: "given.conversation + repetition)" }],
  },
  {
    name: "repetition-gets-fresh-generation",
    rule: "A repeated call keeps the generation of the page's first attempt.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [{ file: USER_CALL, find: "sinceMs: given.sinceMs", replace: "sinceMs: 2 ** 40" }],
  },
  {
    name: "attempts-restart-at-gateway",
    rule: "The attempts of a repeated call have higher numbers than those of the former gateway.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [{ file: USER_CALL, find: "repetition * ATTEMPTS_PER_REPETITION", replace: "0" }],
  },
  {
    name: "unacknowledged-call-leaves-order",
    rule: "A finished call stays in its sequence until the page has its outcome.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/caller/calls.ts",
        find: "if (call.forPage === null) this.removeFromSequence(call);",
        replace: "this.removeFromSequence(call);",
      },
    ],
  },
  {
    name: "call-repeated-as-other-user",
    rule: "A call that might have run is not repeated after a new token has made its page another user.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [{ file: CLIENT_REQUESTS, find: "request.user === token || request.user === subject", replace: "true" }],
  },
  {
    name: "sent-call-counts-as-failed",
    rule: "A call that an earlier connection has sent ends with `UNKNOWN_OUTCOME`.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: CLIENT_REQUESTS,
        find: "this.#mayHaveRun(request) && !request.wasOpen",
        replace: 'phase === "sent" && request.handler.isCall',
      },
    ],
  },
  {
    name: "stream-restarts-at-gateway",
    rule: "A stream continues at another gateway after the items that the page has.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: USER_CALL,
        find: "{ round: attempt, received, consumed }",
        replace: "{ round: attempt, received: 0, consumed: 0 }",
      },
    ],
  },
  {
    name: "watch-gets-history",
    rule: "A watch gets none of the changes that precede its entries.",
    ...PAGES,
    caughtBy: ["pages-current"],
    edits: [{ file: "pages/gateway/requests.ts", find: "value.revision <= phase.revision", replace: "false" }],
  },
  {
    name: "watch-keeps-deleted-keys",
    rule: "After a gap, a watch yields the deletions that it has missed.",
    ...PAGES,
    caughtBy: ["pages-current"],
    edits: [{ file: "pages/client/watch.ts", find: "!keys.has(key)", replace: "false" }],
  },
  {
    name: "page-hides-gap",
    rule: "A subscription gets `onGap` after a new connection.",
    ...PAGES,
    caughtBy: ["topics-exact"],
    edits: [
      { file: "pages/client/subscription.ts", find: "if (isActive) callListener(onGap, undefined);", replace: "" },
    ],
  },
  {
    name: "user-makes-method-interleave",
    rule: "A caller learns from the executor which method interleaves, and not from a call whose id a user chooses.",
    ...PAGES,
    caughtBy: ["actors-exact"],
    edits: [
      { file: "features/actors/caller/calls.ts", find: "add(response.method)", replace: "add(methodOf(call.fields))" },
    ],
  },
  {
    name: "gateway-hides-gap",
    rule: "A gateway passes its own gaps on to its pages.",
    ...PAGES,
    caughtBy: ["topics-exact"],
    edits: [{ file: "pages/gateway/feeds.ts", find: "onGap: () => activate(feed)", replace: "onGap: () => {}" }],
  },
];
