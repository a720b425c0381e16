// Shows the nodes by datacenter and rack, each with its load, its response times and its disk.
//
// The rows stay in the document from one second to the next, and keep their order. So a click or the focus is never lost,
// and an operator finds each node where it was.

import { age, bytes, count, counted, dot, element, grouped, isDown, meter, names, nothing, sum, time, toneOf } from "./words.js";

const $ = (id) => document.getElementById(id);
// Shares of the disk and of the event loop's time from which a figure is marked.
const diskHigh = 0.85;
const busyHigh = 0.8;
// A p99 is marked if it is this many times the median of its datacenter, and at least this long, in microseconds.
const slowFactor = 4;
const slowMin = 10_000;
// Maximum number of nodes with which all datacenters are open at first. Beyond it, only those with a problem are.
const openMax = 60;
// Maximum number of nodes that a note names.
const namedMax = 4;
// The figures of a row: class, and heading.
const columns = [
  ["rate", "Requests/s"],
  ["busy", "Busy"],
  ["p50", "p50"],
  ["p99", "p99"],
  ["data", "Data"],
  ["disk", "Disk in use"],
];

const rows = new Map();
const datacenters = new Map();
let arrangement = null;

const rateOf = (node) => sum(node.operations ?? [], (kind) => kind.per_second);

// The greater response time of gets and puts. Scans may be of any length, so their times say nothing about the node.
function timeOf(node, percentile) {
  const kinds = (node.operations ?? []).filter((kind) => kind.name === "get" || kind.name === "put");
  return Math.max(0, ...kinds.map((kind) => kind[percentile]));
}

// The name that operators have given to a node, or else its host; null if it has only an IP address.
export function nameOf(node) {
  return node.name ?? node.host?.replace(/:\d+$/, "") ?? null;
}

// The datacenters in the order of their names, each as [name, racks]. Each rack is [name, nodes].
export function arranged(nodes) {
  return grouped(nodes, (node) => node.datacenter).map(([name, here]) => [name, grouped(here, (node) => node.rack)]);
}

// Updates the list. `choose` is called with the id of a node that was clicked.
export function show(overview, chosen, choose) {
  const { nodes } = overview;
  const places = JSON.stringify(nodes.map((node) => [node.node, node.datacenter, node.rack]));
  if (places !== arrangement) arrange(nodes, choose);
  arrangement = places;
  const busiest = Math.max(10, ...nodes.map(rateOf));
  for (const [name, here] of grouped(nodes, (node) => node.datacenter)) {
    showDatacenter(datacenters.get(name), here);
    const times = here.map((node) => timeOf(node, "p99_us")).filter((took) => took > 0);
    const median = times.sort((one, other) => one - other)[(times.length - 1) >> 1];
    const scale = { busiest, slow: Math.max(slowMin, slowFactor * median) };
    for (const node of here) showNode(rows.get(node.node), node, scale, overview.history.events);
  }
  for (const [id, row] of rows) row.button.setAttribute("aria-expanded", id === chosen);
  const item = rows.get(chosen)?.item;
  if (item !== undefined && $("details").parentNode !== item) item.append($("details"));
  $("nodes-note").textContent = note(nodes);
}

// Opens the datacenter of a node, and puts the focus on its row.
export function reveal(id) {
  const row = rows.get(id);
  if (row === undefined) return;
  row.item.closest("details").open = true;
  row.button.focus({ preventScroll: true });
  row.item.scrollIntoView({ block: "nearest" });
}

function arrange(nodes, choose) {
  // The details must not leave the document with the row that contains them.
  $("nodes").after($("details"));
  const wasOpen = new Map([...datacenters].map(([name, { box }]) => [name, box.open]));
  rows.clear();
  datacenters.clear();
  const boxes = arranged(nodes).map(([name, racks]) => {
    const totals = element("span", "totals");
    const headings = columns.map(([column, heading]) => element("span", column, heading));
    const head = element("div", "headings", element("span", "", "Rack"), element("div", "", element("span", "", "Node"), element("span", "", "State"), ...headings));
    head.setAttribute("aria-hidden", true);
    const box = element("details", "datacenter", element("summary", "", element("h3", "", name), totals), head);
    box.append(...racks.map(([rack, here]) => element("section", "rack", element("h4", "", rack), element("ul", "", ...here.map((node) => makeRow(node.node, choose))))));
    const hasProblem = racks.some(([, here]) => here.some((node) => toneOf(node.node) !== "good"));
    box.open = wasOpen.get(name) ?? (nodes.length <= openMax || hasProblem);
    datacenters.set(name, { box, totals });
    return box;
  });
  $("nodes").replaceChildren(...boxes);
}

function makeRow(id, choose) {
  const parts = ["name", "state", ...columns.map(([column]) => column), "silence"];
  const cells = Object.fromEntries(parts.map((part) => [part, element("span", part)]));
  const button = element("button", "node", ...Object.values(cells));
  button.type = "button";
  button.dataset.node = id;
  button.setAttribute("aria-controls", "details");
  button.addEventListener("click", () => choose(id));
  const item = element("li", "", button);
  rows.set(id, { item, button, cells });
  return item;
}

function showDatacenter({ totals }, nodes) {
  const down = nodes.filter(isDown).length;
  const members = down ? element("b", "bad", `${count(down)} of ${counted(nodes.length, "node")} down`) : counted(nodes.length, "node");
  const load = [`${count(sum(nodes, rateOf))} requests/s`, `${bytes(sum(nodes, (node) => node.disk_bytes))} of data`];
  const parts = [members, ...(nodes.some((node) => node.up) ? load : [])];
  totals.replaceChildren(...parts.map((part) => element("span", "", part)));
}

function showNode({ button, cells }, node, { busiest, slow }, events) {
  const tone = toneOf(node.node);
  button.classList.toggle("away", isDown(node));
  button.classList.toggle("silent", !node.up);
  cells.name.replaceChildren(dot(node.node), element("b", "", node.node), element("span", "", nameOf(node) ?? node.address));
  cells.state.className = `state ${tone}`;
  cells.state.textContent = tone === "warn" && node.state === "serving" ? "problem" : node.state;
  const fall = isDown(node) && events.findLast((event) => event.node === node.node && event.what === "down");
  cells.silence.textContent = node.up ? "" : `${fall ? `for ${age(fall.age_ms)}: ` : ""}${node.silence ?? ""}`;
  // Where there is no room for the headings, and for screen readers, each figure has its own label.
  const figure = (column, label, isHigh, ...shown) => {
    cells[column].replaceChildren(element("small", "", label), ...shown);
    cells[column].classList.toggle("high", isHigh);
  };
  const busy = (node.busy_permille ?? NaN) / 1_000;
  figure("rate", "requests/s", false, element("span", "", count(rateOf(node))), meter(rateOf(node) / busiest));
  figure("busy", "busy", busy >= busyHigh, Number.isNaN(busy) ? nothing : `${Math.round(100 * busy)}\u00a0%`);
  figure("p50", "p50", false, time(timeOf(node, "p50_us")));
  figure("p99", "p99", timeOf(node, "p99_us") >= slow, time(timeOf(node, "p99_us")));
  figure("data", "data", false, bytes(node.disk_bytes));
  if (!node.disk_size_bytes) return figure("disk", "disk in use", false, element("span", "quiet", "not reported"));
  const used = 1 - node.disk_free_bytes / node.disk_size_bytes;
  const free = element("span", "quiet", `${bytes(node.disk_free_bytes)} free`);
  figure("disk", "disk in use", used >= diskHigh, element("span", "", `${Math.round(100 * used)}\u00a0%`), meter(used), free);
}

// Explains figures that are missing, and says which versions run if they differ.
function note(nodes) {
  const answering = nodes.filter((node) => node.up);
  const listed = (some) => (some.length > namedMax ? counted(some.length, "node") : names(some.map((node) => node.node)));
  const versions = grouped(answering, (node) => node.version);
  const lacking = answering.filter((node) => !node.disk_size_bytes);
  const sentences = [];
  if (versions.length > 1) sentences.push(`Versions differ: ${versions.map(([version, some]) => `${version} on ${listed(some)}`).join("; ")}.`);
  if (lacking.length > 0) sentences.push(`The size of the disk is unknown for ${listed(lacking)}. Earlier releases do not report it.`);
  return sentences.join(" ");
}
