// Shows the facts about a table on its page: definition, size and quota, and its feed and indexes with their lag.

import { lag, phase } from "./tracking.js";
import { age, bytes, count, counted, element, fill, nothing, pairs, rate, table, visible } from "./words.js";

const $ = (id) => document.getElementById(id);

export function kindOf(definition) {
  if (definition.bucket) return "bucket";
  if (definition.volumes) return "volumes";
  if (definition.ordered) return "ordered";
  return definition.schema ? "with a schema" : "plain";
}

// Shows a table as `/v1/tables` defines it, or none with null. `overview` is the state of the cluster, which has the rates and the
// lag; it is undefined until it has arrived, and null if the role may not see the cluster.
export function show(definition, overview) {
  $("definition").hidden = $("usage").hidden = definition === null;
  $("derived").hidden = !definition?.feed && !definition?.indexes;
  if (definition === null) return;
  const rowIn = (rows) => rows?.find((row) => row.table === definition.name);
  const tracked = rowIn(overview?.tracked_tables) ?? { lag_ms: null, sweep_permille: null, indexes: [] };
  fill("definition-pairs", ...pairs(settings(definition)));
  fill("usage-pairs", ...pairs([...usage({ ...definition, ...rowIn(overview?.tables) }), ...quota(definition.quota)]));
  fill("derived-pairs", ...pairs([["Lag", overview === null ? "needs a role for the whole cluster" : lag(tracked)], ...feed(definition.feed, tracked)]));
  fill("indexes", indexes(definition, tracked));
}

function settings(definition) {
  const { schema, datacenters } = definition;
  const replicas = datacenters ? Object.entries(datacenters).map(([name, n]) => `${n} in ${name}`).join(", ") : definition.n;
  const all = [
    ["Kind", kindOf(definition)],
    ["Policy", definition.policy],
    ["Replicas", replicas + (definition.sloppy ? ", sloppy" : "")],
    ["Read level", definition.r],
    ["Write level", definition.w],
  ];
  if (schema) all.push(["Partition key", field(schema.key)], ["Sort key", field(schema.sort)]);
  if (!definition.bucket && !definition.volumes) all.push(["Expiry", expiry(definition)]);
  if (!definition.feed && !definition.indexes) all.push(["Feed and indexes", "none"]);
  const { recovery, restore } = definition;
  if (recovery) all.push(["Point-in-time recovery", `${recovery.phase}, for ${age(recovery.period_ms)}`]);
  if (restore) all.push(["Restore", visible(`of ${restore.source} to ${new Date(restore.at_ms).toISOString()}: ${restore.state}`)]);
  if (schema?.full_name && schema.full_name !== definition.name) all.push(["Full name", schema.full_name]);
  return all;
}

const field = (text) => (text === null ? nothing : element("code", "", visible(text)));

function expiry({ schema, ttl_ms: ttl }) {
  if (schema?.ttl_attribute) return element("span", "", "by ", field(schema.ttl_attribute), schema.is_ttl_pending ? ", being applied" : "");
  if (ttl === null) return schema ? "none" : "no default";
  return `after ${ttl < 1_000 ? `${ttl}\u00a0ms` : age(ttl)}`;
}

function usage(row) {
  return [
    ["Keys", count(row.live_keys_estimate)],
    ["Size of one replica", bytes(row.bytes_estimate)],
    ["Reads/s", rate(row.reads_per_second)],
    ["Writes/s", rate(row.writes_per_second)],
  ];
}

function quota(limits) {
  if (limits === undefined) return [["Quota", "none"]];
  const size = limits.max_bytes === null ? "none" : `${bytes(limits.max_bytes)} in all replicas`;
  return [
    ["Quota of the rate", limits.max_rate === null ? "none" : `${counted(limits.max_rate, "unit")}/s`],
    ["Quota of the size", limits.full ? element("span", "wrong", `${size}: the table is full`) : size],
    ...(limits.prefixes ?? []).map((shared) => [
      `Quota of ${shared.prefix} together`,
      [
        shared.max_rate === null ? null : `${counted(shared.max_rate, "unit")}/s`,
        shared.max_bytes === null ? null : `${bytes(shared.max_bytes)} in all replicas`,
        shared.full ? "full" : null,
      ].filter((part) => part !== null).join(", "),
    ]),
  ];
}

function feed(settings, tracked) {
  if (settings === undefined) return [["Feed", "off"]];
  return [
    ["Feed", phase(tracked, settings)],
    ["Retention", age(settings.retention_ms)],
    ["Lanes", count(settings.lanes)],
    ["Size of the feed", bytes(tracked.feed?.bytes_estimate)],
  ];
}

function indexes(definition, tracked) {
  const key = (fields) => field(Array.isArray(fields) ? fields.join(", ") : fields);
  const projection = ({ projection: fields }) => (Array.isArray(fields) ? field(fields.join(", ")) : fields);
  const state = (index) => element("span", "", phase(tracked, index), index.omitted ? `, ${counted(index.omitted, "value")} omitted` : "");
  return table(
    [
      ["Index", "", (index) => index.name],
      ["Phase", "", state],
      ["Kind", "", (index) => (index.local ? "local" : "global")],
      ["Partition field", "", (index) => key(index.partition)],
      ["Sort field", "", (index) => key(index.sort)],
      ["Projection", "words", projection],
      ["Size", "number", (index) => bytes(tracked.indexes.find((other) => other.name === index.name)?.bytes_estimate)],
    ],
    definition.indexes ?? [],
    "The table has no indexes.",
  );
}
