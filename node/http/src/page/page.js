// Requests the state of the cluster from this node once a second, and shows it.

import * as chart from "./chart.js";
import * as lookup from "./lookup.js";
import * as plan from "./plan.js";
import * as ring from "./ring.js";
import { age, bytes, chip, coloured, count, element, isDown, key, learn, nothing, percent, table, time, withCommands } from "./words.js";

// Times are in milliseconds.
const refreshInterval = 1_000;
// A hidden tab continues, because its title shows the number of problems.
const refreshIntervalHidden = 5_000;
const requestTimeout = 6_000;
const $ = (id) => document.getElementById(id);

const rows = new Map();
let token = sessionStorage.getItem("quoit-token");
let chosen = decodeURIComponent(location.hash.slice(1)) || null;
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
  learn(overview.nodes);
  $("cluster").textContent = `cluster ${overview.cluster.slice(0, 8)}, record ${overview.epoch}`;
  $("asked").textContent = `Shown by ${overview.asked}, which asks all members of the cluster once a second.`;
  document.title = overview.problems.length ? `(${overview.problems.length}) Quoit` : "Quoit";
  showProblems(overview.problems);
  plan.show(overview, lastAt);
  showFigures(overview);
  chart.draw($("history"), overview.history, lastAt);
  showNodes(overview.nodes);
  ring.draw($("ring"), overview, chosen, found);
  $("ring-words").textContent = ring.words(chosen);
  showDetails(overview);
  showTables(overview);
  lookup.offer(overview.tables);
  lookup.showOwners(found, overview.nodes);
  showKeys(overview);
  showRepair(overview);
}

function showProblems(problems) {
  const number = problems.length;
  $("verdict").hidden = false;
  $("verdict").classList.toggle("bad", number > 0);
  $("verdict").textContent = number === 0 ? "\u2713 no problems" : `! ${count(number)} ${number === 1 ? "problem" : "problems"}`;
  const shown = problems.map((problem) => {
    const words = [element("p", "", ...withCommands(problem.what))];
    if (problem.remedy) words.push(element("p", "", ...withCommands(problem.remedy)));
    return element("div", "problem", ...words);
  });
  // Screen readers read every change of this element aloud: change it only if the problems have changed.
  if (JSON.stringify(problems) !== $("problems").dataset.shown) {
    $("problems").dataset.shown = JSON.stringify(problems);
    $("problems").replaceChildren(...shown);
  }
}

function showFigures(overview) {
  const pair = (name, heading, figure, unit) => {
    const value = element("dd", "", figure);
    if (unit) value.append(" ", element("small", "", unit));
    return element("div", name, element("dt", "", heading), value);
  };
  const kinds = overview.operations.filter((kind) => kind.name === "get" || kind.name === "put" || kind.per_second > 0);
  const failed = overview.operations.reduce((sum, kind) => sum + kind.failed_per_second, 0);
  const figures = kinds.map((kind) => {
    const times = kind.p99_us ? `p50\u00a0${time(kind.p50_us)}, p99\u00a0${time(kind.p99_us)}` : "";
    const made = pair("", `${kind.name}s per second`, count(kind.per_second));
    made.append(element("small", "quiet", times || "\u00a0"));
    return made;
  });
  const down = overview.nodes.filter(isDown).length;
  const silent = overview.nodes.filter((node) => !node.up && !isDown(node)).length;
  const nodes = pair(down ? "failed" : "", "nodes up", `${overview.nodes.length - down} of ${overview.nodes.length}`);
  const held = `${bytes(sum(overview.nodes, "disk_bytes"))} on disk`;
  nodes.append(element("small", "quiet", silent ? `${count(silent)} without an answer` : held));
  const lost = pair(failed ? "failed" : "", "not done per second", count(failed));
  lost.append(element("small", "quiet", `${count(sum(overview.nodes, "in_flight"))} in flight`));
  $("figures").replaceChildren(nodes, lost, ...figures);
}

function sum(nodes, of) {
  return nodes.reduce((all, node) => all + (node[of] ?? 0), 0);
}

function showNodes(nodes) {
  const busiest = Math.max(1, ...nodes.map(rateOf));
  for (const node of nodes) {
    let row = rows.get(node.node);
    if (row === undefined) {
      row = makeRow(node.node);
      rows.set(node.node, row);
      $("nodes").append(row.item);
    }
    row.button.classList.toggle("away", isDown(node));
    row.button.setAttribute("aria-expanded", chosen === node.node);
    row.zone.textContent = `${node.datacenter}/${node.rack}`;
    row.state.textContent = node.state;
    row.state.className = `state ${node.state === "serving" ? "good" : isDown(node) ? "bad" : "warn"}`;
    row.rate.replaceChildren(node.up ? count(rateOf(node)) : nothing, element("small", "", "requests/s"));
    row.slow.replaceChildren(time(slowestOf(node)), element("small", "", "p99"));
    row.disk.replaceChildren(bytes(node.disk_bytes), element("small", "", "on disk"));
    row.share.replaceChildren(`${node.share_percent.toFixed(1)} %`, element("small", "", "of the ring"));
    row.bar.style.width = `${(100 * rateOf(node)) / busiest}%`;
  }
  const here = new Set(nodes.map((node) => node.node));
  for (const [name, row] of rows) {
    if (!here.has(name)) {
      row.item.remove();
      rows.delete(name);
    }
  }
}

function makeRow(name) {
  const [zone, state] = [element("span", "quiet"), element("span", "state")];
  const [rate, share, bar] = [element("span", "figure rate"), element("span", "figure share"), element("i")];
  const [slow, disk] = [element("span", "figure optional"), element("span", "figure optional")];
  const label = element("span", "name", name, zone);
  const button = element("button", "node", element("span", "dot"), label, state, rate, slow, disk, share, element("span", "bar", bar));
  button.type = "button";
  button.dataset.node = name;
  button.setAttribute("aria-controls", "details");
  button.addEventListener("click", () => choose(chosen === name ? null : name));
  return { item: element("li", "", coloured(button, name)), button, zone, state, rate, slow, disk, share, bar };
}

function rateOf(node) {
  return (node.operations ?? []).reduce((all, kind) => all + kind.per_second, 0);
}

// The greater p99 of gets and puts. Scans may be of any length, so their times say nothing about the node.
function slowestOf(node) {
  const kinds = (node.operations ?? []).filter((kind) => kind.name === "get" || kind.name === "put");
  return Math.max(0, ...kinds.map((kind) => kind.p99_us));
}

function choose(name) {
  const before = chosen;
  chosen = name;
  window.history.replaceState(null, "", name === null ? location.pathname : `#${encodeURIComponent(name)}`);
  if (last !== null) show(last);
  if (name !== null) $("details").scrollIntoView({ block: "nearest", behavior: "smooth" });
  else if (before !== null) rows.get(before)?.button.focus({ preventScroll: true });
}

function showDetails(overview) {
  const node = overview.nodes.find((node) => node.node === chosen);
  $("details").hidden = node === undefined;
  if (node === undefined) return;
  const close = element("button", "close", "Close");
  close.type = "button";
  close.addEventListener("click", () => choose(null));
  const keepsFocus = document.activeElement?.classList.contains("close");
  const head = element("header", "", chip(node.node), element("h2", "", node.node), element("span", "quiet", node.silence ?? node.state), close);
  const pairs = element("dl", "pairs");
  for (const [name, value] of pairsOf(node)) pairs.append(element("div", "", element("dt", "", name), element("dd", "", value)));
  const parts = [head, pairs];
  if (node.operations) {
    const tables = [operationsOf(node), peersOf(node)].map((made) => element("div", "scroll", made));
    parts.push(element("div", "beside", ...tables));
  }
  $("details").replaceChildren(...parts);
  if (keepsFocus) close.focus({ preventScroll: true });
}

function pairsOf(node) {
  const owned = [
    ["Address", node.address],
    ["Zone", `${node.datacenter}/${node.rack}`],
    ["First owner of", `${count(node.vnodes_first)} vnodes`],
    ["Other owner of", `${count(node.vnodes_other)} vnodes`],
  ];
  if (!node.up) return owned;
  const pairs = [
    ...owned,
    ["Up for", age(node.uptime_ms)],
    ["Version", node.version],
    ["Record", node.epoch],
    ["Live keys", count(node.live_keys)],
    ["Tombstones", count(node.tombstones)],
    ["Keys and values", bytes(node.data_bytes)],
    ["On disk", bytes(node.disk_bytes)],
    ["Free on disk", node.disk_free_bytes === null ? nothing : bytes(node.disk_free_bytes)],
    ["Not flushed yet", bytes(node.memory_bytes)],
    ["Memory", node.resident_bytes ? bytes(node.resident_bytes) : nothing],
    ["Clients", count(node.clients)],
    ["In flight", count(node.in_flight)],
    ["Queued to send", bytes(node.queued_bytes)],
    ["Event loop busy", percent(node.busy_permille, 1_000)],
    ["Log sync p50", time(node.sync_p50_us)],
    ["Log sync p99", time(node.sync_p99_us)],
    ["Scrub progress", percent(node.scrub_permille, 1_000)],
  ];
  if (node.recovering_vnodes) pairs.push(["Recovering", `${count(node.recovering_vnodes)} vnodes`]);
  return pairs;
}

function operationsOf(node) {
  return table(
    [
      ["Coordinates", "", (kind) => `${kind.name}s`],
      ["Done/s", "number", (kind) => count(kind.per_second)],
      ["Not done/s", "number optional", (kind) => count(kind.failed_per_second)],
      ["p50", "number", (kind) => time(kind.p50_us)],
      ["p99", "number", (kind) => time(kind.p99_us)],
      ["Longest", "number optional", (kind) => time(kind.max_us)],
    ],
    node.operations,
    "No measurements yet.",
  );
}

function peersOf(node) {
  const peers = Object.keys(node.clock_offsets_ms).filter((peer) => peer !== node.node);
  return table(
    [
      ["Peer", "", (peer) => element("span", "", chip(peer), peer)],
      ["Round trip", "number", (peer) => time(node.round_trips_us[peer])],
      ["Clock offset", "number", (peer) => `${node.clock_offsets_ms[peer] > 0 ? "+" : ""}${node.clock_offsets_ms[peer]} ms`],
    ],
    peers,
    "This node has no peers.",
  );
}

// Replaces the content of a box, unless it has the focus or is being clicked: the row under the pointer must not
// change.
function fill(box, made) {
  if (!$(box).contains(document.activeElement) && !$(box).matches(":active")) $(box).replaceChildren(made);
}

function showTables(overview) {
  const { tables, table_count: all } = overview;
  $("tables-heading").textContent = tables.length < all ? `Tables: the largest ${count(tables.length)} of ${count(all)}` : "Tables";
  fill(
    "tables",
    table(
      [
        ["Table", "wide-cell", (row) => row.table],
        ["Keys", "number optional", (row) => count(row.live_keys_estimate)],
        ["Size", "number", (row) => bytes(row.bytes_estimate)],
        ["Reads/s", "number", (row) => count(row.reads_per_second)],
        ["Writes/s", "number", (row) => count(row.writes_per_second)],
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
        ["Table", "", (row) => row.table],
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
        ["Table", "", (row) => row.table],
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
        ["Table", "", (row) => row.table],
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
  const named = (name) => element("span", "", chip(name), name);
  const hints = overview.hints.map((row) => ({
    what: row.as === "data" ? "writes kept as a fallback" : "hints",
    by: row.kept_by,
    with: row.for,
    keys: row.keys,
    bytes: row.bytes,
    progress: row.keys_per_second ? `${count(row.keys_per_second)}/s` : `waiting for ${age(row.oldest_ms)}`,
  }));
  const exchanges = overview.exchanges.map((row) => ({
    what: "comparison",
    by: row.node,
    with: row.peer,
    keys: row.keys,
    bytes: row.bytes,
    progress: row.vnodes === null ? row.failure : `${count(row.vnodes - row.left)} of ${count(row.vnodes)} vnodes`,
  }));
  fill(
    "repair",
    table(
      [
        ["What", "", (row) => row.what],
        ["By", "", (row) => named(row.by)],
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
$("history").addEventListener("pointermove", (event) => {
  $("reading").textContent = chart.read($("history"), event.offsetX);
});
$("history").addEventListener("pointerleave", () => ($("reading").textContent = ""));
new ResizeObserver(() => chart.redraw($("history"))).observe($("history"));
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && chosen !== null) choose(null);
});
turn();
