/** Logs the user in, connects, and follows the user's list of rooms. The open room is in the URL, as in `/#lobby`. */

import { connect } from "/conclave.js";
import { find, onSubmit } from "./dom.mjs";
import { openRoom } from "./room.mjs";
import { closeSidebars, showChat, showError, showRooms, showState } from "./view.mjs";

async function post(path, body) {
  const response = await fetch(path, { method: "POST", body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  location.reload();
}

/** Returns the user's name and a new token, or null if the user is not logged in. */
async function fetchLogin() {
  const response = await fetch("/token", { method: "POST" });
  if (response.status === 401) return null;
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

function startLogin() {
  const guest = { name: `guest-${Math.floor(Math.random() * 1e5)}`, password: crypto.randomUUID() };
  find("#guest").onclick = () => post("/sign-up", guest);
  onSubmit("#login", (credentials, button) => post(button.value, credentials));
  find("#welcome").hidden = false;
}

async function startChat(name) {
  // The client fetches a new token before the old token expires, and when the user has joined another room.
  const client = await connect({ accessToken: async () => (await fetchLogin())?.token ?? null });
  client.on("state", showState);

  const user = client.actor("user", name);
  const enter = (roomId) => location.assign(`#${roomId}`);
  const onRooms = (lists) => showRooms(lists, (roomId) => user.accept(roomId).then(enter));
  onSubmit("#create", ({ title }) => user.create(title).then(enter));
  find("#logout").onclick = () => post("/log-out");
  showChat(name);

  const open = () => openRoom(client, name, location.hash.slice(1) || "lobby");
  addEventListener("hashchange", open);
  addEventListener("hashchange", closeSidebars);
  open();
  await user.subscribe(onRooms, { load: "read", onLoad: onRooms, onError: showError });
}

addEventListener("unhandledrejection", ({ reason }) => showError(reason));
const login = await fetchLogin();
if (login === null) startLogin();
else void startChat(login.name);
