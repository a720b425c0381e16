// Requests the state of the cluster from this node once a second, and shows the view that the address names: the cluster, the list of
// all tables, or a table's page.

import * as address from "./address.js";
import * as catalog from "./catalog.js";
import * as chart from "./chart.js";
import * as details from "./details.js";
import { ofText } from "./encoding.js";
import { showFigures, showProblems, showVerdict } from "./figures.js";
import * as lookup from "./lookup.js";
import * as nodes from "./nodes.js";
import * as plan from "./plan.js";
import { ask, hasToken, isToken, onUnauthorized, query, reason, useToken } from "./requests.js";
import * as ring from "./ring.js";
import * as jobs from "./jobs.js";
import * as tablePage from "./table.js";
import * as tracking from "./tracking.js";
import * as trail from "./trail.js";
import { age, bytes, count, dot, element, fill, grouped, key, learn, meter, rate, sum, table, time, update, visible } from "./words.js";

// Times are in milliseconds.
const refreshInterval = 1_000;
// A hidden tab continues, because its title shows the number of problems.
const refreshIntervalHidden = 5_000;
const $ = (id) => document.getElementById(id);

let place = address.current();
let chosen = null;
let needsToken = false;
// Whether the node has said that the role may not see the cluster.
let isRefused = false;
// How often the page has forgotten the cluster. An answer from before that belongs to another token.
let sessions = 0;
let isLost = false;
let last = null;
let lastAt = 0;
let timer = null;
let isAsking = false;
let found = null;

// Shows what the address names.
function navigate() {
  trail.arrive();
  place = address.current();
  chosen = place.node ?? null;
  needsToken = false;
  arrange();
  if (place.table === undefined) tablePage.close();
  else tablePage.open(place);
  if (view() === "catalog-page") openCatalog();
  else catalog.close();
  if (last !== null) show(last);
  if (view() === "main") trail.resume();
  turn();
}

// The id of the element that is shown below the header; null before the first answer.
function view() {
  if (needsToken) return "token-form";
  if (place.table !== undefined) return "table-page";
  if (place.isList || isRefused) return "catalog-page";
  return last === null ? null : "main";
}

function arrange() {
  for (const id of ["token-form", "table-page", "catalog-page", "main"]) $(id).hidden = id !== view();
  $("account").hidden = !hasToken();
  $("change-token").hidden = needsToken;
  showVerdict(last?.problems, isLost);
  const problems = isLost ? "!" : last?.problems.length;
  document.title = `${problems ? `(${problems}) ` : ""}${place.table === undefined ? "" : `${visible(place.table)} \u2013 `}Quoit`;
}

function openCatalog() {
  catalog.open(isRefused);
  scrollTo(0, 0);
  $("catalog-name").focus({ preventScroll: true });
}

async function turn() {
  clearTimeout(timer);
  timer = null;
  if (isAsking || needsToken) return;
  // The node notes each refusal in its audit log, so a refused request is not repeated.
  if (isRefused) {
    live("off", "no live figures for this role");
    tablePage.refresh(place.table, null);
    return;
  }
  isAsking = true;
  const name = place.table;
  const session = sessions;
  try {
    const answer = await ask(`ui/cluster.json${query({ ring: ring.epoch() ?? undefined, table: name && ofText(name) })}`);
    if (session === sessions) onOverview(name, answer);
  } catch (error) {
    if (session === sessions) onFailure(error);
  } finally {
    isAsking = false;
  }
  // The address or the token may have changed meanwhile.
  if (name !== place.table || isRefused || session !== sessions) turn();
  else timer = setTimeout(turn, document.hidden ? refreshIntervalHidden : refreshInterval);
}

function onOverview(name, overview) {
  last = overview;
  lastAt = Date.now();
  live("live", "live");
  show(last);
  tablePage.refresh(name, last);
}

function onFailure(error) {
  if (error.kind === "forbidden") onRefusal();
  else live("lost", reason(error) + (lastAt ? `, as it was ${age(Date.now() - lastAt)} ago` : ""));
}

// A role for single tables may not see the cluster. It gets the list of tables instead.
function onRefusal() {
  isRefused = true;
  forgetCluster();
  arrange();
  if (view() === "catalog-page") openCatalog();
}

function forgetCluster() {
  last = null;
  lastAt = 0;
  found = null;
  sessions += 1;
  $("cluster").textContent = $("asked").textContent = "";
}

function live(state, words) {
  isLost = state === "lost";
  $("live").dataset.state = state;
  // The page keeps showing the last state, greyed out.
  for (const id of ["main", "definition", "usage", "derived"]) $(id).classList.toggle("stale", isLost);
  $("live").textContent = words;
  arrange();
}

function askForToken(detail) {
  needsToken = true;
  forgetCluster();
  tablePage.close();
  catalog.close();
  $("token-detail").textContent = detail;
  live("waiting", "waiting for a token");
  $("token").focus();
}

function show(overview) {
  learn(overview);
  update($("cluster"), `cluster ${overview.cluster.slice(0, 8)}, record ${overview.epoch}`);
  $("asked").textContent = `Shown by ${overview.asked}, which asks all members of the cluster once a second.`;
  showProblems(overview, choose);
  plan.show(overview, lastAt);
  showFigures(overview);
  chart.draw($("history"), overview.history, lastAt);
  nodes.show(overview, chosen, (id) => choose(id === chosen ? null : id));
  ring.draw($("ring"), overview, chosen, found);
  $("ring-words").textContent = ring.words(chosen);
  details.show(overview.nodes.find((node) => node.node === chosen));
  showTables(overview);
  tracking.show(overview);
  jobs.show(overview);
  lookup.offer(overview.tables);
  lookup.showOwners(found, overview.nodes);
  showKeys(overview);
  showRepair(overview);
}

// Shows the details of a node, or of none with null.
function choose(id) {
  const before = chosen;
  chosen = id;
  window.history.replaceState(null, "", id === null ? location.pathname : `#${id}`);
  if (last !== null) show(last);
  nodes.reveal(id ?? before);
}

function showTables(overview) {
  const { tables, table_count: all } = overview;
  $("tables-heading").textContent = tables.length < all ? `Tables: the largest ${count(tables.length)} of ${count(all)}` : "Tables";
  const largest = Math.max(1, ...tables.map((row) => row.bytes_estimate ?? 0));
  fill(
    "tables",
    table(
      [
        ["Table", "wide-cell", (row) => address.tableLink(row.table)],
        ["Keys", "number", (row) => count(row.live_keys_estimate)],
        ["Size", "number", (row) => bytes(row.bytes_estimate)],
        ["", "optional", (row) => meter((row.bytes_estimate ?? 0) / largest)],
        ["Reads/s", "number optional", (row) => rate(row.reads_per_second)],
        ["Writes/s", "number optional", (row) => rate(row.writes_per_second)],
        // The text names datacenters with other numbers. It is absent if datacenters count as one.
        ["Replicas", "number optional", (row) => row.replicas ?? row.n],
      ],
      tables,
      "There are no tables yet. Create one: `quoit tables create carts --policy siblings`",
    ),
  );
}

// The names of the first nodes, and the number of the others.
function shortList(nodes) {
  const surplus = nodes.length - 3;
  return nodes.slice(0, 3).join(" ") + (surplus > 0 ? ` +${surplus}` : "");
}

function showKeys(overview) {
  // The node leaves the lists out, because they have keys of any table.
  if (overview.hot_keys === null) {
    for (const id of ["hot-keys", "slow-keys", "large-sets", "large-partitions", "dead-rows"]) fill(id, element("p", "quiet", "This role may not see keys. That needs the role read-only for all tables."));
    return;
  }
  const name = (row) => {
    // Only the beginning of a long key is known here, so it cannot be looked up.
    const made = element(row.is_cut ? "span" : "button", "key", key(row));
    made.title = row.is_cut ? key(row) : `${key(row)}; click to find its nodes`;
    if (!row.is_cut) made.addEventListener("click", () => lookUp(row));
    return made;
  };
  fill(
    "hot-keys",
    table(
      [
        ["Key", "wide-cell", name],
        ["Table", "short-cell", (row) => address.tableLink(row.table)],
        ["At least/s", "number", (row) => count(row.per_second)],
        ["Writes/s", "number optional", (row) => count(row.writes_per_second)],
        ["By", "optional", (row) => shortList(row.nodes)],
      ],
      overview.hot_keys.slice(0, 10),
      "No key is requested often.",
    ),
  );
  fill(
    "large-sets",
    table(
      [
        ["Key", "wide-cell", name],
        ["Table", "short-cell", (row) => address.tableLink(row.table)],
        ["Values", "number", (row) => count(row.siblings)],
        ["Bytes", "number", (row) => bytes(row.bytes)],
        ["Seen", "number optional", (row) => `${age(row.age_ms)} ago`],
      ],
      overview.large_sets.slice(0, 10),
      "No recently requested key has several values.",
    ),
  );
  showSlowKeys(overview, name);
  showPartitions(overview, name);
}

function showPartitions(overview, name) {
  // The table has no item under the key of an index.
  const partition = (row) => (row.is_export ? "(all)" : row.index === null ? name(row) : element("span", "key", key(row)));
  const place = [
    ["Partition", "wide-cell", partition],
    ["Table", "short-cell", (row) => element("span", "", address.tableLink(row.table), row.index === null ? "" : `, index ${row.index}`)],
  ];
  fill(
    "large-partitions",
    table(
      [...place, ["Rows", "number", (row) => count(row.rows)], ["Bytes", "number", (row) => bytes(row.bytes)]],
      overview.large_partitions.slice(0, 10),
      "No partition is known to have 1,000 rows or 1 MB.",
    ),
  );
  fill(
    "dead-rows",
    table(
      [...place, ["Dead rows", "number", (row) => count(row.dead_rows)], ["Read", "number optional", (row) => `${age(row.age_ms)} ago`]],
      overview.dead_row_reads.slice(0, 10),
      "No read has passed 500 deleted or expired rows.",
    ),
  );
}

function showSlowKeys(overview, name) {
  fill(
    "slow-keys",
    table(
      [
        ["Key", "wide-cell", name],
        ["Table", "short-cell", (row) => address.tableLink(row.table)],
        ["", "optional", (row) => row.operation],
        ["Took", "number", (row) => time(row.took_us)],
        ["Ended", "number optional", (row) => `${age(row.age_ms)} ago`],
        ["By", "", (row) => row.node],
      ],
      overview.slow_keys.slice(0, 10),
      "No request took 10 ms or longer.",
    ),
  );
}

function showRepair(overview) {
  const named = (name) => element("span", "", dot(name), name);
  // Nearly every member keeps hints for a node that is down, so one row adds them up.
  const hints = grouped(overview.hints, (row) => `${row.for} ${row.as}`).map(([, rows]) => {
    const perSecond = sum(rows, (row) => row.keys_per_second);
    return {
      what: rows[0].as === "data" ? "writes kept as a fallback" : "hints",
      by: rows.map((row) => row.kept_by),
      with: rows[0].for,
      keys: sum(rows, (row) => row.keys),
      bytes: sum(rows, (row) => row.bytes),
      progress: perSecond ? `${count(perSecond)}/s` : `waiting for ${age(Math.max(...rows.map((row) => row.oldest_ms)))}`,
    };
  });
  const exchanges = overview.exchanges.map((row) => ({
    what: "comparison",
    by: [row.node],
    with: row.peer,
    keys: row.keys,
    bytes: row.bytes,
    progress: row.vnodes === null ? row.failure : `${count(row.vnodes - row.left)} of ${count(row.vnodes)} vnodes`,
  }));
  fill(
    "repair",
    table(
      [
        ["What", "words", (row) => row.what],
        ["By", "", (row) => shortList(row.by)],
        ["With", "", (row) => named(row.with)],
        ["Keys", "number", (row) => count(row.keys)],
        ["Bytes", "number optional", (row) => bytes(row.bytes)],
        ["Progress", "number words", (row) => row.progress],
      ],
      [...hints, ...exchanges],
      "No hints are waiting, and no comparison is running.",
    ),
  );
}

$("token-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const token = $("token").value.trim();
  if (!isToken(token)) {
    $("token-detail").textContent = "This is no token. A token has only letters from A to Z, digits and plain signs: check for quotes and spaces.";
    return;
  }
  useToken(token);
  $("token").value = "";
  // The new token may have another role.
  isRefused = false;
  forgetCluster();
  live("waiting", "connecting");
  navigate();
});
onUnauthorized(askForToken);
document.addEventListener("click", (event) => {
  if (event.target.matches(".other-token")) askForToken("");
});
$("sign-out").addEventListener("click", () => {
  useToken(null);
  // Hidden parts of the page still have what the token could read.
  location.reload();
});
window.addEventListener("hashchange", navigate);
const lookUp = lookup.begin((owners) => {
  found = owners;
  if (last !== null) show(last);
});
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && timer !== null) turn();
});
$("close").addEventListener("click", () => choose(null));
$("history").addEventListener("pointermove", (event) => {
  $("reading").textContent = chart.read($("history"), event.offsetX);
});
$("history").addEventListener("pointerleave", () => ($("reading").textContent = ""));
new ResizeObserver(() => chart.redraw($("history"))).observe($("history"));
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && chosen !== null) choose(null);
});
navigate();
