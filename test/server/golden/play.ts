/** Runs a golden script on whole nodes, in virtual time. The nodes end with that time. */

import { messageOf } from "../../../src/base/errors.ts";
import type { PlayResult } from "../../raft/golden/play.ts";
import { type GoldenScript, ScriptError, stepsOf } from "../../raft/golden/script.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { ACTIONS, COMMANDS } from "./commands.ts";
import { World } from "./world.ts";

/** Enough for an election, and for a node to catch up. */
const REACTION_MS = 2_000;

export async function play(script: GoldenScript, { network }: VirtualHost): Promise<PlayResult> {
  const world = new World(network);
  const outputs: string[][] = [];
  for (const { command: commands, line } of stepsOf(script)) {
    try {
      await runLine(world, commands);
      outputs.push(world.transcript.end(world.hosts));
    } catch (cause) {
      return { outputs, failure: new ScriptError(script.file, line, `${commands}: ${messageOf(cause)}`, { cause }) };
    }
  }
  return { outputs, failure: null };
}

async function runLine(world: World, commands: string): Promise<void> {
  let endsWithAction = false;
  for (const [name = "", ...words] of commands.split("; ").map((text) => text.split(" "))) {
    const command = Object.hasOwn(COMMANDS, name) ? COMMANDS[name] : undefined;
    if (command === undefined) throw new Error(`unknown command "${name}"`);
    await command(world, words);
    endsWithAction = name in ACTIONS;
  }
  if (endsWithAction) await sleep(REACTION_MS);
}
