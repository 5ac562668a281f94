/** Draws the nodes in a ring, their votes, and the messages between them. */

import { colourOfTerm, element, setText } from "./dom.ts";
import { type History, lastBefore, type MessageAt } from "./history.ts";
import { ELECTION, MESSAGES, NODES, type Point, RADII } from "./marks.ts";
import { type ClusterMoment, isUp, type NodeView, roleOf, roleText, votesFor } from "./moment.ts";
import { nothing, render, svg, type TemplateResult } from "./template.ts";

const CENTRE = { x: 210, y: 158 };
const RADIUS = 126;
/** How long a message is visible, in real time. Most take less than a millisecond. */
const VISIBILITY_TIMEOUT_MS = 520;

const placeOf = (position: number, count: number): Point => {
  const angle = -Math.PI / 2 + (position * 2 * Math.PI) / count;
  return { x: CENTRE.x + RADIUS * Math.cos(angle), y: CENTRE.y + RADIUS * Math.sin(angle) };
};

/**
 * Draws the ring.
 *
 * @param rate the speed of playback; 1 is real time
 */
export function drawRing(
  history: History,
  moment: ClusterMoment,
  selected: string | null,
  rate: number,
  isStill: boolean,
): void {
  const places = new Map(moment.nodes.map(({ id }, i) => [id, placeOf(i, moment.nodes.length)]));
  const nodes = moment.nodes.map((node) => drawNode(node, moment, places, selected));
  render(drawLinks(moment, places), element("links"));
  render(nodes, element("nodes"));
  render(drawHub(history, moment), element("hub"));
  render(drawMessages(history, moment, places, rate, isStill), element("messages"));
  const roles = moment.nodes.map((node) => `${node.id}: ${roleText(node)}`).join(", ");
  const leader = moment.leader === null ? "No leader." : `${moment.leader.id} leads term ${moment.term}.`;
  setText("ring-title", `${leader} ${roles}.`);
}

function drawLinks({ nodes, leader }: ClusterMoment, places: ReadonlyMap<string, Point>): TemplateResult[] {
  const running = nodes.filter(isUp);
  return running.flatMap((from, i) =>
    running.slice(i + 1).flatMap((to) => {
      const a = places.get(from.id);
      const b = places.get(to.id);
      if (a === undefined || b === undefined) return [];
      return [(from === leader || to === leader ? NODES.leaderLink : NODES.link)(a, b)];
    }),
  );
}

function drawNode(
  node: NodeView,
  moment: ClusterMoment,
  places: ReadonlyMap<string, Point>,
  selected: string | null,
): TemplateResult {
  const { x, y } = places.get(node.id) ?? CENTRE;
  const { id, state, part } = node;
  const role = roleOf(node);
  const isLeader = role === "leader";
  const isAsking = role === "candidate" || role === "pre-candidate";
  const radius = RADII[isLeader ? "leader" : part === "learner" ? "learner" : "voter"];
  const shape = !isUp(node) ? NODES.lost : isLeader ? NODES.leader : isAsking ? NODES.candidate : NODES.follower;
  const colour = colourOfTerm(state?.term ?? 1);
  const circle = shape === NODES.follower && part === "learner" ? NODES.learner(colour) : shape(colour, radius);
  const behind = moment.commitIndex - (state?.lastIndex ?? 0);
  const isFull = state?.isDiskFull === true;
  const second = !isUp(node)
    ? ""
    : isFull
      ? "disk full"
      : behind > 50
        ? `${behind} behind`
        : `term ${state?.term ?? 0}`;
  const isRight = x > CENTRE.x - 20;
  const textX = x + (isRight ? 1 : -1) * (radius + 9);
  const anchor = isRight ? "start" : "end";
  const isLong = id.length > 5;
  const label = isLong ? `${id.slice(0, 4)}…` : id;
  const look = isLeader ? "strong" : isUp(node) ? "" : "bad";
  return svg`<g data-node="${id}">
    <g transform="translate(${x} ${y})">${circle}${id === selected ? NODES.selected(radius) : nothing}</g>
    <text x="${x}" y="${y + 5}" class="name ${isLeader ? "leader" : isUp(node) ? "" : "lost"}">${label}</text>
    <text x="${textX}" y="${y - 1}" text-anchor="${anchor}" class="${look}">${roleText(node)}</text>
    <text x="${textX}" y="${y + 14}" text-anchor="${anchor}" class="${isFull ? "warn" : "minor"}">${second}</text>
    <title>${id}</title>
  </g>`;
}

function drawHub(history: History, moment: ClusterMoment): TemplateResult {
  const { leader, voters, majority, atMs } = moment;
  const candidate = moment.candidates.find((node) => roleOf(node) === "candidate") ?? moment.candidates[0];
  const { x, y } = CENTRE;
  if (leader !== null) {
    return svg`<text x="${x}" y="${y - 8}" class="minor">term</text>
      <text x="${x}" y="${y + 18}" class="term">${leader.state?.term ?? 0}</text>`;
  }
  if (candidate === undefined) return svg`<text x="${x}" y="${y + 5}" class="minor">no leader</text>`;
  const isPreVote = roleOf(candidate) === "pre-candidate";
  const votes = votesFor(history, candidate, atMs).length;
  const colour = colourOfTerm((candidate.state?.term ?? 0) + (isPreVote ? 1 : 0));
  const width = 17;
  const boxes = voters.map((_, i) => {
    const box = i >= votes ? ELECTION.noVote : isPreVote ? ELECTION.preVote : ELECTION.vote;
    return svg`<g transform="translate(${x + (i + 0.5 - voters.length / 2) * width} ${y})">${box(colour)}</g>`;
  });
  return svg`<text x="${x}" y="${y - 17}" class="minor">${isPreVote ? "pre-votes" : "votes"} for ${candidate.id}</text>
    ${boxes}
    <text x="${x}" y="${y + 25}" class="minor">${majority} are needed</text>`;
}

function drawMessages(
  { messages }: History,
  { atMs }: ClusterMoment,
  places: ReadonlyMap<string, Point>,
  rate: number,
  isStill: boolean,
): TemplateResult[] {
  const visibilityTimeoutMs = VISIBILITY_TIMEOUT_MS * Math.min(rate, 1);
  const drawn: TemplateResult[] = [];
  for (let i = lastBefore(messages, atMs); i >= 0 && drawn.length < 60; i--) {
    const message = messages[i];
    if (message === undefined || message.atMs < atMs - visibilityTimeoutMs - 1_000) break;
    const endMs = Math.max(message.receivedMs ?? 0, message.atMs + visibilityTimeoutMs);
    const from = places.get(message.from);
    const to = places.get(message.to);
    if (endMs < atMs || from === undefined || to === undefined) continue;
    const progress = isStill ? 0.6 : (atMs - message.atMs) / (endMs - message.atMs);
    drawn.push(drawMessage(message, from, to, 0.13 + progress * 0.74));
  }
  return drawn;
}

function drawMessage({ message }: MessageAt, from: Point, to: Point, progress: number): TemplateResult {
  const dx = to.x - from.x;
  const dy = to.y - from.y;
  const length = Math.hypot(dx, dy) || 1;
  // A response returns on the same side of the link on which its request came.
  const direction = message.type === "request-vote-response" ? -1 : 1;
  // Between opposite nodes, a message curves around the text in the centre.
  const isThroughCentre = Math.hypot((from.x + to.x) / 2 - CENTRE.x, (from.y + to.y) / 2 - CENTRE.y) < 20;
  const side = direction * (5 + (isThroughCentre ? 38 * Math.sin(Math.PI * progress) : 0));
  const x = from.x + dx * progress - (dy / length) * side;
  const y = from.y + dy * progress + (dx / length) * side;
  return svg`<g transform="translate(${x} ${y})">${MESSAGES[kindOf(message)](colourOfTerm(message.term))}</g>`;
}

function kindOf(message: MessageAt["message"]): keyof typeof MESSAGES {
  if (message.type !== "request-vote-response") return message.type;
  return message.rejection !== null ? "rejection" : message.isPreVote ? "pre-vote" : "vote";
}
