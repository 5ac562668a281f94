/**
 * Draws the members and the buttons that change them. If processes take turns to run one node, draws these processes
 * instead.
 */

import { onOneLine } from "../../base/codec/escape.ts";
import type { SharedNodeStatus } from "../../transport/protocol/shared-node.ts";
import type { AccessResponse } from "../protocol.ts";
import { LABELS, processActions, whyReadOnly } from "./actions.ts";
import { element, setText } from "./dom.ts";
import type { History } from "./history.ts";
import { type ClusterMoment, isUp, roleText } from "./moment.ts";
import type { Sentence } from "./sentences.ts";
import { html, keyed, render, type TemplateResult } from "./template.ts";
import { clock, duration, shellWord, verb } from "./text.ts";

export interface MembersOptions {
  readonly changes: readonly Sentence[];
  readonly access: AccessResponse | null;
}

export function drawMembers(history: History, moment: ClusterMoment, { changes, access }: MembersOptions): void {
  const { nodes, voters, majority, commitIndex, atMs, leader } = moment;
  // If processes take turns to run a single node, there are no members to change.
  for (const id of ["member-list", "add-member"]) element(id).hidden = moment.sharedNode !== null;
  element("processes").hidden = moment.sharedNode === null;
  if (moment.sharedNode !== null) {
    render(drawProcesses(moment.sharedNode), element("processes"));
    return;
  }
  const members = `${nodes.length} ${verb(nodes.length, "member", "members")}`;
  const voting = `${voters.length} ${verb(voters.length, "voter", "voters")}`;
  setText("member-count", `${members}, ${majority} of ${voting} make a majority`);
  const reason = whyReadOnly(access);
  setText("read-only", reason ?? "");
  for (const field of element("add").querySelectorAll<HTMLInputElement>("input, button"))
    field.disabled = reason !== null;
  const rows = nodes.map((node) => {
    const behind = Math.max(0, commitIndex - (node.state?.durableIndex ?? 0));
    const flushMs = history.nodes
      .get(node.id)
      ?.durations.findLast((each) => each.atMs <= atMs && each.flushMs !== null)?.flushMs;
    const now = node.state?.isDiskFull === true ? "disk full" : roleText(node);
    const canLead = node.isVoter && isUp(node) && node.id !== leader?.id;
    const buttons = [
      drawButton("transfer", node.id, reason !== null || !canLead),
      drawButton("remove", node.id, reason !== null),
      ...processActions(access, node.id).map((type) => drawButton(type, node.id)),
    ];
    return html`<tr>
      <th scope="row">${node.id}</th>
      <td>${node.part}</td>
      <td class="minor">${node.url}</td>
      <td class="${isUp(node) ? "" : "bad"}">${now}</td>
      <td class="number">${behind === 0 ? "–" : behind}</td>
      <td class="number minor">${flushMs === undefined || flushMs === null ? "–" : duration(flushMs)}</td>
      <td class="actions">${buttons}</td>
    </tr>`;
  });
  render(rows, element("member-rows"));
  const address = leader?.url ?? nodes[0]?.url ?? "ws://HOST:PORT";
  const [id, url, join] = [textIn("add-id", "NAME"), textIn("add-url", "ws://HOST:7101"), address].map(shellWord);
  setText("add-command", `npx --no-install conclave node --id ${id} --url ${url} --join ${join}`);
  const items = changes.map(({ atMs: changeMs, text, details }) => {
    return html`<li>${text} <span class="minor">${details}</span><time>${clock(changeMs)}</time></li>`;
  });
  const none = html`<li class="minor">None in the last minutes.</li>`;
  render(items.length === 0 ? none : items.reverse(), element("member-changes"));
}

export function drawProcesses({ holder, processes, processCount }: SharedNodeStatus, limit?: number): TemplateResult {
  const rows = processes.slice(0, limit).map(
    ({ name, connectedAt }) =>
      html`<tr>
        <th scope="row">${onOneLine(name)}</th>
        <td>${name === holder ? "runs the node" : "client"}</td>
        <td class="minor">${new Date(connectedAt).toLocaleString()}</td>
      </tr>`,
  );
  const count = processCount > rows.length ? `the first ${rows.length} of ${processCount}` : processCount;
  return html`<div class="caption"><h2>Connected processes</h2> <span>${count}</span></div>
    <table>
      <thead><tr><th>Process</th><th>Part</th><th>Connected since</th></tr></thead>
      <tbody>${rows}</tbody>
    </table>`;
}

function drawButton(type: keyof typeof LABELS, id: string, isDisabled = false): TemplateResult {
  const button = html`<button type="button" data-action="${type}" data-id="${id}" aria-label="${LABELS[type]}: ${id}"
    ?disabled="${isDisabled}">${LABELS[type]}</button> `;
  return keyed(`${type} ${id}`, button);
}

const textIn = (input: string, empty: string): string => element<HTMLInputElement>(input).value.trim() || empty;
