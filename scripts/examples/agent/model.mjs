/** Stands for a language model. Replace this script by a call of a real model. */

import { setTimeout as sleep } from "node:timers/promises";

function replyTo({ question, tool, result }) {
  if (tool === undefined) return [`You asked: "${question}" I will look up your order.`, "findOrder", { order: 7 }];
  if (tool === "findOrder") return ["I will ask where your parcel is.", "trackParcel", { parcel: result.parcel }];
  if (tool === "refund") return [`Your refund was ${result}. I am sorry about your parcel.`];
  return ["Your parcel is lost. A colleague has to approve your refund.", "refund", { order: 7, euros: 40 }];
}

async function* slowly(text, signal) {
  for (const token of text.split(/(?= )/)) yield await sleep(80, token, { signal });
}

/** Returns the tokens of the reply, and the call of a tool that follows them. The final reply has no call. */
export function askModel(messages, signal) {
  const [text, tool, input] = replyTo(messages.at(-1));
  const id = `call-${(messages.length + 1) / 2}`; // A real model gives each call of a tool an id too.
  return { tokens: slowly(text, signal), call: tool && { id, tool, input } };
}
