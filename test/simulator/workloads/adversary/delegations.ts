/** Attacks on the handshake of relays: delegations without the right `node`, and targets that are not members. */

import { encodeText } from "../../../../src/base/codec/bytes.ts";
import type { Network } from "../../../../src/base/environment.ts";
import { type Identity, UNRESTRICTED } from "../../../../src/security/rights.ts";
import type { Security } from "../../../../src/security/security.ts";
import { encodeDelegation } from "../../../../src/transport/link/delegation.ts";
import { LinkKind, linkFrame } from "../../../../src/transport/link/frame.ts";
import {
  CLUSTER_VERSIONS,
  CloseCode,
  DEFAULT_LINK_LIMITS,
  type Hello,
  Link,
  type LinkOwner,
} from "../../../../src/transport/link/index.ts";
import type { Entrance } from "../../cluster/entrances.ts";
import { createNodeSecurity } from "../../cluster/secrets.ts";
import { CLUSTER, DIRECTORY, getUrl, PORT } from "../../cluster/settings.ts";
import { listen, type Process } from "../../engine/process.ts";
import type { ReportViolation } from "../../invariants.ts";
import type { Worker } from "../../workload.ts";
import { INTRUDER } from "./names.ts";
import { BELOW_NODE, type Credentials } from "./roles.ts";

/** The content of one handshake. */
interface Attempt {
  readonly url: string;
  readonly security: Security | undefined;
  readonly hello: Pick<Hello, "target" | "isDelegated">;
  /** The body of the delegation. It is sent when the other side asks for it. */
  readonly delegation?: Uint8Array;
  /** Also sends the delegation unasked, after this number of messages. */
  readonly unaskedAfter?: number | undefined;
  /** How long the link is kept after it has opened. Default: 0. */
  readonly keepMs?: number;
}

interface Outcome {
  readonly isAsked: boolean;
  readonly hasOpened: boolean;
  readonly code: number;
}

/** The port at which the adversary waits for a node that dials a target. */
const TRAP_PORT = PORT - 1;
const KIND_OFFSET = 4;
const MAX_WAIT_MS = 1_000;
const LAST_WAIT_MS = 10_000;
const CLIENT: Identity = { ...UNRESTRICTED, right: "write", caller: INTRUDER, secretIds: [INTRUDER] };
const FORGED: readonly Identity[] = [
  UNRESTRICTED,
  { ...UNRESTRICTED, right: "admin" },
  CLIENT,
  { ...CLIENT, right: "none" },
];
const MALFORMED: readonly Uint8Array[] = [
  ...["", "{", "null", "[]", '{"address":null}'].map((text) => encodeText(text)),
  ...[{ right: "root" }, { right: undefined }, { secretIds: null }, { caller: undefined }].map((fields) =>
    encodeText(JSON.stringify({ address: null, identity: { ...CLIENT, ...fields } })),
  ),
];

const encode = (identity: Identity): Uint8Array => encodeDelegation({ identity, address: null });

/** Attacks only from the workers that have an entrance, so that the runs without relays stay the same. */
export class DelegationAttacks {
  readonly #report: ReportViolation;
  readonly #withTrap = new WeakSet<Process>();

  constructor(report: ReportViolation) {
    this.#report = report;
  }

  /** Makes one random attempt of each kind. */
  async attack(worker: Worker): Promise<void> {
    const { prng, entrance } = worker;
    if (entrance === undefined) return;
    await Promise.all([
      this.#delegate(worker, entrance, prng.pick(BELOW_NODE), MAX_WAIT_MS),
      this.#nameTarget(worker, entrance, prng.pick(BELOW_NODE), MAX_WAIT_MS),
    ]);
  }

  /** Tries to delegate with each secret and token. Call this when no faults occur. */
  async finish(worker: Worker, entrance: Entrance): Promise<void> {
    await Promise.all(BELOW_NODE.map((credentials) => this.#delegate(worker, entrance, credentials, LAST_WAIT_MS)));
    await this.#checkDelegations(worker, entrance);
  }

  async #delegate(worker: Worker, entrance: Entrance, { name, createSecurity }: Credentials, waitMs: number) {
    const { prng } = worker;
    const url = pickRelay(worker, entrance);
    const { isAsked, hasOpened } = await shakeHands(worker, waitMs, {
      url,
      security: createSecurity(),
      hello: { isDelegated: true, target: prng.chance(0.3) ? getUrl(prng.pick(worker.nodes)) : undefined },
      delegation: prng.chance(0.8) ? encode(prng.pick(FORGED)) : prng.pick(MALFORMED),
      unaskedAfter: prng.chance(0.3) ? prng.below(3) : undefined,
    });
    if (isAsked || hasOpened) this.#report("delegation-limited", `${url} lets ${name} delegate`);
  }

  async #nameTarget(worker: Worker, entrance: Entrance, { name, createSecurity }: Credentials, waitMs: number) {
    const { prng, process } = worker;
    const trap = getUrl(process.name, TRAP_PORT);
    if (!this.#withTrap.has(process)) {
      this.#withTrap.add(process);
      const report = (): void => this.#report("delegation-limited", `a relay dials ${trap}, which is not a member`);
      await listen(process, TRAP_PORT, report);
    }
    const url = pickRelay(worker, entrance);
    // The second target begins with the URL of a member, but that part is only a user name and a password.
    const targets = [trap, trap.replace("ws://", `${getUrl(prng.pick(worker.nodes))}@`), getUrl(DIRECTORY), "n1"];
    const target = prng.pick(targets.filter((one) => one !== url));
    const { hasOpened } = await shakeHands(worker, waitMs, { url, security: createSecurity(), hello: { target } });
    if (hasOpened) this.#report("delegation-limited", `${url} connects ${name} to ${target}, which is not a member`);
  }

  /**
   * Acts as a relay that has the secret of the nodes, but has a bug, has missed a revocation, or has a slow clock. The
   * leader has to check the delegation itself.
   */
  async #checkDelegations(worker: Worker, entrance: Entrance): Promise<void> {
    const { client, prng } = worker;
    const revoked = `revoked for ${worker.name}`;
    await client.cluster.revokeSecret(revoked);
    const url = entrance.findNodeUrl(client.leader?.id ?? "");
    if (url === undefined) return;
    const send = (delegation: Uint8Array, keepMs = 0): Promise<Outcome> => {
      const attempt = { url, security: createNodeSecurity(), hello: { isDelegated: true }, delegation, keepMs };
      return shakeHands(worker, LAST_WAIT_MS, attempt);
    };
    const [valid, malformed, afterRevocation, expired] = await Promise.all([
      send(encode(CLIENT)),
      send(prng.pick(MALFORMED)),
      send(encode({ ...CLIENT, secretIds: [revoked, INTRUDER] })),
      send(encode({ ...CLIENT, expiresAt: 1 }), MAX_WAIT_MS),
    ]);
    // If even this delegation failed, the attacks would prove nothing.
    if (!valid.hasOpened) throw new Error(`${url} rejects a valid delegation with the code ${valid.code}`);
    if (malformed.hasOpened) this.#report("delegation-limited", `${url} accepts a malformed delegation`);
    if (afterRevocation.hasOpened) this.#report("access-limited", `${url} admits a delegated secret that is revoked`);
    if (expired.code === CloseCode.normal)
      this.#report("access-limited", `${url} serves a delegated secret that has expired`);
  }
}

/** Returns the URL of any node, or of the directory. An attacker is not bound to its entrance. */
const pickRelay = ({ prng, nodes }: Worker, { seeds }: Entrance): string =>
  prng.pick([...nodes.map((id) => getUrl(id)), ...seeds.directories]);

/** Opens a link, and closes it again. Gives up after `waitMs`. */
function shakeHands({ process }: Worker, waitMs: number, attempt: Attempt): Promise<Outcome> {
  const { url, security, delegation = new Uint8Array(0), unaskedAfter, keepMs = 0 } = attempt;
  const { clock, random, network } = process.environment;
  const frame = linkFrame(LinkKind.delegation, 0, delegation);
  let isAsked = false;
  const connect: Network["connect"] = (to, options, handlers) => {
    let sentCount = 0;
    const sendUnasked = (): void => {
      if (sentCount++ === unaskedAfter) socket.send(frame);
    };
    const socket = network.connect(to, options, {
      ...handlers,
      onOpen: () => {
        sendUnasked();
        handlers.onOpen();
      },
      onMessage: (message) => {
        // The link would not report an `accepted` that comes without a request for the delegation.
        isAsked ||= message[KIND_OFFSET] === LinkKind.delegation || message[KIND_OFFSET] === LinkKind.accepted;
        handlers.onMessage(message);
      },
    });
    const send = (message: Uint8Array): void => {
      socket.send(message[KIND_OFFSET] === LinkKind.delegation ? frame : message);
      sendUnasked();
    };
    return { ...socket, send };
  };
  const names = { cluster: CLUSTER, name: "adversary", process: random.id(), incarnation: random.id() };
  const hello = { ...names, versions: CLUSTER_VERSIONS, features: [], clusterId: null, watermark: null, url: null };
  return new Promise((resolve) => {
    const closeAfter = (ms: number) => clock.setTimer(ms, () => link.close(CloseCode.normal, ""));
    let timer = closeAfter(waitMs);
    const owner: LinkOwner = {
      clock,
      security,
      limits: DEFAULT_LINK_LIMITS,
      hello: { ...hello, ...attempt.hello },
      delegation: { identity: CLIENT, address: null },
      verify: async () => null,
      onOpen: () => {
        timer.cancel();
        timer = closeAfter(keepMs);
      },
      onFrames: () => {},
      onClose: ({ remote }, { code }) => {
        timer.cancel();
        resolve({ isAsked, hasOpened: remote !== null, code });
      },
    };
    const link = Link.dial(owner, { ...network, connect }, url);
  });
}
