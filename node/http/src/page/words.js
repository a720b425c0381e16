// Formats numbers and makes elements. Everything that comes from the cluster becomes text, never markup.

import { hexOf, ofField } from "./encoding.js";

const plain = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const natural = new Intl.Collator("en", { numeric: true });

export const nothing = "\u2013";

export function count(number) {
  if (number === null || number === undefined) return nothing;
  return number < 100_000 ? plain.format(number) : short.format(number);
}

// A number of requests per second. Only small numbers keep their decimal.
export const rate = (perSecond) => count(perSecond >= 10 ? Math.round(perSecond) : perSecond);

// A number with its noun: "1 node", "2 nodes".
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

// Adds up a figure of rows. Rows that lack the figure count as 0.
export const sum = (rows, figureOf) => rows.reduce((all, row) => all + (figureOf(row) ?? 0), 0);

// Groups rows by a name. Returns pairs of a name and its rows, in which "r2" comes before "r10".
export function grouped(rows, nameOf) {
  const groups = new Map(rows.map((row) => [nameOf(row), []]));
  for (const row of rows) groups.get(nameOf(row)).push(row);
  return [...groups].sort(([one], [other]) => natural.compare(one, other));
}

export function bytes(number) {
  if (number === null || number === undefined) return nothing;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (number >= 1023.5 && unit < units.length - 1) {
    number /= 1024;
    unit += 1;
  }
  return `${number.toFixed(unit === 0 || number >= 99.95 ? 0 : 1)} ${units[unit]}`;
}

// Formats a time in microseconds.
export function time(micros) {
  if (!micros) return nothing;
  if (micros < 1_000) return `${micros}\u00a0\u00b5s`;
  if (micros < 10_000) return `${(micros / 1_000).toFixed(2)}\u00a0ms`;
  if (micros < 1_000_000) return `${Math.round(micros / 1_000)}\u00a0ms`;
  return `${(micros / 1_000_000).toFixed(1)}\u00a0s`;
}

export function age(milliseconds) {
  if (milliseconds === null || milliseconds === undefined) return nothing;
  const seconds = Math.floor(milliseconds / 1_000);
  const [days, hours, minutes] = [Math.floor(seconds / 86_400), Math.floor(seconds / 3_600) % 24, Math.floor(seconds / 60) % 60];
  // The second unit is left out if its number is 0.
  const text = (...parts) => parts.slice(0, parts[2] === 0 ? 2 : 4).join("\u00a0");
  if (days) return text(days, "d", hours, "h");
  if (hours) return text(hours, "h", minutes, "min");
  if (minutes) return text(minutes, "min", seconds % 60, "s");
  return text(seconds, "s");
}

export function percent(part, whole) {
  return part === null || part === undefined ? nothing : `${((100 * part) / whole).toFixed(whole > 100 ? 1 : 0)} %`;
}

// The key of a row as text. Bytes that are not valid UTF-8 are shown in hexadecimal.
export function key(row) {
  const part = (name) => {
    if (row[name] !== undefined) return row[name];
    if (row[`${name}_base64`] === undefined) return null;
    return `0x${hexOf(ofField(row, name))}`;
  };
  const sort = part("sort");
  const whole = sort === null ? part("key") : `${part("key")} / ${sort}`;
  return visible(whole) + (row.is_cut ? "\u2026" : "");
}

// Invisible characters that belong to the spelling of ordinary text. Between Latin letters, they would make two keys look the same.
const spelling = new RegExp(
  [
    // The joiners of Persian, and of the scripts of India.
    /(?<=(?![\p{sc=Latin}\p{sc=Greek}\p{sc=Cyrillic}])\p{L}\p{M}*)[\u200c\u200d]/u,
    // The marks of direction beside letters that are written from the right, and the Arabic signs of numbers.
    /(?<=[\p{scx=Arabic}\p{scx=Hebrew}]\p{P}?)[\u061c\u200e\u200f]|[\u061c\u200e\u200f](?=[\p{scx=Arabic}\p{scx=Hebrew}])|[\u0600-\u0605\u06dd]/u,
    // Emoji of several parts, and the flags of regions.
    /(?<=\p{Extended_Pictographic}[\ufe0f\p{Emoji_Modifier}]?)\u200d(?=\p{Extended_Pictographic})|\u{1f3f4}[\u{e0061}-\u{e007a}]{4,6}\u{e007f}/u,
  ].map((part) => part.source).join("|") + /|([\p{C}\p{Zl}\p{Zp}])/u.source,
  "gu",
);

// Shows other invisible characters, and those that reverse the direction of text, by their code points.
export const visible = (text) => text.replace(spelling, (found, other) => (other ? `\\u{${other.codePointAt(0).toString(16)}}` : found));

// Makes an HTML element with a class. Children are elements or text.
export function element(tag, name, ...children) {
  const made = document.createElement(tag);
  if (name) made.className = name;
  made.append(...children.map((child) => (child instanceof Node ? child : String(child))));
  return made;
}

// Replaces the content of the box with this id, unless it has the keyboard's focus or is being clicked: the row under the pointer
// must not change. Equal content stays too, so that selected text remains selected.
export function fill(id, ...made) {
  const box = document.getElementById(id);
  const isEqual = made.length === box.children.length && made.every((child, at) => child.isEqualNode(box.children[at]));
  if (!isEqual && !box.matches(":active, :has(:focus-visible)")) box.replaceChildren(...made);
}

// Gives a box these children, and keeps each node that can stay. So a command remains selected while a time beside it counts on.
// A child with `data-key` keeps its node also if others come or go before it. Nodes that stay keep their listeners.
export function update(box, ...children) {
  const made = children.map((child) => (child instanceof Node ? child : new Text(child)));
  const keyOf = (node) => node?.dataset?.key;
  const keys = new Set(made.map(keyOf));
  for (const old of [...box.children]) if (keyOf(old) !== undefined && !keys.has(keyOf(old))) old.remove();
  for (const [at, child] of made.entries()) {
    const old = box.childNodes[at];
    if (old === undefined || keyOf(old) !== keyOf(child)) box.insertBefore(child, old ?? null);
    else if (old instanceof Text && child instanceof Text) updateText(old, child.data);
    else if (tagOf(old) === tagOf(child)) update(old, ...child.childNodes);
    else old.replaceWith(child);
  }
  while (box.childNodes.length > made.length) box.lastChild.remove();
}

const tagOf = (node) => JSON.stringify([node.nodeName, ...Array.from(node.attributes ?? [], ({ name, value }) => [name, value])]);

// Replaces only the part of a text that differs, because a selection within a replaced part is lost.
function updateText(node, text) {
  const old = node.data;
  if (old === text) return;
  const shorter = Math.min(old.length, text.length);
  let start = 0;
  while (start < shorter && old[start] === text[start]) start += 1;
  let end = 0;
  while (start + end < shorter && old.at(-1 - end) === text.at(-1 - end)) end += 1;
  node.replaceData(start, old.length - start - end, text.slice(start, text.length - end));
}

// Makes the children of a description list from pairs of a name and a value.
export const pairs = (all) => all.map(([name, value]) => element("div", "", element("dt", "", name), element("dd", "", value)));

export function drawn(tag, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

// A bar that is filled to a share from 0 to 1.
export function meter(share) {
  const filled = element("i");
  filled.style.width = `${(100 * share).toFixed(1)}%`;
  return element("span", "meter", filled);
}

// The tone of each node, by its id.
let tones = new Map();

// Whether a node is down: neither this node nor another one reaches it. Without an answer here alone, it still serves
// requests of others.
export const isDown = (node) => node.state === "down";

// Notes the state of each node, for `toneOf` and `dot`.
export function learn({ nodes, problems }) {
  const named = new Set(problems.flatMap((problem) => problem.nodes));
  const tone = (node) => (isDown(node) ? "bad" : node.state !== "serving" || named.has(node.node) ? "warn" : "good");
  tones = new Map(nodes.map((node) => [node.node, tone(node)]));
}

// "bad" for a node that is down, "warn" for a node with any other problem, otherwise "good".
export const toneOf = (id) => tones.get(id) ?? "good";

// A mark in the colour and form of a node's state.
export function dot(id) {
  const made = element("span", `dot ${toneOf(id)}`);
  made.title = toneOf(id) === "bad" ? `${id} is down` : id;
  return made;
}

// Lists names: "n1, n2 and n3".
export function names(list) {
  return list.length < 2 ? list.join() : `${list.slice(0, -1).join(", ")} and ${list.at(-1)}`;
}

// Shows text between backquotes as a command.
export function withCommands(text) {
  return text.split("`").map((part, at) => (at % 2 ? element("code", "", part) : part));
}

// Makes a table. Each column is [heading, class, function from a row to a cell]. `empty` is the text for no rows; it
// may contain commands between backquotes.
export function table(columns, rows, empty) {
  if (rows.length === 0) return element("p", "quiet", ...withCommands(empty));
  const head = element("tr", "", ...columns.map(([heading, name]) => element("th", name, heading)));
  // On a phone, the cells of a wide table stand below each other, each with its heading.
  const labelled = (made, heading) => {
    made.dataset.heading = heading;
    return made;
  };
  const body = rows.map((row) => element("tr", "", ...columns.map(([heading, name, cell]) => labelled(element("td", name, cell(row)), heading))));
  return element("table", "", element("thead", "", head), element("tbody", "", ...body));
}
