// Shows all figures of the node that was clicked.

import { age, bytes, count, dot, element, nothing, pairs, percent, table, time, update } from "./words.js";

const $ = (id) => document.getElementById(id);

// Shows the details of a node, or hides them if `node` is undefined.
export function show(node) {
  $("details").hidden = node === undefined;
  if (node === undefined) return;
  update($("pairs"), ...pairs(pairsOf(node)));
  $("operations").replaceChildren(...(node.operations ? [operationsOf(node)] : []));
  $("peers").replaceChildren(...(node.operations ? [peersOf(node)] : []));
}

function pairsOf(node) {
  const owned = [
    ...(node.host ? [["Host", node.host]] : []),
    ["Address", node.address],
    ["Share of the ring", `${node.share_percent.toFixed(1)} %`],
    ["First owner of", `${count(node.vnodes_first)} vnodes`],
    ["Other owner of", `${count(node.vnodes_other)} vnodes`],
  ];
  if (!node.up) return owned;
  const all = [
    ...owned,
    ["Up for", age(node.uptime_ms)],
    ["Version", node.version],
    ["Record", node.epoch],
    ["Live keys", count(node.live_keys)],
    ["Tombstones", count(node.tombstones)],
    ["Keys and values", bytes(node.data_bytes)],
    ["Data on disk", bytes(node.disk_bytes)],
    ["Free on disk", bytes(node.disk_free_bytes)],
    ["Size of the disk", bytes(node.disk_size_bytes)],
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
  if (node.recovering_vnodes) all.push(["Recovering", `${count(node.recovering_vnodes)} vnodes`]);
  return all;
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
  peers.sort((one, other) => one.slice(1) - other.slice(1));
  return table(
    [
      ["Peer", "", (peer) => element("span", "", dot(peer), peer)],
      ["Round trip", "number", (peer) => time(node.round_trips_us[peer])],
      ["Clock offset", "number", (peer) => `${node.clock_offsets_ms[peer] > 0 ? "+" : ""}${node.clock_offsets_ms[peer]} ms`],
    ],
    peers,
    "This node has no peers.",
  );
}
