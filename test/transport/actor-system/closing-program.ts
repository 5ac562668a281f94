/** A program for `test/transport/actor-system/closing.test.ts`: connects two systems and closes them. After that the process must end by itself. */

import { standardClock } from "../../../src/base/async/clock.ts";
import { ASK, echo, protocol, testActor, withSystems } from "../../support/systems.ts";

// Timeouts outlast the test, which therefore fails if closing waits for one, or does not cancel one.
const { setTimer } = standardClock;
standardClock.setTimer = (delayMs, fire) => setTimer(delayMs < 800 ? delayMs : 200_000, fire);

await withSystems(async (start) => {
  const [home, caller] = [await start("home", { announcesUrl: true }), await start("caller", { announcesUrl: true })];
  const actor = testActor(home.system);
  testActor(caller.system).context.keepLink(home.url);
  await home.network.changes.until("a connection", () => home.network.open === 1);
  actor.context.keepLink("ws://127.0.0.1:1"); // No process listens there, so the system keeps trying.
  const ref = caller.system.ref(`${home.url}/actor`, protocol);
  await ref.ask(echo(1), ASK);
  actor.context.keepLink(caller.url);
  const open = ref.ask({ do: "keep", value: 2 }, { timeoutMs: 60_000 }).catch((error) => error.code);
  await caller.system.close();
  console.log(`open request: ${await open}`);
});
