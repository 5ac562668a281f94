/** Tests of the directory over real links. */

import * as assert from "uvu/assert";
import { hasCode, retryAfterMs } from "../../src/base/errors.ts";
import type { DirectoryEvent } from "../../src/directory/directory.ts";
import { type DirectoryInput, type DirectoryParts, directoryActor } from "../../src/directory/directory.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import {
  type ActorRef,
  ActorSystem,
  type Delivery,
  type MailboxContext,
  type Peer,
} from "../../src/transport/actor-system/index.ts";
import { CLIENT_ACTOR, clientProtocol } from "../../src/transport/protocol/client.ts";
import {
  DIRECTORY_ACTOR,
  type DirectoryEntry,
  type DirectoryMessage,
  type DirectoryResponse,
  directoryProtocol,
} from "../../src/transport/protocol/directory.ts";
import type { LeaderView } from "../../src/transport/protocol/leader.ts";
import { codeOf, Events } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";

const ASK = { timeoutMs: 5_000 };
const N1 = { name: "n1", url: "ws://127.0.0.1:7101" };
const N2 = { name: "n2", url: "ws://127.0.0.1:7102" };

type DirectoryRef = ActorRef<DirectoryMessage, DirectoryResponse>;

interface Participant {
  readonly system: ActorSystem;
  readonly directory: DirectoryRef;
  /** The leader views that were pushed to this participant. */
  readonly pushed: Events<LeaderView>;
  /** Keeps a link to the directory, subscribes whenever it opens, and returns the responses. */
  follow(): Events<LeaderView>;
}

interface Setup {
  readonly url: string;
  readonly events: Events<DirectoryEvent>;
  participant(): Participant;
  restart(): Promise<void>;
}

/** By default every participant may send messages about every name. */
const OWNER = { name: "participant", url: null };

async function withDirectory(
  body: (setup: Setup) => Promise<void>,
  ownerOf: DirectoryParts["ownerOf"] = () => OWNER,
): Promise<void> {
  const [port = 0] = await choosePorts(1);
  const url = `ws://127.0.0.1:${port}`;
  const events = new Events<DirectoryEvent>();
  const participants: ActorSystem[] = [];
  const start = async (): Promise<ActorSystem> => {
    const system = new ActorSystem({ environment: realEnvironment, cluster: "test", name: DIRECTORY_ACTOR, url });
    system.spawn(DIRECTORY_ACTOR, directoryProtocol, (context) =>
      directoryActor(context, { ownerOf, onEvent: (event) => events.add(event) }),
    );
    await system.listen({ host: "127.0.0.1", port });
    return system;
  };
  let running = await start();
  const participant = (): Participant => {
    const backoff = { firstMs: 5, longestMs: 50 };
    const system = new ActorSystem({ environment: realEnvironment, cluster: "test", name: OWNER.name, backoff });
    participants.push(system);
    const pushed = new Events<LeaderView>();
    const current = new Events<LeaderView>();
    let keep = (): void => {};
    system.spawn(CLIENT_ACTOR, clientProtocol, (context) => {
      keep = () => void context.keepLink(url);
      const ref = context.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol);
      return (batch) => {
        for (const delivery of batch) {
          if (delivery.type === "message" && delivery.message.type === "leader") pushed.add(delivery.message.view);
          else if (delivery.type === "link" && delivery.up) {
            ref.ask({ type: "subscribe" }, ASK).then(
              (response) => response.type === "leader" && current.add(response.view),
              () => {},
            );
          }
        }
      };
    });
    const follow = (): Events<LeaderView> => {
      keep();
      return current;
    };
    return { system, pushed, follow, directory: system.ref(`${url}/${DIRECTORY_ACTOR}`, directoryProtocol) };
  };
  const restart = async (): Promise<void> => {
    await running.close();
    running = await start();
  };
  try {
    await body({ url, events, participant, restart });
  } finally {
    await Promise.all(participants.map((system) => system.close()));
    await running.close();
  }
}

const register = (ref: DirectoryRef, member: typeof N1): Promise<DirectoryResponse> =>
  ref.ask({ type: "register", ...member }, ASK);
const claim = (ref: DirectoryRef, term: number, { name: id, url }: typeof N1): Promise<DirectoryResponse> =>
  ref.ask({ type: "claim", term, id, url }, ASK);
const resign = (ref: DirectoryRef, term: number, { name: id }: typeof N1): Promise<DirectoryResponse> =>
  ref.ask({ type: "resign", term, id }, ASK);
const view = (term: number, leader: typeof N1 | null): LeaderView => ({
  term,
  leader: leader === null ? null : { id: leader.name, url: leader.url },
});

async function list(ref: DirectoryRef): Promise<readonly DirectoryEntry[]> {
  const response = await ref.ask({ type: "list" }, ASK);
  assert.ok(response.type === "members");
  return response.members;
}

const lookUp = async (ref: DirectoryRef, name: string): Promise<DirectoryEntry | null> =>
  (await list(ref)).find((entry) => entry.name === name) ?? null;

async function current(ref: DirectoryRef): Promise<LeaderView> {
  const response = await ref.ask({ type: "subscribe" }, ASK);
  assert.ok(response.type === "leader");
  return response.view;
}

const test = virtualSuite("directory");

test.real("a registered name can be looked up and is listed", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    assert.is(await lookUp(directory, "n1"), null);
    await register(directory, N1);
    await register(directory, N2);
    assert.equal(await lookUp(directory, "n1"), N1);
    assert.is(await lookUp(directory, "n3"), null);
    assert.equal(await list(directory), [N1, N2]);
  }),
);

test("a name that is registered again has the new address", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await register(directory, N1);
    await register(directory, { ...N1, url: "ws://127.0.0.1:9999" });
    assert.equal(await list(directory), [{ ...N1, url: "ws://127.0.0.1:9999" }]);
  }));

test("a registration ends when its link is lost", () =>
  withDirectory(async ({ participant, events }) => {
    const [owner, observer] = [participant(), participant()];
    await register(owner.directory, N1);
    await register(observer.directory, N2);
    await owner.system.close();
    await events.when("the end of the registration", ({ type }) => type === "member-unregistered");
    assert.equal(await list(observer.directory), [N2]);
  }));

test("a registration that another link has renewed remains when the first link is lost", () =>
  withDirectory(async ({ participant }) => {
    const [before, after, observer] = [participant(), participant(), participant()];
    const gone = observer.follow();
    await gone.first(1);
    await register(before.directory, N1);
    await register(after.directory, N1);
    await before.system.close();
    // The directory handles the loss of that link before it responds to this request.
    await claim(observer.directory, 1, N2);
    await observer.pushed.first(1);
    assert.equal(await lookUp(observer.directory, "n1"), N1);
  }));

test("a node is registered again when a copy that had taken its name stops", () =>
  withDirectory(async ({ participant, events }) => {
    const [original, copy] = [participant(), participant()];
    await register(original.directory, N1);
    await register(copy.directory, { ...N1, url: N2.url });
    await copy.system.close();
    assert.equal((await events.first(3))[2], { type: "member-registered", ...N1 });
    assert.equal(await list(original.directory), [N1]);
    await original.system.close();
    assert.equal((await events.first(4))[3], { type: "member-unregistered", name: "n1" });
  }));

test("a subscriber gets the current leader at once, and then every change in order", () =>
  withDirectory(async ({ participant }) => {
    const [leader, subscriber] = [participant(), participant()];
    await claim(leader.directory, 1, N1);
    const responses = subscriber.follow();
    assert.equal(await responses.first(1), [view(1, N1)]);
    await resign(leader.directory, 1, N1);
    await claim(leader.directory, 2, N2);
    for (let term = 3; term <= 20; term++) await claim(leader.directory, term, term % 2 === 0 ? N2 : N1);
    const pushed = await subscriber.pushed.first(20);
    assert.equal(pushed.slice(0, 3), [view(1, null), view(2, N2), view(3, N1)]);
    assert.equal(
      pushed.slice(1).map(({ term }) => term),
      Array.from({ length: 19 }, (_, i) => i + 2),
    );
  }));

test("a subscriber gets a view without a leader before a leader is known", () =>
  withDirectory(async ({ participant }) => assert.equal(await current(participant().directory), view(0, null))));

test("a subscriber that reconnects gets the current leader", () =>
  withDirectory(async ({ participant, restart }) => {
    const [leader, subscriber] = [participant(), participant()];
    await claim(leader.directory, 1, N1);
    const responses = subscriber.follow();
    await responses.first(1);
    await restart();
    await claim(participant().directory, 5, N2); // The first leader may not have noticed yet that its link is lost.
    const term5 = (known: LeaderView): boolean => known.term === 5;
    const hasTerm5 = (): boolean => responses.all.some(term5) || subscriber.pushed.all.some(term5);
    await Promise.race([responses.until("term 5", hasTerm5), subscriber.pushed.until("term 5", hasTerm5)]);
    assert.equal(await current(subscriber.directory), view(5, N2));
  }));

test("the claim of a leader of an older term is rejected", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await claim(directory, 7, N2);
    assert.is(await codeOf(claim(directory, 6, N1)), "STALE_CLAIM");
    assert.equal(await current(directory), view(7, N2));
  }));

test("a second leader of the same term is rejected", () =>
  withDirectory(async ({ participant, events }) => {
    const { directory } = participant();
    await claim(directory, 7, N2);
    assert.is(await codeOf(claim(directory, 7, N1)), "STALE_CLAIM");
    assert.equal(await current(directory), view(7, N2));
    assert.is(events.all.filter(({ type }) => type === "leader-announced").length, 1);
  }));

test("a second leader of the same term is rejected even after the first has stepped down", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await claim(directory, 7, N2);
    await resign(directory, 7, N2);
    assert.is(await codeOf(claim(directory, 7, N1)), "STALE_CLAIM");
  }));

test("a repeated claim is not pushed to subscribers", () =>
  withDirectory(async ({ participant, events }) => {
    const [leader, subscriber] = [participant(), participant()];
    await subscriber.follow().first(1);
    await claim(leader.directory, 7, N1);
    await claim(leader.directory, 7, N1);
    await claim(leader.directory, 8, N1);
    assert.equal(await subscriber.pushed.first(2), [view(7, N1), view(8, N1)]);
    assert.is(events.all.filter(({ type }) => type === "leader-announced").length, 2);
  }));

test("only the leader of the current term can step down", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await claim(directory, 7, N2);
    await resign(directory, 7, N1);
    await resign(directory, 6, N2);
    await resign(directory, 8, N2);
    assert.equal(await current(directory), view(7, N2));
    await resign(directory, 7, N2);
    assert.equal(await current(directory), view(7, null));
  }));

test("the claim of an older term is rejected even after the newer leader has stepped down", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await claim(directory, 7, N2);
    await resign(directory, 7, N2);
    assert.is(await codeOf(claim(directory, 6, N1)), "STALE_CLAIM");
  }));

test("invalid messages are rejected with BAD_MESSAGE, and the directory continues", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    for (const term of [0, -1, 1.5, Number.NaN, 2 ** 53, Number.POSITIVE_INFINITY]) {
      assert.is(await codeOf(claim(directory, term, N1)), "BAD_MESSAGE", `term ${term}`);
    }
    assert.is(await codeOf(register(directory, { name: "", url: "ws://h:1" })), "BAD_MESSAGE");
    assert.is(await codeOf(register(directory, { name: "x".repeat(256), url: "ws://h:1" })), "BAD_MESSAGE");
    assert.equal(await current(directory), view(0, null));
  }));

test("only a node itself can register its name, claim to lead, and step down; other names are free", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    await cluster.startDirectory();
    const leader = await cluster.leader();
    await cluster.directoryEvents.when("the leader", ({ type }) => type === "leader-announced");
    const [own] = cluster.members;
    if (own === undefined) throw new Error("the cluster has no nodes");
    const address = `${cluster.directoryUrl}/${DIRECTORY_ACTOR}`;
    for (const name of ["other", own.id]) {
      const directory = cluster.system({ name }).ref(address, directoryProtocol);
      const forged = { name: own.id, url: "ws://127.0.0.1:9" };
      assert.is(await codeOf(claim(directory, 2 ** 50, forged)), "FORBIDDEN");
      assert.is(await codeOf(claim(directory, 2 ** 50, { ...forged, name })), "FORBIDDEN");
      assert.is(await codeOf(resign(directory, 1, { ...forged, name: leader })), "FORBIDDEN");
      assert.is(await codeOf(register(directory, forged)), "FORBIDDEN");
      await register(directory, { name: `service of ${name}`, url: "ws://127.0.0.1:9" });
      assert.is((await current(directory)).leader?.id, leader);
    }
  }));

test("a node at a new address is identified by its incarnation", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startDirectory();
    const node = (url: string, incarnation: string): DirectoryRef =>
      cluster
        .system({ name: "n1", url, incarnation })
        .ref(`${cluster.directoryUrl}/${DIRECTORY_ACTOR}`, directoryProtocol);
    const [before, after] = [cluster.urlOf("n1"), "ws://127.0.0.1:9"];
    assert.is(await codeOf(register(node(after, "a"), { name: "n1", url: after })), "FORBIDDEN", "unknown incarnation");
    await register(node(before, "a"), { name: "n1", url: before });
    await claim(node(after, "a"), 1, { name: "n1", url: after });
    const other = node("ws://127.0.0.1:10", "b");
    assert.is(await codeOf(claim(other, 2, { name: "n1", url: "ws://127.0.0.1:10" })), "FORBIDDEN");
    assert.is(await codeOf(claim(node(after, "a"), 2, { name: "n1", url: before })), "FORBIDDEN", "not its own URL");
    assert.equal(await current(other), view(1, { name: "n1", url: after }));
  }));

test("an invalid address can't be registered", () =>
  withDirectory(async ({ participant }) => {
    assert.is(await codeOf(register(participant().directory, { name: "n1", url: "not an address" })), "BAD_MESSAGE");
  }));

const onlyN1 = (name: string): typeof OWNER | null => (name === "n1" ? OWNER : null);

test("a directory holds at most 10,000 names that are not nodes", () =>
  withDirectory(async ({ participant }) => {
    const { directory } = participant();
    await list(directory); // Now there is a link, which has no limit on the number of messages.
    // In parts, because a mailbox limits the messages of one link.
    for (let thousand = 0; thousand < 10; thousand++) {
      await Promise.all(
        Array.from({ length: 1_000 }, (_, i) => register(directory, { ...N1, name: `x${1_000 * thousand + i}` })),
      );
    }
    const rejection = await register(directory, { ...N1, name: "one too many" }).catch((error: unknown) => error);
    assert.ok(hasCode(rejection, "BUSY") && retryAfterMs(rejection) !== null, String(rejection));
    await register(directory, { ...N1, name: "x1" });
    await register(directory, N1);
  }, onlyN1));

test("a name that is not a node's belongs to the link that has registered it", () =>
  withDirectory(async ({ participant, events }) => {
    const [first, second] = [participant(), participant()];
    await register(first.directory, { ...N1, name: "service" });
    assert.is(await codeOf(register(second.directory, { ...N2, name: "service" })), "FORBIDDEN");
    await first.system.close();
    await events.when("the end of the registration", ({ type }) => type === "member-unregistered");
    await register(second.directory, { ...N2, name: "service" });
    assert.equal(await lookUp(second.directory, "service"), { ...N2, name: "service" });
  }, onlyN1));

test("nodes register again with a restarted directory", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    await cluster.startDirectory();
    const filled = async (from: number): Promise<void> => {
      const reported = (): typeof cluster.directoryEvents.all => cluster.directoryEvents.all.slice(from);
      await cluster.directoryEvents.until("all members and the leader", () => {
        const names = reported().flatMap((event) => (event.type === "member-registered" ? [event.name] : []));
        return new Set(names).size === 3 && reported().some(({ type }) => type === "leader-announced");
      });
    };
    await filled(0);
    await cluster.stopDirectory();
    const from = cluster.directoryEvents.all.length;
    await cluster.startDirectory();
    await filled(from);
    const directory = cluster.system().ref(`${cluster.directoryUrl}/${DIRECTORY_ACTOR}`, directoryProtocol);
    assert.equal((await current(directory)).leader?.id, await cluster.leader());
  }));

test("the directory follows a change of leader, and its terms never decrease", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    await cluster.startDirectory();
    const first = await cluster.leader();
    const announced = (leader: string) => (event: (typeof cluster.directoryEvents.all)[number]) =>
      event.type === "leader-announced" && event.leader === leader;
    await cluster.directoryEvents.when("the first leader", announced(first));
    await cluster.stop(first);
    const second = await cluster.leader((id) => id !== first);
    await cluster.directoryEvents.when("the second leader", announced(second));
    await cluster.directoryEvents.when(
      "the end of its registration",
      (event) => event.type === "member-unregistered" && event.name === first,
    );
    const terms = cluster.directoryEvents.all.flatMap((event) =>
      event.type === "leader-announced" ? [event.term] : [],
    );
    assert.equal(
      terms,
      [...terms].sort((a, b) => a - b),
    );
  }));

test("a node can lead without a directory", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "v");
    assert.is((await client.get("k"))?.value, "v");
  }));

test("a leader change is pushed to 100 subscribers in each turn, and a newer change replaces it", () => {
  const posted: DirectoryInput[] = [];
  const context = { watch: () => {}, post: (event: DirectoryInput) => posted.push(event) };
  const take = directoryActor(context as unknown as MailboxContext<DirectoryInput>, {
    ownerOf: () => N1,
    onEvent: () => {},
  });
  let reported = 0;
  const peer = (): Peer => ({ hello: N1, ref: () => ({ tell: () => ++reported }) }) as unknown as Peer;
  type Mail = Delivery<DirectoryMessage, DirectoryResponse, DirectoryInput>;
  const from = (message: DirectoryMessage): Mail => {
    return { type: "message", message, sender: { name: "", peer: peer() }, responder: null };
  };
  const claim = (term: number): Mail => from({ type: "claim", term, id: N1.name, url: N1.url });
  void take(Array.from({ length: 1_000 }, () => from({ type: "subscribe" })));
  void take([claim(1), claim(2)]);
  const each: number[] = [];
  while (posted.length > 0) {
    reported = 0;
    void take(posted.splice(0).map((event): Mail => ({ type: "internal", event })));
    each.push(reported);
  }
  // The first hundred got the second change in the turn of its claim.
  assert.equal(each, [...Array.from({ length: 9 }, () => 100), 0]);
});

test("a message for which the directory fails does not affect other messages of its batch", () => {
  const context = { watch: () => {}, post: () => {} } as unknown as MailboxContext<DirectoryInput>;
  const onEvent = (): never => {
    throw new Error("a bug");
  };
  const behaviour = directoryActor(context, { ownerOf: () => null, onEvent });
  const responses: string[] = [];
  const delivery = (message: DirectoryMessage): Delivery<DirectoryMessage, DirectoryResponse, DirectoryInput> => ({
    type: "message",
    message,
    sender: { name: "", peer: null },
    responder: { ok: ({ type }) => void responses.push(type), fail: ({ code }) => void responses.push(code) },
  });
  void behaviour([delivery({ type: "register", ...N1 }), delivery({ type: "list" })]);
  assert.equal(responses, ["ACTOR_FAILED", "members"]);
});

test.run();
