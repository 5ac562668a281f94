/** A replica that stops asks to be removed. */

import * as assert from "uvu/assert";
import { Departure } from "../../../src/server/discovery/departure.ts";
import { suite } from "../../support/suite.ts";
import { createContext } from "../context.ts";

const test = suite("node: departure");

test("a replica whose known members have all gone asks one that discovery has found", async () => {
  const asked: string[] = [];
  const ref = (url: string) => ({ ask: async () => void asked.push(url) });
  const context = createContext({ actor: { ref: ref as never } });
  const discovery = { findsNewReplica: async () => false, joinUrls: ["ws://new:7000"] };
  await new Departure(context, { isLeaving: false }, discovery).leave();
  assert.equal([asked, context.events], [["ws://new:7000/node"], []]);
});

test.run();
