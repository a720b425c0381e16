// Reads one page of a table's keys, and shows each key with the beginning of its value.

import { link } from "./address.js";
import { ofField, ofText } from "./encoding.js";
import { failure, notice } from "./notices.js";
import { Problem, lines, pause, query, reason, repetitionsMax, request, segment } from "./requests.js";
import { backwards, onwards } from "./trail.js";
import { keyName } from "./values.js";
import { element, nothing, table, visible } from "./words.js";

// Number of rows of a page.
export const pageSize = 25;
// Maximum number of values that are read at once. A browser has six connections to a node, and the refresh needs one.
const readsMax = 4;

// Shows the page of keys that `place` names, by calling `show` with its elements. The values are filled in afterwards: `summary`
// reads the value of a key, and returns an element.
export async function showKeys({ definition, place, signal, show }, summary) {
  const { found, last } = await readKeys(place, pageSize, signal);
  const rows = found.map((line) => ({ key: ofField(line, "key"), sort: ofField(line, "sort"), cell: element("div", "", "\u2026") }));
  const first = { table: place.table, prefix: place.prefix };
  const after = last.cursor ? { ...first, cursor: ofText(last.cursor) } : null;
  // A listing that fails midway has a cursor too, so the next page continues it.
  const next = after && (last.problem || (await mayHaveKeys(after, signal))) ? after : null;
  const ending = last.problem ? [failure(new Problem(last.problem))] : rows.length === 0 ? [notice(emptiness(definition, place))] : [];
  const order = definition.ordered && !definition.bucket ? "Keys ascend." : "Keys are in the order of the ring.";
  show(...(rows.length > 0 ? [keyTable(definition, place, rows)] : []), ...ending, pager(place.cursor ? first : null, next, rows.length > 1 ? order : ""));
  const waiting = rows.values();
  const readOn = async () => {
    for (const row of waiting) {
      if (signal.aborted) return;
      row.cell.replaceChildren(await summary(row).catch(unread));
    }
  };
  await Promise.all(Array.from({ length: readsMax }, readOn));
}

// Reads up to `limit` keys from a place on. Returns their lines, and the last line, which may have a cursor and a problem.
async function readKeys(place, limit, signal) {
  const found = [];
  let { cursor } = place;
  for (let repetitions = 0; ; repetitions += 1) {
    const parameters = query({ limit: limit - found.length, prefix: place.prefix, cursor });
    let last = {};
    for await (const { line } of lines(await request(`v1/tables/${segment(place.table)}/keys${parameters}`, { signal }))) {
      last = line;
      if (!line.problem) found.push(line);
    }
    if (!last.problem || new Problem(last.problem).kind !== "throttled" || repetitions === repetitionsMax) return { found, last };
    cursor = ofText(last.cursor);
    await pause(signal);
  }
}

// A full page has a cursor also if no key follows.
const mayHaveKeys = (place, signal) => readKeys(place, 1, signal).then(({ last }) => last.cursor !== undefined, () => true);

function emptiness(definition, place) {
  if (place.cursor) return "There are no more keys.";
  if (place.prefix) return "No key begins with this prefix.";
  return definition.bucket ? "The bucket is empty." : "The table is empty.";
}

function unread(error) {
  if (error.kind === "absent") return element("span", "quiet", "no value any more");
  return element("span", "wrong", visible(reason(error)).replaceAll("`", ""));
}

function keyTable({ schema, bucket }, place, rows) {
  const linkTo = (name, key, sort) => link({ table: place.table, key, sort }, keyName(name));
  const sortColumn = [visible(schema?.sort ?? "Sort key"), "key-cell", ({ key, sort }) => (sort ? linkTo(sort, key, sort) : nothing)];
  const columns = [
    [visible(schema?.key ?? "Key"), "key-cell", ({ key }) => linkTo(key, key)],
    ...(rows.some((row) => row.sort) ? [sortColumn] : []),
    [bucket ? "Object" : schema ? "Other attributes" : "Value", "value-cell", (row) => row.cell],
  ];
  return element("div", "rows", table(columns, rows, ""));
}

// The links below a list: to the place `first`, to the previous page, and to the place `next`. Each place may be null.
export function pager(first, next, remark) {
  const links = [first && link(first, "First page"), first && backwards(element("a", "", "Previous page")), next && onwards(link(next, "Next page"))];
  return element("p", "pager", element("span", "quiet", remark), ...links.filter(Boolean));
}
