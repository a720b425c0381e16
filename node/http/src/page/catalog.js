// Shows the list of all tables. The cluster's page has only the largest tables, and a role for single tables may not see that page.

import { tableLink } from "./address.js";
import { kindOf } from "./definition.js";
import { failure } from "./notices.js";
import { ask } from "./requests.js";
import { resume } from "./trail.js";
import { bytes, count, element, table } from "./words.js";

const $ = (id) => document.getElementById(id);

let reading = new AbortController();

// Reads the list, and shows it. With `isForTables`, the role may not see the cluster.
export async function open(isForTables) {
  close();
  const { signal } = reading;
  $("catalog-role").hidden = !isForTables;
  $("catalog").replaceChildren(element("p", "quiet", "Reading\u2026"));
  const made = await ask("v1/tables?size=true", signal).then((answer) => list(answer, isForTables), failure);
  if (signal.aborted) return;
  $("catalog").replaceChildren(made);
  resume();
}

export function close() {
  reading.abort();
  reading = new AbortController();
}

function list({ tables }, isForTables) {
  // Only tables that the role may read have a size. They come first.
  const lacksSize = (row) => row.bytes_estimate === undefined;
  tables.sort((one, other) => lacksSize(one) - lacksSize(other) || one.name.localeCompare(other.name, "en", { numeric: true }));
  return table(
    [
      ["Table", "wide-cell", (row) => tableLink(row.name)],
      ["Kind", "optional", kindOf],
      ["Policy", "optional", (row) => row.policy],
      ["Keys", "number", (row) => count(row.live_keys_estimate)],
      ["Size", "number", (row) => bytes(row.bytes_estimate)],
    ],
    tables,
    isForTables ? "This role has no tables yet." : "There are no tables yet. Create one: `quoit tables create carts --policy siblings`",
  );
}
