/**
 * Runs the actions of the live page: commands of its listings, changes of the members, and experiments with processes.
 */

import * as v from "valibot";
import { NODE_ACTIONS, type PageAction } from "../../../live-page/protocol/live-data.ts";
import { invalidArgument } from "../../../platform/errors.ts";
import type { ConsoleContext } from "../console/command.ts";
import { BUTTON_COMMANDS, runCommand } from "../console/commands.ts";
import type { Supervisor } from "../processes/supervisor.ts";

export const COMMAND_WORDS = v.array(v.string());

const actionSchema: v.GenericSchema<unknown, PageAction> = v.union([
  v.object({ type: v.literal("command"), command: COMMAND_WORDS }),
  v.object({ type: v.literal("add"), id: v.string(), url: v.string() }),
  v.object({ type: v.picklist(NODE_ACTIONS), id: v.string() }),
]);

/**
 * @param supervisor null if another process has started the nodes
 * @throws ConclaveError as the cluster or the supervisor does
 */
export async function runAction(json: string, context: ConsoleContext, supervisor: Supervisor | null): Promise<void> {
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), actionSchema), json);
  if (!parsed.success) throw invalidArgument("This is not an action.");
  const action = parsed.output;
  if (action.type === "command") return void (await runCommand(BUTTON_COMMANDS, action.command, context));
  const { client } = context;
  const { type, id } = action;
  if (type === "add") await client.cluster.change([{ type, id, url: action.url, votes: true, priority: 0 }]);
  else if (type === "remove") await client.cluster.change([{ type, id }]);
  else if (type === "transfer") await client.cluster.transferLeadership(id);
  else if (supervisor === null) throw invalidArgument(`Only "conclave start" can ${type} a node.`);
  else await supervisor[type](id);
}
