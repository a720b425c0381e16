// Shows what an operator needs first: the problems, and the figures of the whole cluster.

import { arranged, nameOf } from "./nodes.js";
import { age, bytes, count, counted, dot, element, isDown, nothing, sum, time, update, withCommands } from "./words.js";

const $ = (id) => document.getElementById(id);
// Number of problems that are shown without a click. The most severe ones come first.
const problemsShownMax = 3;
// Maximum number of nodes that are offered below a problem.
const concernedMax = 6;

// Shows the badge. `problems` is undefined if the role may not see the cluster, or nothing has been seen yet. With `isLost`, the
// last request has failed, so the page cannot know whether there are problems.
export function showVerdict(problems, isLost) {
  $("verdict").hidden = problems === undefined;
  $("verdict").className = `verdict ${isLost ? "unknown" : problems?.length === 0 ? "good" : "bad"}`;
  const known = problems?.length > 0 ? `! ${counted(problems.length, "problem")}` : "\u2713 no problems";
  update($("verdict"), problems === undefined ? "" : isLost ? "? state unknown" : known);
}

// Shows the problems. `choose` is called with the id of a node that was clicked.
export function showProblems({ problems, nodes }, choose) {
  const shown = problems.map((problem) => {
    const words = [element("p", "", ...withCommands(problem.what))];
    if (problem.remedy) words.push(element("p", "", ...withCommands(problem.remedy)));
    const concerned = nodes.filter((node) => problem.nodes.includes(node.node));
    if (concerned.length > 0) words.push(links(concerned, choose));
    const made = element("div", "problem", ...words);
    // The other words of a problem have times and numbers, which keep changing.
    made.dataset.key = JSON.stringify([problem.nodes, Array.from(made.querySelectorAll("code"), (code) => code.textContent)]);
    return made;
  });
  // A single further problem takes hardly more room than the line that would hide it.
  if (shown.length > problemsShownMax + 1) {
    const further = shown.splice(problemsShownMax);
    const box = element("details", "", element("summary", "", `${count(further.length)} more problems`), ...further);
    box.open = $("problems").querySelector("details")?.open ?? false;
    shown.push(box);
  }
  update($("problems"), ...shown);
}

// Buttons that lead to nodes. The text of a problem has only their ids, so the buttons add the name and the place.
function links(nodes, choose) {
  const buttons = nodes.slice(0, concernedMax).map((node) => {
    const button = element("button", "", element("b", "", node.node), ` ${nameOf(node) ?? ""} `, element("span", "quiet", `${node.datacenter}/${node.rack}`));
    button.type = "button";
    button.value = node.node;
    button.addEventListener("click", () => choose(node.node));
    return button;
  });
  const further = nodes.length > concernedMax ? [element("span", "quiet", `and ${count(nodes.length - concernedMax)} more`)] : [];
  return element("div", "concerned", ...buttons, ...further);
}

export function showFigures(overview) {
  const { nodes, operations } = overview;
  const failed = sum(operations, (kind) => kind.failed_per_second);
  const inFlight = `${count(sum(nodes, (node) => node.in_flight))} in flight`;
  const data = bytes(sum(nodes, (node) => node.disk_bytes));
  const silent = nodes.filter((node) => !node.up).length;
  $("figures").replaceChildren(
    nodesFigure(nodes),
    requestsFigure("reads per second", operations, ["get", "scan"]),
    requestsFigure("writes per second", operations, ["put", "delete", "transaction"]),
    figure("not done per second", count(failed), inFlight, failed > 0),
    figure("data on disk", data, silent > 0 ? `without ${counted(silent, "node")}` : "of all nodes"),
    backupFigure(overview.backups),
  );
}

function figure(heading, value, remark, isBad = false) {
  return element("div", isBad ? "failed" : "", element("dt", "", heading), element("dd", "", value), element("dd", "quiet", remark));
}

// The rate of some kinds of request together, and the longest of their response times. A figure for each kind would come and
// go with its requests, and move the others. Scans may be of any length, so their times do not count.
function requestsFigure(heading, operations, names) {
  const kinds = operations.filter((kind) => names.includes(kind.name));
  const longest = (percentile) => Math.max(0, ...kinds.map((kind) => (kind.name === "scan" ? 0 : kind[percentile])));
  const times = longest("p99_us") ? `p50\u00a0${time(longest("p50_us"))}, p99\u00a0${time(longest("p99_us"))}` : "\u00a0";
  return figure(heading, count(sum(kinds, (kind) => kind.per_second)), times);
}

// The number of nodes that are up, above a dot for each node. Each datacenter is a group of dots.
function nodesFigure(nodes) {
  const dotOf = (node) => {
    const made = dot(node.node);
    made.title = `${[node.node, nameOf(node)].join(" ").trim()} in ${node.datacenter}/${node.rack}: ${node.state}`;
    return made;
  };
  const groups = arranged(nodes).map(([, racks]) => element("span", "", ...racks.flatMap(([, here]) => here.map(dotOf))));
  const down = nodes.filter(isDown).length;
  return figure("nodes up", `${count(nodes.length - down)} of ${count(nodes.length)}`, element("span", "dots", ...groups), down > 0);
}

// The age of the newest complete backup. Without a schedule, the nodes know of no backups, although a bucket may have some.
function backupFigure(backups) {
  const shown = (...parts) => Object.assign(figure("last backup", ...parts), { id: "backup" });
  if (!backups) return shown(nothing, "no schedule");
  const { age_seconds: seconds, late, uploading } = backups;
  const every = `every ${age(1_000 * backups.interval_seconds)}`;
  const remark = late ? `late; due ${every}` : uploading.length > 0 ? `${every}; uploading` : every;
  // After the first minute, running seconds would only distract.
  const rounded = seconds < 60 ? seconds : seconds - (seconds % 60);
  return shown(seconds === null ? "none yet" : `${age(1_000 * rounded)} ago`, remark, late);
}
