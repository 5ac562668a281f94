/** Requests of `client.cluster` while the leader changes. */

import * as assert from "uvu/assert";
import type { Responder } from "../../src/transport/actor-system/index.ts";
import { NO_LEADER } from "../../src/transport/protocol/leader.ts";
import type { NodeResponse } from "../../src/transport/protocol/node.ts";
import { Events } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { once, scriptedError, withFakes } from "./fakes.ts";

const test = virtualSuite("client: admin");

test("a transfer succeeds although its client connects to the new leader before the old one responds", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const own = await client();
    const asked = new Events<Responder<NodeResponse>>();
    n1.otherScript = [once((_message, responder) => asked.add(responder))];
    const transferred = own.cluster.transferLeadership("n2");
    const [responder] = await asked.first(1);
    directory.push(n2.leading(2));
    await own.put("a", "1"); // n2 has responded: the client is connected to it.
    responder?.ok({ type: "done" });
    await transferred;
  }));

test("a request that changes nothing is sent to the next leader if the last one does not respond", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const own = await client({ nodes: [n1.url, n2.url] });
    const asked = new Events<string>();
    n1.otherScript = [
      ({ type }) => {
        asked.add(type);
        return true;
      },
    ];
    const compared = own.cluster.compareStates();
    await Promise.all([asked.first(1), n2.subscribed.first(1)]);
    n2.push(n2.leading(2));
    await compared;
  }));

test("the members are those that the leader knows, not those of a former leader that has lost its disk", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const own = await client();
    n1.members = [];
    n2.members = [{ id: "n2", url: n2.url, role: "voter", priority: 0, incarnation: null, promotion: null }];
    n1.membersScript = [
      ({ ofLeader }, responder) => {
        if (ofLeader !== true) return false;
        directory.push(n2.leading(2));
        responder.fail(scriptedError("NOT_LEADER"));
        return true;
      },
    ];
    assert.equal(await own.cluster.members(), n2.members);
  }));

test("a node still responds to a request for its status after another one was found to lead", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    for (const fake of [directory, n1, n2]) fake.view = NO_LEADER;
    const own = await client();
    const asked = new Events<Responder<NodeResponse>>();
    n2.statusScript = [once((_message, responder) => asked.add(responder))];
    const status = own.cluster.status();
    const [responder] = await asked.first(1);
    directory.push(n1.leading(1));
    await own.put("a", "1");
    responder?.fail(scriptedError("BUSY"));
    const report = (await status).find(({ id }) => id === "n2");
    assert.is(report !== undefined && "error" in report && report.error.code, "BUSY");
  }));

test.run();
