// Requests the state of the cluster from this node once a second, and shows it.

import * as chart from "./chart.js";
import * as details from "./details.js";
import { showFigures, showProblems } from "./figures.js";
import * as lookup from "./lookup.js";
import * as nodes from "./nodes.js";
import * as plan from "./plan.js";
import * as ring from "./ring.js";
import * as jobs from "./jobs.js";
import * as tracking from "./tracking.js";
import { age, bytes, count, dot, element, grouped, key, learn, meter, sum, table, time } from "./words.js";

// Times are in milliseconds.
const refreshInterval = 1_000;
// A hidden tab continues, because its title shows the number of problems.
const refreshIntervalHidden = 5_000;
const requestTimeout = 6_000;
const $ = (id) => document.getElementById(id);

let token = sessionStorage.getItem("quoit-token");
let chosen = location.hash.slice(1) || null;
let last = null;
let lastAt = 0;
let timer = null;
let isAsking = false;
let found = null;

// Requests a document from this node. Returns null, and shows the form for a token, if the node requires one.
async function ask(address) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const answer = await fetch(address, { headers, cache: "no-store", signal: AbortSignal.timeout(requestTimeout) });
  if (answer.status === 401) {
    const problem = await answer.json().catch(() => ({}));
    askForToken(problem.detail ?? "");
    return null;
  }
  if (!answer.ok) {
    const problem = await answer.json().catch(() => ({}));
    throw new Error(problem.detail ?? `the node answers ${answer.status}`);
  }
  return answer.json();
}

async function turn() {
  clearTimeout(timer);
  timer = null;
  if (isAsking) return;
  isAsking = true;
  try {
    const known = ring.epoch();
    const overview = await ask(known === null ? "ui/cluster.json" : `ui/cluster.json?ring=${known}`);
    if (overview === null) return;
    $("token-form").hidden = true;
    $("main").hidden = false;
    last = overview;
    lastAt = Date.now();
    show(overview);
    live("live", "live");
  } catch (error) {
    const since = lastAt ? `, as it was ${age(Date.now() - lastAt)} ago` : "";
    const why = error instanceof TypeError || error.name === "TimeoutError" ? "the node does not answer" : error.message;
    live("lost", why + since);
    document.title = "(!) Quoit";
  } finally {
    isAsking = false;
  }
  timer = setTimeout(turn, document.hidden ? refreshIntervalHidden : refreshInterval);
}

function live(state, words) {
  $("live").dataset.state = state;
  // The page keeps showing the last state, greyed out.
  $("main").classList.toggle("stale", state === "lost");
  $("live").textContent = words;
}

function askForToken(detail) {
  $("main").hidden = true;
  $("token-form").hidden = false;
  $("token-detail").textContent = token ? "This node does not accept the token." : detail;
  live("waiting", "waiting for a token");
}

function show(overview) {
  learn(overview);
  $("cluster").textContent = `cluster ${overview.cluster.slice(0, 8)}, record ${overview.epoch}`;
  $("asked").textContent = `Shown by ${overview.asked}, which asks all members of the cluster once a second.`;
  document.title = overview.problems.length ? `(${overview.problems.length}) Quoit` : "Quoit";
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

// Replaces the content of a box, unless it has the focus or is being clicked: the row under the pointer must not
// change.
function fill(box, made) {
  if (!$(box).contains(document.activeElement) && !$(box).matches(":active")) $(box).replaceChildren(made);
}

function showTables(overview) {
  const { tables, table_count: all } = overview;
  $("tables-heading").textContent = tables.length < all ? `Tables: the largest ${count(tables.length)} of ${count(all)}` : "Tables";
  const largest = Math.max(1, ...tables.map((row) => row.bytes_estimate ?? 0));
  const rate = (perSecond) => count(perSecond >= 10 ? Math.round(perSecond) : perSecond);
  const name = (row) => Object.assign(element("span", "", row.table), { title: row.table });
  fill(
    "tables",
    table(
      [
        ["Table", "wide-cell", name],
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
  const name = (row) => {
    // Only the beginning of a long key is known here, so it cannot be looked up.
    const made = element(row.is_cut ? "span" : "button", "key", key(row));
    made.title = row.is_cut ? key(row) : `${key(row)}; click to find its nodes`;
    if (!row.is_cut) {
      made.addEventListener("click", (event) => {
        // Give up the focus after a mouse click, so that the list is updated again (see `fill`).
        if (event.detail > 0) made.blur();
        lookUp(row);
      });
    }
    return made;
  };
  fill(
    "hot-keys",
    table(
      [
        ["Key", "wide-cell", name],
        ["Table", "short-cell", (row) => row.table],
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
        ["Table", "short-cell", (row) => row.table],
        ["Values", "number", (row) => count(row.siblings)],
        ["Bytes", "number", (row) => bytes(row.bytes)],
        ["Seen", "number optional", (row) => `${age(row.age_ms)} ago`],
      ],
      overview.large_sets.slice(0, 10),
      "No recently requested key has several values.",
    ),
  );
  showSlowKeys(overview, name);
}

function showSlowKeys(overview, name) {
  fill(
    "slow-keys",
    table(
      [
        ["Key", "wide-cell", name],
        ["Table", "short-cell", (row) => row.table],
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
    const rate = sum(rows, (row) => row.keys_per_second);
    return {
      what: rows[0].as === "data" ? "writes kept as a fallback" : "hints",
      by: rows.map((row) => row.kept_by),
      with: rows[0].for,
      keys: sum(rows, (row) => row.keys),
      bytes: sum(rows, (row) => row.bytes),
      progress: rate ? `${count(rate)}/s` : `waiting for ${age(Math.max(...rows.map((row) => row.oldest_ms)))}`,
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
  token = $("token").value.trim();
  sessionStorage.setItem("quoit-token", token);
  turn();
});
const lookUp = lookup.begin(ask, (owners) => {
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
turn();
