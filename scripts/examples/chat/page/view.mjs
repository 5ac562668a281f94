/** Draws the page. This file does not use Conclave, so you can replace it with the components of any framework. */

import { create, fill, find } from "./dom.mjs";

const KEPT_LINES = 100;
const BANNERS = {
  offline: "You are offline. Your messages will be sent when you are back.",
  unauthorized: "You are logged out. Reload the page to log in.",
};

function drawUser(name) {
  const initials = (name.match(/\b\w/g) ?? []).slice(0, 2);
  const hue = [...name].reduce((sum, letter) => (sum * 97 + letter.charCodeAt(0)) % 360, 0);
  const avatar = create("span", { className: "avatar", ariaHidden: true }, ...initials);
  avatar.style.setProperty("--hue", hue);
  return [avatar, create("b", {}, name)];
}

function drawTime(date) {
  const dateStyle = date.toDateString() === new Date().toDateString() ? undefined : "medium";
  return create("time", { dateTime: date.toISOString() }, date.toLocaleString([], { dateStyle, timeStyle: "short" }));
}

function drawRoomName(roomId) {
  const [title, creator] = roomId.split(":").reverse();
  return creator ? [title, " ", create("small", {}, `by ${creator}`)] : [title];
}

const drawLine = ({ author, text }, note) => create("li", {}, ...drawUser(author), note, create("p", {}, text));
const drawStatus = ({ failure }) => create("small", { className: failure ? "failed" : "" }, failure ?? "Sending…");

function markOpenRoom() {
  for (const link of find("#rooms").querySelectorAll("a")) link.ariaCurrent = link.hash === (location.hash || "#lobby");
}

export const closeSidebars = () => ["#menu", "#people"].map((id) => find(id).hidePopover?.());
export const showState = (state) => fill("#banner", BANNERS[state] ?? "");
export const showOutbox = (lines) => fill("#outbox", ...lines.map((line) => drawLine(line, drawStatus(line))));
export const showUsers = (names) => fill("#users", ...names.sort().map((name) => create("li", {}, ...drawUser(name))));

export function showError({ message }) {
  closeSidebars(); // On a phone, an open sidebar would cover the message.
  fill("#error", create("span", {}, message));
}

export function showChat(name) {
  fill("#me", ...drawUser(name));
  find("#chat").hidden = false;
}

export function showRooms({ rooms, invitations }, accept) {
  const drawLink = (id) => create("a", { href: `#${id}` }, ...drawRoomName(id));
  const drawInvitation = (id) => create("button", { onclick: () => accept(id) }, "Join ", ...drawRoomName(id));
  fill("#rooms", ...rooms.map(drawLink), ...invitations.map(drawInvitation));
  markOpenRoom();
}

/** Shows a room without lines. */
export function showRoom(roomId) {
  fill("#title", ...drawRoomName(roomId));
  fill("#lines");
  find("#invite").hidden = roomId === "lobby";
  markOpenRoom();
}

export function addLine(line) {
  const list = find("#lines");
  list.append(drawLine(line, drawTime(new Date(line.timeMs))));
  if (list.children.length > KEPT_LINES) list.firstChild.remove();
}

export function showTypists(names) {
  const text = `${new Intl.ListFormat("en").format(names)} ${names.length === 1 ? "is" : "are"} typing…`;
  fill("#typists", names.length > 0 ? text : "");
}
