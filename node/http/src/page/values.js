// Makes the elements for keys and values: short ones for lists, and whole ones with siblings side by side.
//
// A value is never interpreted. It is shown as the text that it is, in hexadecimal, or as the attributes of an item.

import { hexOf, ofField, textOf } from "./encoding.js";
import { bytes, count, element, table, visible } from "./words.js";

// Maximum length of a key or a value in a list, in letters.
const previewLengthMax = 160;
// Maximum number of siblings in a row of a list.
const previewsMax = 3;
// Number of letters of a text, and of bytes of a binary value, that are shown at first. Browsers lay out long texts slowly.
const textLengthFirst = 8_192;
const dumpBytesFirst = 1_024;
// Factor by which each click on "Show more" lengthens a value.
const growth = 8;
// Number of bytes in a line of a binary value. Such a line fits on a phone.
const dumpWidth = 8;

const cut = (text, length) => (text.length > length ? `${start(text, length)}\u2026` : text);

// The beginning of a text. It does not end within a surrogate pair, an emoji of several parts, or a line end of Windows.
const start = (text, length) => (text.length > length ? text.slice(0, length).replace(/[\r\u200d]?[\ud800-\udbff]?$/, "") : text);

// A time in milliseconds since 1970. It is in UTC, so that people who share a link see the same.
export const moment = (milliseconds) => new Date(milliseconds).toISOString().replace("T", " ").replace(/(\.000)?Z/, " UTC");

// A key, or the beginning of a long key. Bytes that are not valid UTF-8 are shown in hexadecimal.
export function keyName(key) {
  const text = textOf(key);
  if (text !== null) return element("span", "key", visible(cut(text, previewLengthMax)));
  return Object.assign(element("span", "key binary", cut(`0x${hexOf(key)}`, previewLengthMax)), { title: "bytes, in hexadecimal" });
}

// The text of a value; null if the value is binary. Numbers in binary form are often valid UTF-8, but have control characters.
function readable(value) {
  const text = textOf(value);
  return text === null || /[\0-\x08\x0e-\x1a]/.test(text) ? null : text;
}

// The beginnings of a key's siblings, side by side, for a row of a list.
export function previews(siblings, schema) {
  const shown = siblings.slice(0, previewsMax).map((sibling) => preview(sibling, schema));
  const expiries = siblings.map((sibling) => sibling.expires_ms).filter((time) => time !== undefined);
  const notes = [
    ...(siblings.length > 1 ? [`${count(siblings.length)} siblings`] : []),
    ...(expiries.length > 0 ? [`${siblings.length > 1 ? "the earliest expiry is" : "expires"} ${moment(Math.min(...expiries))}`] : []),
  ];
  return element("div", "", element("div", "previews", ...shown), ...(notes.length > 0 ? [element("p", "quiet", notes.join("; "))] : []));
}

function preview(sibling, schema) {
  const shown = (name, text) => element("code", name, visible(cut(text, previewLengthMax)));
  if (sibling.item) {
    // The row has the key attributes in its own columns.
    const others = attributes(sibling.item, schema).filter(([name]) => !keyAttributes(schema).includes(name));
    return others.length > 0 ? shown("", members(others)) : element("span", "quiet", "only the key");
  }
  const value = ofField(sibling, "value");
  if (value.length === 0) return element("span", "quiet", "empty");
  const text = readable(value);
  if (text === null) return shown("binary", `0x${hexOf(value.subarray(0, previewLengthMax))}`);
  return shown("", cut(text, previewLengthMax).replace(/[\t\r\n]\s*/g, " "));
}

// The whole values of a key, side by side, from the answer to a read.
export function siblingsOf({ siblings, partial }, schema) {
  const all = siblings.map((sibling, at) => {
    const value = ofField(sibling, "value");
    const facts = [
      ...(value ? [bytes(value.length)] : []),
      `written ${moment(sibling.written_ms)}`,
      ...(sibling.expires_ms === undefined ? [] : [`expires ${moment(sibling.expires_ms)}`]),
    ];
    const heading = siblings.length > 1 ? [element("h4", "", `Sibling ${at + 1} of ${siblings.length}`)] : [];
    const times = element("p", "quiet facts-line", ...facts.map((fact) => element("span", "", fact)));
    return element("section", "sibling", ...heading, times, value ? content(value) : item(sibling.item, schema));
  });
  const warning = partial ? [element("p", "notice wrong", "The key has more siblings than fit into one answer. These are the oldest.")] : [];
  return element("div", "", ...warning, element("div", "siblings", ...all));
}

// Bytes as text if they are text, and otherwise in hexadecimal.
export function content(value) {
  if (value.length === 0) return element("p", "quiet", "The value is empty.");
  const text = readable(value);
  if (text === null) return growing("value dump", value.length, dumpBytesFirst, (length) => dump(value.subarray(0, length)));
  return longText(text, "value");
}

function longText(text, name) {
  return growing(name, text.length, textLengthFirst, (length) => start(text, length).replace(/[^\t\r\n]+|\r(?!\n)/g, visible));
}

// Shows the first part of something that has this `length`, and more with each click. `textUpTo` makes the text of a part.
function growing(name, length, lengthFirst, textUpTo) {
  const box = element("pre", name);
  const more = element("button", "plain more");
  let shown = lengthFirst;
  const show = () => {
    box.textContent = textUpTo(shown);
    more.textContent = `Show more (${Math.floor((100 * shown) / length) || "under 1"}\u00a0% shown)`;
    more.hidden = shown >= length;
  };
  more.addEventListener("click", () => {
    shown *= growth;
    show();
    // The button may be gone, and the keyboard must be able to scroll the text.
    box.tabIndex = 0;
    if (more.hidden) box.focus({ preventScroll: true });
  });
  show();
  return element("div", "", box, ...(more.hidden ? [] : [more]));
}

// Lines with an offset, bytes in hexadecimal, and the same bytes in ASCII.
function dump(value) {
  const lines = [];
  const letter = (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".");
  for (let at = 0; at < value.length; at += dumpWidth) {
    const part = value.subarray(at, at + dumpWidth);
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hexOf(part, " ").padEnd(3 * dumpWidth)} ${Array.from(part, letter).join("")}`);
  }
  return lines.join("\n");
}

// The names of a schema's key attributes. The schema has each with its type, such as "id:S".
const keyAttributes = (schema) => [schema.key, schema.sort].filter(Boolean).map((text) => text.slice(0, -2));

// The attributes of an item as pairs of a name and a typed value. The key attributes come first.
function attributes(all, schema) {
  const keys = keyAttributes(schema);
  return [...keys.map((name) => [name, all[name]]), ...Object.entries(all).filter(([name]) => !keys.includes(name))];
}

function item(all, schema) {
  return table(
    [
      ["Attribute", "attribute", ([name]) => element("code", "", visible(cut(name, previewLengthMax)))],
      ["Type", "type", ([, typed]) => Object.keys(typed)[0]],
      ["Value", "content", ([, typed]) => longText(typed.S ?? written(typed), "")],
    ],
    attributes(all, schema),
    "",
  );
}

const members = (entries) => entries.map(([name, typed]) => `${name}: ${written(typed)}`).join(", ");

// A value in DynamoDB JSON without its types. Numbers stay text, because they have more digits than those of JavaScript. Binary
// values stay in base64, in which keys are typed too.
function written(typed) {
  const [[type, value]] = Object.entries(typed);
  if (type === "S") return JSON.stringify(value);
  if (type === "NULL") return "null";
  if (type === "M") return `{${members(Object.entries(value))}}`;
  if (type === "L") return `[${value.map(written).join(", ")}]`;
  if (Array.isArray(value)) return `{${value.map((member) => written({ [type[0]]: member })).join(", ")}}`;
  return String(value);
}
