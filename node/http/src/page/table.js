// Runs the page of one table: reads its definition, and the items that the address names.
//
// Items are read only when the address changes or the user asks, because reads cost the cluster and count for the table's quota. The
// refresh of each second changes only the facts above the items.
//
// The modules that read items get a `View`: the table's `definition`, the `place` (see address.js), a `signal` that ends their
// requests, and a function `show` that takes the elements to show.

import * as address from "./address.js";
import * as facts from "./definition.js";
import { showItems } from "./items.js";
import { failure, notice } from "./notices.js";
import { showObjects } from "./objects.js";
import { ask, segment } from "./requests.js";
import * as search from "./search.js";
import { resume } from "./trail.js";
import { keyName } from "./values.js";
import { element, visible } from "./words.js";

const $ = (id) => document.getElementById(id);

// What the page shows; null while the page is closed.
let place = null;
// The definition from `/v1`, which needs the right to read the table. Null until it has been read.
let readable = null;
// The last state of the cluster with this table's definition. It needs no right to read the table, and no `[http] data`. It is
// undefined until it has arrived, and null if the role may not see the cluster.
let overview;
let reading = new AbortController();

// Shows a place, and reads its items.
export function open(next) {
  const isSameTable = place?.table === next.table;
  if (!isSameTable) close();
  place = next;
  $("table-name").textContent = visible(place.table);
  search.showPlace(place);
  search.showFields(readable);
  showFacts();
  showTrail();
  if (!isSameTable) {
    scrollTo(0, 0);
    $("table-name").focus({ preventScroll: true });
  } else if (!$("search").contains(document.activeElement)) {
    // The link that had the focus is about to be removed.
    $("items-heading").focus();
  }
  read();
}

// Forgets the table, and stops reading.
export function close() {
  reading.abort();
  place = readable = null;
  overview = undefined;
  $("items").replaceChildren();
}

// Shows a state of the cluster that was requested for the table with this name, or null if the role may not see the cluster.
export function refresh(name, next) {
  if (place === null || place.table !== name) return;
  // A state may be older than the table. So the table counts as dropped only if the previous state had it.
  if (overview?.definition && next?.definition === null) {
    reading.abort();
    readable = null;
    search.showFields(null);
    $("items").replaceChildren(notice("The table was dropped while this page was open."));
    $("items").ariaBusy = "false";
  }
  overview = next;
  showFacts();
}

function showFacts() {
  const isMissing = overview?.definition === null && readable === null;
  $("no-table").hidden = !isMissing;
  $("items-card").hidden = isMissing;
  const { live_keys_estimate, bytes_estimate } = readable ?? {};
  // The state of the cluster has sizes only for the largest tables.
  facts.show(overview?.definition ? { ...overview.definition, live_keys_estimate, bytes_estimate } : readable, overview);
}

// Names what the list shows, with links to the wider lists. The form has the whole of a long key.
function showTrail() {
  const { table, key, sort, prefix } = place;
  const steps = [];
  if (key) steps.push(sort ? address.link({ table, key }, keyName(key)) : keyName(key));
  if (key && sort) steps.push(keyName(sort));
  if (!key && prefix) steps.push(element("span", "", "keys that begin with ", keyName(prefix)));
  $("items-heading").replaceChildren(steps.length > 0 ? address.link({ table }, "Items") : "Items", ...steps.flatMap((step) => [" / ", step]));
}

async function read() {
  reading.abort();
  reading = new AbortController();
  const { signal } = reading;
  const show = (...made) => {
    if (signal.aborted) return;
    $("items").style.minHeight = "";
    $("items").replaceChildren(...made);
    resume();
  };
  $("items").ariaBusy = "true";
  // The page must not become shorter, and jump, while the next items are read.
  $("items").style.minHeight = `${$("items").offsetHeight}px`;
  $("items").replaceChildren(element("p", "quiet", "Reading\u2026"));
  try {
    const definition = readable ?? (await ask(`v1/tables/${segment(place.table)}?size=true`, signal));
    signal.throwIfAborted();
    readable = definition;
    search.showFields(definition);
    showFacts();
    if (definition.volumes) show(notice("This table holds the blocks of volumes, which cannot be listed as items. `quoit volume list` shows the volumes."));
    else await (definition.bucket ? showObjects : showItems)({ definition, place, signal, show });
  } catch (error) {
    show(failure(error));
    if (!signal.aborted) showFacts();
  }
  if (signal.aborted) return;
  // The values may have made the rows higher.
  resume();
  $("items").ariaBusy = "false";
}

search.begin((fields) => {
  const target = address.of({ table: place.table, ...fields });
  if (target === location.hash) read();
  else location.hash = target;
});
$("read-again").addEventListener("click", () => {
  readable = null;
  read();
});
