/** Connects the editor to the actor: it shows the edits of other pages, and saves the edits of this page. */

import * as Y from "yjs";
import { connect } from "../../../../src/browser.ts"; // In your program: "conclave/browser".
import { receiveCursor, shareCursor } from "./cursors.mjs";
import { doc, onEdit, showUpdate } from "./editor.mjs";

const RETRY_MS = 2_000;
const OFFLINE = "You are offline. Keep this tab open, and your edits will be saved when you are back.";
const TOO_LARGE = "Not saved, because the document is larger than 500 kB. Delete some text.";

async function accessToken() {
  const response = await fetch("/token");
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

const client = await connect({ accessToken });
const notes = client.actor("document", "notes");
/** The document as the actor has sent it. The `doc` of the editor also has the edits that are not saved yet. */
let saved = new Y.Doc();
let hasUnsent = false;
let status = "Loading…";
let failure = "";

function showStatus() {
  document.querySelector("#status").textContent = status;
  document.querySelector("#banner").textContent = client.state === "offline" ? OFFLINE : failure;
}

/** Sends all that `saved` lacks, so each call also has the edits of earlier calls that have failed. */
async function save() {
  hasUnsent = true;
  if (status === "Saving…") return;
  status = "Saving…";
  showStatus();
  while (hasUnsent) {
    hasUnsent = false;
    try {
      await notes.edit(Y.encodeStateAsUpdate(doc, Y.encodeStateVector(saved))); // This includes all deletions.
      failure = "";
    } catch (error) {
      hasUnsent = true;
      failure = error.code === "TOO_LARGE" ? TOO_LARGE : `Not saved yet: ${error.message}`;
      showStatus();
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
  status = "Saved";
  showStatus();
}

function onUpdate(update) {
  Y.applyUpdate(saved, update);
  showUpdate(update);
}

function onLoad(update) {
  saved = new Y.Doc();
  onUpdate(update);
}

function onError(error) {
  failure = `${error.message} Reload the page.`;
  showStatus();
}

client.on("state", showStatus);
addEventListener("beforeunload", (event) => status === "Saving…" && event.preventDefault());
// The page gets the result of `read`, and then exactly the later broadcasts. After a gap, it gets a new result.
notes.subscribe(onUpdate, { load: "read", onLoad, onVolatile: receiveCursor, onError }).then(() => {
  onEdit(save);
  shareCursor((cursor) => notes.sendVolatile(cursor));
  status = "Saved";
  showStatus();
}, onError);
