/** Asks before an action, says what follows from it, and runs it. */

import type { PageAction } from "../../../transport/protocol/live-data.ts";
import { describeConsequence, LABELS } from "./actions.ts";
import { element, setText } from "./dom.ts";
import type { Moment } from "./moment.ts";
import type { Server } from "./server.ts";

/** Buttons with `data-action` and `data-id`, and the form that adds a node, open the dialog. */
export function connectDialog(server: Server, present: () => Moment): void {
  const dialog = element<HTMLDialogElement>("dialog");
  const confirm = element<HTMLButtonElement>("confirm");
  let asked: PageAction | null = null;

  const ask = (action: PageAction): void => {
    asked = action;
    const label = LABELS[action.type];
    setText("question", action.type === "transfer" ? `Make ${action.id} the leader?` : `${label} ${action.id}?`);
    setText("consequence", describeConsequence(action, present()));
    setText("failure", "");
    setText("confirm", label);
    confirm.disabled = false;
    dialog.showModal();
  };
  const run = async (action: PageAction): Promise<void> => {
    confirm.disabled = true;
    try {
      await server.act(action);
      if (asked === action) dialog.close();
    } catch (error) {
      if (asked !== action) return;
      setText("failure", (error as Error).message);
      confirm.disabled = false;
    }
  };
  addEventListener("click", ({ target }) => {
    const { action, id } = (target as Element).closest<HTMLElement>("[data-action]")?.dataset ?? {};
    if (action !== undefined && id !== undefined) ask({ type: action, id } as PageAction);
  });
  element("add").addEventListener("submit", (event) => {
    event.preventDefault();
    const [id, url] = ["add-id", "add-url"].map((field) => element<HTMLInputElement>(field).value.trim());
    if (id && url) ask({ type: "add", id, url });
  });
  confirm.addEventListener("click", () => asked !== null && void run(asked));
  element("cancel").addEventListener("click", () => dialog.close());
}
