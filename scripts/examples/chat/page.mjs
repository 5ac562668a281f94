/** The script of the page. It shows the text of users only through `textContent`, so that they can't inject HTML. */

import { connect } from "/conclave.js";

const find = (selector) => document.querySelector(selector);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
const showError = (error) => find("output").replaceChildren(error.message);
addEventListener("unhandledrejection", ({ reason }) => showError(reason));

async function post(path, body) {
  const response = await fetch(path, { method: "POST", body: JSON.stringify(body) });
  if (!response.ok) throw Object.assign(new Error(await response.text()), { status: response.status });
  return response;
}

function onSubmit(selector, action) {
  const form = find(selector);
  form.onsubmit = async (event) => {
    event.preventDefault();
    const fields = Object.fromEntries(new FormData(form));
    form.reset();
    find("output").replaceChildren();
    await action(fields, event.submitter);
  };
}

const fetchToken = async () => (await post("/token")).json();
function leaveIfLoggedOut(error) {
  if (error.status === 401) location.reload();
  throw error;
}
const urlOf = (roomId) => `/?room=${encodeURIComponent(roomId)}`;
const enter = (roomId) => location.assign(urlOf(roomId));

async function showChat({ name }) {
  /** The client calls this function before the token expires. If the function throws, the client tries again. */
  const accessToken = async () => (await fetchToken().catch(leaveIfLoggedOut)).token;
  const client = await connect({ accessToken });
  const roomId = new URLSearchParams(location.search).get("room") ?? "lobby";
  // The page needs only the names of the actors and their methods.
  const room = client.actor({ name: "room", methods: { say: null, history: null, invite: null } }, roomId);
  const user = client.actor({ name: "user", methods: { read: null, create: null, accept: null } }, name);

  const showRooms = async () => {
    const { rooms, invitations } = await user.read();
    const links = rooms.map((id) => create("a", { textContent: id, href: urlOf(id) }));
    const offer = (id) => create("button", { textContent: `Join ${id}`, onclick: () => user.accept(id).then(enter) });
    find("nav").replaceChildren(...links, ...invitations.map(offer));
  };
  let shown = [];
  /**
   * A message can arrive twice, as a broadcast and in the history, and in any order. Its number solves both problems.
   */
  const show = (...messages) => {
    const byNumber = new Map([...shown, ...messages].map((message) => [message.number, message]));
    shown = [...byNumber.values()].sort((a, b) => a.number - b.number).slice(-100);
    find("ul").replaceChildren(...shown.map(({ author, text }) => create("li", { textContent: `${author}: ${text}` })));
  };
  const showHistory = async () => show(...(await room.history()));

  onSubmit("#say", ({ text }) => room.say(text));
  onSubmit("#invite", ({ text }) => room.invite(text));
  onSubmit("#create", ({ text }) => user.create(text).then(enter));
  onSubmit("#logout", () => post("/log-out").then(() => location.assign("/")));
  find("#logout span").textContent = name;
  find("h1").textContent = roomId;
  find("#invite").hidden = roomId === "lobby";
  find("main").hidden = false;
  await user.subscribe(showRooms, { onGap: showRooms }).then(showRooms);
  await room.subscribe(show, { onGap: showHistory }).then(showHistory);
}

onSubmit("#login", (credentials, button) => post(button.value, credentials).then(() => location.reload()));
const login = await fetchToken().catch(() => null);
if (login === null) find("#login").hidden = false;
else await showChat(login).catch(showError);
