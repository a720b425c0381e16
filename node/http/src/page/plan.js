// Shows the changes of members and of N: who joins and leaves, which virtual nodes still have to move, and for how long.

import { bytes, count, element, isDown, meter, names, update } from "./words.js";

const $ = (id) => document.getElementById(id);
// The time left is estimated from the progress during this time, in milliseconds.
const observed = 60_000;
// Minimum number of moves from which the time left is estimated.
const movesMin = 5;
// Maximum number of members whose names are listed as the sources of a learner.
const sourcesMax = 3;

let seen = [];
// For each joining member, the number of virtual nodes that it will have.
const shares = new Map();

// Estimates the time left, in milliseconds. Returns null while too little has been seen.
function timeLeft(moves, now) {
  // More moves than before belong to another plan.
  if (seen.length > 0 && moves > seen.at(-1).moves) seen = [];
  seen = [...seen.filter((one) => now - one.at < observed), { at: now, moves }];
  const done = seen[0].moves - moves;
  return done < movesMin ? null : (moves * (now - seen[0].at)) / done;
}

// Rounds a time to minutes, or to hours if it is long: an estimate is not exact.
function roughly(milliseconds) {
  const minutes = Math.ceil(milliseconds / 60_000);
  return minutes < 100 ? `${minutes} min` : `${Math.round(minutes / 60)} h`;
}

// Describes members and what happens to them, such as "n4 and n5 join".
function sentence(nodes, one, several) {
  return nodes.length === 0 ? [] : [`${names(nodes)} ${nodes.length === 1 ? one : several}`];
}

function rowOf(learner, overview) {
  const node = overview.nodes.find((node) => node.node === learner.node);
  // The share of a joining member is known. Other members had a part of their virtual nodes before the plan.
  const isNew = overview.changes.joining.includes(learner.node);
  // The owners may be from an earlier version than the moves. Then the sum is too low, so the largest one counts.
  const sum = (node?.vnodes_first ?? 0) + (node?.vnodes_other ?? 0) + learner.moves_left;
  const all = Math.max(sum, shares.get(learner.node) ?? 0);
  shares.set(learner.node, all);
  const held = all - learner.moves_left;
  const done = isNew ? `has ${count(held)} of ${count(all)} virtual nodes` : `gets ${count(learner.moves_left)} more virtual nodes`;
  const sources = learner.from.length > sourcesMax ? `${learner.from.length} members` : names(learner.from);
  const isWaiting = node !== undefined && isDown(node);
  const copied = learner.bytes_per_second > 0 ? `${bytes(learner.bytes_per_second)}/s` : "";
  const parts = [element("b", "", learner.node), element("span", "", `${done}, from ${sources}`), element("span", "quiet", isWaiting ? "down" : copied)];
  return element("li", isWaiting ? "away" : "", ...parts, ...(isNew ? [meter(held / all)] : []));
}

// Shows the changes, or hides their section if there are none. `now` is the time of the node's answer.
export function show(overview, now) {
  const { staged, joining, leaving, removed, moves_left: moves, learners, tables = [], waits = [] } = overview.changes;
  const running = [
    ...sentence(joining, "joins", "join"),
    ...sentence(leaving, "leaves", "leave"),
    ...sentence(removed, "is removed", "are removed"),
  ];
  const isRunning = moves > 0 || running.length > 0;
  $("plan").hidden = !isRunning && staged.length === 0 && tables.length === 0;
  if (!isRunning) {
    seen = [];
    shares.clear();
  }
  const parts = [];
  if (isRunning) {
    const left = timeLeft(moves, now);
    const until = waits.length > 0 ? ". The plan waits: the problems above say for what, and what to do" : left === null ? "" : `, about ${roughly(left)} left`;
    const still = `${count(moves)} virtual ${moves === 1 ? "node" : "nodes"} still to move${until}`;
    parts.push(element("h2", "", running.join(", ") || "The ring is balanced"), element("p", "quiet", still));
    parts.push(element("ul", "learners", ...learners.map((learner) => rowOf(learner, overview))));
  }
  if (staged.length > 0) {
    const waiting = names([...new Set(staged.map((change) => change.node))]);
    parts.push(element("p", "", `Changes of ${waiting} wait: `, element("code", "", "quoit plan"), " shows what would move, and how to start it."));
  }
  parts.push(...tables.map((change) => element("p", "", change.text)));
  update($("plan"), ...parts);
}
