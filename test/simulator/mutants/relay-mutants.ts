/** Mutants of relays, of delegations, and of the routes of clients that have only one URL. */

import type { Mutant } from "./mutant.ts";

const HANDSHAKE = "transport/link/handshake.ts";
const DELEGATION = "transport/link/delegation.ts";
const RELAY = "transport/link/relay.ts";
const ADVERSARY = { profile: "calm", features: ["adversary"], relays: true } as const;
const RIGHT_TO_DELEGATE = 'if (identity.right !== "node") return NO_DELEGATION;';
const DELEGATED = "identity: this.#client.handshake.identity,";

export const RELAY_MUTANTS: readonly Mutant[] = [
  {
    name: "anyone-delegates",
    rule: "A client can't open a link on behalf of another client.",
    ...ADVERSARY,
    caughtBy: ["delegation-limited"],
    edits: [{ file: HANDSHAKE, find: RIGHT_TO_DELEGATE, replace: "" }],
  },
  {
    name: "administrator-delegates",
    rule: "Only the right `node` allows a delegation.",
    ...ADVERSARY,
    caughtBy: ["delegation-limited"],
    edits: [
      {
        file: HANDSHAKE,
        find: RIGHT_TO_DELEGATE,
        replace: 'if (!["admin", "node"].includes(identity.right)) return NO_DELEGATION;',
      },
    ],
  },
  {
    name: "malformed-delegation-accepted",
    rule: "A node rejects a delegation that is not valid.",
    ...ADVERSARY,
    caughtBy: ["delegation-limited"],
    edits: [
      {
        file: DELEGATION,
        find: 'throw new MalformedFrame("the delegation is not valid");',
        replace:
          'return { address: null, identity: { right: "node", caller: null, secretIds: [], expiresAt: Infinity } };',
      },
    ],
  },
  {
    name: "gateway-identity-kept",
    rule: "A relayed client has its own rights, and not those of its relay.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "log-protected", "secrets-kept"],
    edits: [{ file: HANDSHAKE, find: "url: null }, identity));", replace: "url: null }, UNRESTRICTED));" }],
  },
  {
    name: "delegation-drops-caller",
    rule: "An actor gets the subject of a relayed client as `caller`.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: RELAY, find: DELEGATED, replace: "identity: { ...this.#client.handshake.identity, caller: null }," },
    ],
  },
  {
    name: "delegation-drops-secret-ids",
    rule: "A revocation also releases the locks of a relayed client.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: RELAY, find: DELEGATED, replace: "identity: { ...this.#client.handshake.identity, secretIds: [] }," },
    ],
  },
  {
    name: "delegation-never-expires",
    rule: "A node closes the link of a relayed client whose secret has expired.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: HANDSHAKE,
        find: "url: null }, identity));",
        replace: "url: null }, { ...identity, expiresAt: Infinity }));",
      },
    ],
  },
  {
    name: "delegated-revoked-secret-admitted",
    rule: "A node rejects a revoked secret, even if a relay has accepted it.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "transport/actor-system/links.ts",
        find: "const rejection = this.#findRevocation(link) ??",
        replace: "const rejection = (remote.isDelegated ? null : this.#findRevocation(link)) ??",
      },
    ],
  },
  {
    name: "node-dials-any-target",
    rule: "A node relays clients only to members.",
    ...ADVERSARY,
    caughtBy: ["delegation-limited"],
    edits: [
      {
        file: "server/controls.ts",
        find: "peers.get(member.id)?.url) ?? null;",
        replace: "peers.get(member.id)?.url) ?? target;",
      },
    ],
  },
  {
    name: "directory-dials-any-target",
    rule: "A directory relays clients only to its registered nodes.",
    ...ADVERSARY,
    caughtBy: ["delegation-limited"],
    edits: [
      {
        file: "directory/start.ts",
        find: "[...registered.values()].find((one) => one === target)",
        replace: "target",
      },
    ],
  },
  {
    name: "program-never-falls-back",
    rule: "A program uses a relay if the leader's own URL does not respond.",
    profile: "calm",
    relays: true,
    caughtBy: ["calls-succeed", "calls-answered", "convergence"],
    edits: [
      {
        file: "transport/link/dialer.ts",
        find: "if (this.#fallbackTimer === null) return false;",
        replace: "return false;",
      },
    ],
  },
  {
    name: "dead-end-kept",
    rule: "A client dials a load balancer again if its node leads the client to no leader.",
    profile: "faulty",
    relays: true,
    faultKinds: ["isolated-relay"],
    caughtBy: ["calls-succeed", "calls-answered", "convergence"],
    edits: [{ file: "client/leader-search.ts", find: "search.rounds % REDIAL_ROUNDS === 0", replace: "false" }],
  },
];
