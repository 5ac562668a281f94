/** The tutorial "Raft in ten minutes" is true. */

// @long @node-only

import { suite } from "../support/suite.ts";
import { closeTerminals, hasTerminal } from "./terminal.ts";
import { followTutorial, TUTORIAL_TIMEOUT_MS } from "./tutorial.ts";

const test = suite("end-to-end: tutorial");
test.after(closeTerminals);

test
  .skipIf(hasTerminal ? null : "this host lacks the `script` of util-linux, which creates a pseudo-terminal")
  .slow(
    'the commands of "Raft in ten minutes" print what the tutorial shows',
    async () => void (await followTutorial()),
    { timeoutMs: TUTORIAL_TIMEOUT_MS },
  );

test.run();
