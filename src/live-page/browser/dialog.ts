/** The dialog that explains the consequences of an action, asks for confirmation, and then runs the action. */

import type { Button, NodeAction, PageAction } from "../protocol.ts";
import { describeConsequence, LABELS } from "./actions.ts";
import { element, setText } from "./dom.ts";
import type { ClusterMoment } from "./moment.ts";
import type { Server } from "./server.ts";

interface Question {
  readonly action: PageAction;
  /** Called with the response from the server. */
  onDone(response: string): void;
}

/**
 * Makes the buttons with `data-action` and `data-id`, and the form that adds a node, open the dialog.
 *
 * @returns a function that opens the dialog for a button of a listing. Its promise resolves only if the button's
 * command succeeds.
 */
export function connectDialog(server: Server, present: () => ClusterMoment): (button: Button) => Promise<string> {
  const dialog = element<HTMLDialogElement>("dialog");
  const confirm = element<HTMLButtonElement>("confirm");
  let asked: Question | null = null;

  const ask = (action: PageAction, { label, question, consequence }: Omit<Button, "command">): Promise<string> =>
    new Promise((onDone) => {
      asked = { action, onDone };
      setText("question", question);
      setText("consequence", consequence);
      setText("failure", "");
      setText("confirm", label);
      setText("cancel", label.startsWith("Cancel") ? "Go back" : "Cancel");
      confirm.disabled = false;
      dialog.showModal();
    });
  const askForNode = (action: NodeAction): void => {
    const label = LABELS[action.type];
    const question = action.type === "transfer" ? `Make ${action.id} the leader?` : `${label} ${action.id}?`;
    void ask(action, { label, question, consequence: describeConsequence(action, present()) });
  };
  const run = async (question: Question): Promise<void> => {
    confirm.disabled = true;
    try {
      question.onDone(await server.act(question.action));
      if (asked === question) dialog.close();
    } catch (error) {
      if (asked !== question) return;
      setText("failure", (error as Error).message);
      confirm.disabled = false;
    }
  };
  addEventListener("click", ({ target }) => {
    const { action, id } = (target as Element).closest<HTMLElement>("[data-action]")?.dataset ?? {};
    if (action !== undefined && id !== undefined) askForNode({ type: action, id } as NodeAction);
  });
  element("add").addEventListener("submit", (event) => {
    event.preventDefault();
    const [id, url] = ["add-id", "add-url"].map((field) => element<HTMLInputElement>(field).value.trim());
    if (id && url) askForNode({ type: "add", id, url });
  });
  confirm.addEventListener("click", () => asked !== null && void run(asked));
  element("cancel").addEventListener("click", () => dialog.close());
  return (button) => ask({ type: "command", command: button.command }, button);
}
