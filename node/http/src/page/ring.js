// Draws the ring: a band that shows missing replicas, bars outside that show the request rate of each part, and bars
// inside that show how many replicas still have to move there.

import { count, drawn, isDown, time } from "./words.js";

const centre = 220;
const band = { radius: 150, width: 13 };
const share = { radius: 133, width: 8 };
const foot = 162;
const tallest = 40;
const rim = 211;
const moving = { foot: 126, longest: 26 };
// Maximum number of bars. More could not be distinguished on a phone.
const partsMax = 64;
// Maximum number of sectors of the band, and the least share of a sector that a state covers.
const sectorsMax = 16;
const shareMin = 0.06;
// Share of a bar's height that remains from one second to the next. Smooths the bars, so that single requests do not
// flicker.
const inertia = 0.8;

let known = null;

function at(turn, radius) {
  const angle = 2 * Math.PI * (turn - 0.25);
  return [centre + radius * Math.cos(angle), centre + radius * Math.sin(angle)].map((number) => number.toFixed(2));
}

function arc(from, to, radius) {
  // SVG draws nothing if the ends of an arc are the same point, so draw a whole circle as two arcs.
  if (to - from >= 1) return arc(0, 0.5, radius) + arc(0.5, 0.999999, radius);
  const [x, y] = at(from, radius);
  const [endX, endY] = at(to, radius);
  return `M${x} ${y}A${radius} ${radius} 0 ${to - from > 0.5 ? 1 : 0} 1 ${endX} ${endY}`;
}

function spoke(turn, from, to) {
  return `M${at(turn, from).join(" ")}L${at(turn, to).join(" ")}`;
}

function build(svg, ring) {
  const parts = Math.min(partsMax, ring.owners.length);
  const bars = Array.from({ length: parts }, () => drawn("path", { class: "load" }));
  const layers = { shares: drawn("g", {}), moves: drawn("g", {}), band: drawn("g", {}), marks: drawn("g", {}) };
  const texts = [
    drawn("text", { class: "big", x: centre, y: centre + 4 }),
    drawn("text", { class: "small", x: centre, y: centre + 25 }),
    drawn("text", { class: "small", x: centre, y: centre + 43 }),
  ];
  svg.style.setProperty("--bar", `${((2 * Math.PI * foot) / parts) * 0.62}`);
  svg.replaceChildren(layers.shares, layers.moves, layers.band, drawn("g", {}, ...bars), layers.marks, ...texts);
  return { ring, parts, bars, texts, heights: bars.map(() => 0), most: 0, ...layers };
}

// The state of each virtual node: "whole" if all owners answer, "short" if a majority does, otherwise "lost".
function judge(ring, away) {
  const isAway = ring.members.map((member) => away.has(member));
  return ring.owners.map((owners) => {
    const missing = owners.filter((owner) => isAway[owner]).length;
    if (missing === 0) return "whole";
    return 2 * (owners.length - missing) > owners.length ? "short" : "lost";
  });
}

// The order of the states within a sector of the band. Every other sector is reversed, so that equal states of
// neighbours touch.
const orders = [
  ["lost", "short", "whole"],
  ["whole", "short", "lost"],
];

// Draws the band in a few sectors, because the replicas of a node are everywhere on the ring: one arc for each virtual
// node would be noise. In a sector, each state covers its share of the virtual nodes, but never too little to be seen.
function drawBand(states) {
  const sectors = Math.min(sectorsMax, states.length);
  const perSector = states.length / sectors;
  const arcs = [];
  for (let sector = 0; sector < sectors; sector += 1) {
    const here = states.slice(sector * perSector, (sector + 1) * perSector);
    const shares = orders[sector % 2].map((state) => {
      const share = here.filter((other) => other === state).length / here.length;
      return { state, share: share > 0 ? Math.max(shareMin, share) : 0 };
    });
    const sum = shares.reduce((sum, { share }) => sum + share, 0);
    let from = sector;
    for (const { state, share } of shares.filter(({ share }) => share > 0)) {
      const to = from + share / sum;
      if (arcs.at(-1)?.state === state) arcs.at(-1).to = to;
      else arcs.push({ state, from, to });
      from = to;
    }
  }
  const paths = arcs.map(({ state, from, to }) => {
    const d = arc(from / sectors, to / sectors, band.radius);
    return drawn("path", { class: `band ${state}`, d, "stroke-width": band.width });
  });
  known.band.replaceChildren(...paths);
}

// Marks the parts in which the chosen node has replicas. The opacity shows its share of the part's virtual nodes.
function drawShares(chosen) {
  const member = known.ring.members.indexOf(chosen);
  if (member < 0) return known.shares.replaceChildren();
  const perPart = known.ring.owners.length / known.parts;
  const paths = known.bars.map((_, part) => {
    const here = known.ring.owners.slice(part * perPart, (part + 1) * perPart);
    const owned = here.filter((owners) => owners.includes(member)).length;
    const d = arc(part / known.parts, (part + 1) / known.parts, share.radius);
    const made = drawn("path", { class: "share", d, "stroke-width": share.width, "stroke-opacity": (owned / here.length).toFixed(2) });
    made.dataset.node = chosen;
    return made;
  });
  known.shares.replaceChildren(...paths);
}

// Adds up the values of all parts of the ring that share a bar.
function sums(values) {
  const perBar = values.length / known.parts;
  return known.bars.map((_, bar) => values.slice(bar * perBar, (bar + 1) * perBar).reduce((sum, value) => sum + (value ?? 0), 0));
}

// Draws a bar for each part that waits for replicas. The bars shrink as the plan proceeds: `most` is the largest number
// that was seen for a part.
function drawMoves(moves) {
  const isWaiting = moves?.some((left) => left > 0);
  if (!isWaiting) {
    known.most = 0;
    return known.moves.replaceChildren();
  }
  const left = sums(moves);
  known.most = Math.max(known.most, ...left);
  const end = (left) => moving.foot - Math.max(3, (moving.longest * left) / known.most);
  const paths = left.flatMap((left, part) => (left ? [drawn("path", { class: "move", d: spoke((part + 0.5) / known.parts, moving.foot, end(left)) })] : []));
  known.moves.replaceChildren(...paths);
}

function drawLoad(load) {
  const rates = sums(load);
  known.heights = known.heights.map((height, part) => inertia * height + (1 - inertia) * rates[part]);
  // The lower limit keeps the bars low while there are only a few requests.
  const most = Math.max(10 / known.parts, ...known.heights);
  known.ends = known.heights.map((height) => foot + Math.max(1.5, (tallest * height) / most));
  known.bars.forEach((bar, part) => bar.setAttribute("d", spoke((part + 0.5) / known.parts, foot, known.ends[part])));
}

function drawMarks(overview, found) {
  const vnodes = known.ring.owners.length;
  const marks = (overview.hot_keys ?? []).slice(0, 8).map((row, place) => {
    // Put the mark at the end of the bar to which the key's requests belong.
    const [x, y] = at((row.vnode + 0.5) / vnodes, known.ends[Math.floor((row.vnode * known.parts) / vnodes)] + 7);
    const dot = drawn("circle", { class: "hot", cx: x, cy: y, r: place === 0 ? 5 : 3.5 });
    dot.append(drawn("title", {}, `hot key number ${place + 1}, ${count(row.per_second)} requests per second`));
    return dot;
  });
  if (found !== null) {
    const turn = (found.vnode + 0.5) / vnodes;
    const [x, y] = at(turn, rim);
    marks.push(drawn("path", { class: "found", d: spoke(turn, share.radius - 10, rim) }), drawn("circle", { class: "found", cx: x, cy: y, r: 6 }));
  }
  known.marks.replaceChildren(...marks);
}

// Updates the ring. Draws the parts that rarely change only if they have changed. `found` has the owners of a
// looked-up key.
export function draw(svg, overview, chosen, found) {
  if (overview.ring && known?.ring.owners.length !== overview.ring.owners.length) known = build(svg, overview.ring);
  if (known === null) return;
  if (overview.ring && known.ring.epoch !== overview.ring.epoch) {
    // Keep the bars: while virtual nodes move, there is a new version every few seconds.
    known.ring = overview.ring;
    known.missing = known.shown = undefined;
  }
  const away = overview.nodes.filter(isDown).map((node) => node.node);
  if (known.missing !== away.join()) {
    known.missing = away.join();
    known.states = judge(known.ring, new Set(away));
    drawBand(known.states);
  }
  if (known.shown !== chosen) {
    known.shown = chosen;
    drawShares(chosen);
  }
  if (overview !== known.overview) {
    drawLoad(overview.ring_load);
    drawMoves(overview.ring_moves);
  }
  known.overview = overview;
  drawMarks(overview, found);
  const total = overview.operations.reduce((sum, kind) => sum + kind.per_second, 0);
  const kinds = overview.operations.filter((kind) => kind.name === "get" || kind.name === "put");
  const slowest = Math.max(0, ...kinds.map((kind) => kind.p99_us));
  known.texts[0].textContent = count(total);
  known.texts[1].textContent = "requests per second";
  known.texts[2].textContent = slowest > 0 ? `p99 ${time(slowest)}` : "";
}

// The state of the ring as a sentence.
export function words(chosen) {
  if (known === null) return "";
  const all = known.states.length;
  const number = (state) => known.states.filter((other) => other === state).length;
  const [short, lost] = [number("short"), number("lost")];
  const moves = known.most > 0 ? " The bars inside show where replicas still have to move." : "";
  const inside = chosen === null ? moves : ` The band inside shows where ${chosen} has replicas.${moves}`;
  if (lost > 0) return `${count(lost)} of ${count(all)} virtual nodes have lost the majority of their replicas.${inside}`;
  if (short > 0) return `${count(short)} of ${count(all)} virtual nodes lack a replica, but have a majority.${inside}`;
  return `All ${count(all)} virtual nodes have all replicas.${inside || " The bars show where requests go, the dots the hot keys."}`;
}

export function epoch() {
  return known === null ? null : known.ring.epoch;
}
