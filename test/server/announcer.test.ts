/** Messages of a node to the directories, and the events about their responses. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../src/base/errors.ts";
import { createConfiguration, logIndex } from "../../src/raft/index.ts";
import { Announcer } from "../../src/server/announcer.ts";
import type { ActorRef } from "../../src/transport/actor-system/index.ts";
import type { DirectoryMessage } from "../../src/transport/protocol/directory.ts";
import { turns } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { createContext, createPeer, lead } from "./context.ts";

const DIRECTORY = "ws://directory:7000";

/** The leader n1 with one directory, which rejects the message types in `rejections`. */
function setUp() {
  const sent: string[] = [];
  const rejections = new Map<DirectoryMessage["type"], string>();
  const ask = async (message: DirectoryMessage): Promise<unknown> => {
    sent.push(message.type);
    const reason = rejections.get(message.type);
    if (reason !== undefined) throw new ConclaveError("FORBIDDEN", reason);
    return { type: "done" };
  };
  const ref = () => ({ ask }) as unknown as ActorRef<never, never>;
  const context = createContext({ directories: [DIRECTORY], actor: { ref } });
  const { clock, raft, events } = context;
  lead(raft);
  /** Commits a configuration at this index. */
  const commitMembers = (at: number): void => {
    const index = logIndex(at);
    const configuration = createConfiguration([{ id: "n1", url: "ws://n1:7000" }]);
    raft.configurations = [{ index, configuration }];
    raft.commitIndex = index;
  };
  const reported = (): string[] =>
    events.flatMap((event) => {
      if (event.type === "registered") return ["registered"];
      return event.type === "rejected-by-directory" ? [event.reason] : [];
    });
  /** Waits until the node has sent everything again, and the directory has responded. */
  const retry = async (): Promise<void> => {
    clock.advance(1_000);
    await turns(1);
  };
  return { announcer: new Announcer(context), commitMembers, rejections, sent, reported, retry };
}

const test = suite("node: announcer");

test("messages that a directory rejects are sent again until it accepts them, and each reason is reported once", async () => {
  const { announcer, commitMembers, rejections, sent, reported, retry } = setUp();
  rejections.set("members", "unknown members").set("claim", "not the leader");
  commitMembers(1);
  announcer.update();
  announcer.handleLinkUp(DIRECTORY);
  for (let i = 0; i < 10; i++) await retry();
  assert.equal(reported(), ["registered", "unknown members", "not the leader"]);
  assert.ok(sent.filter((type) => type === "claim").length > 9);

  rejections.clear();
  await retry();
  const before = sent.length;
  for (let i = 0; i < 10; i++) await retry();
  assert.is(sent.length, before, "everything was accepted");

  rejections.set("members", "unknown members");
  commitMembers(2);
  announcer.update();
  await retry();
  assert.equal(reported().slice(3), ["unknown members"], "the same reason is reported again after a success");
});

test("a node reports another URL of the leader, also within a term", () => {
  const context = createContext();
  const { raft } = context;
  const announcer = new Announcer(context);
  lead(raft);
  const urls = ["ws://n1:7000", "ws://n1:7001"].map((url) => {
    Object.assign(context, { url });
    announcer.update();
    return announcer.subscribe(null, "").leader?.url;
  });
  assert.equal(urls, ["ws://n1:7000", "ws://n1:7001"]);
});

test("a directory receives everything again when its link is restored, and nothing while it is lost", async () => {
  const { announcer, rejections, sent, reported, retry } = setUp();
  const directory = createPeer("directory", { url: DIRECTORY });
  rejections.set("register", "the name is taken");
  announcer.handleLinkUp(DIRECTORY);
  await retry();
  announcer.handleLinkLost(DIRECTORY, directory);
  const before = sent.length;
  for (let i = 0; i < 3; i++) await retry();
  assert.is(sent.length, before);
  rejections.clear();
  for (let i = 0; i < 2; i++) {
    announcer.handleLinkUp(DIRECTORY);
    await retry();
    announcer.handleLinkLost(DIRECTORY, directory);
  }
  assert.equal(reported(), ["the name is taken", "registered", "registered"]);
});

test.run();
