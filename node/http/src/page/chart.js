// Draws the charts of the last ten minutes: request rates, response times, and events of nodes.

import { count, drawn, time } from "./words.js";

const clock = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
const exactClock = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
const tickEvery = 120_000;
// The parts of the drawing, from top to bottom: names of events, request rates, response times, times of day. Without
// events, the request rates have the space of their names too.
const labels = { rows: 2, height: 15 };
const rates = { top: 48, topWithoutEvents: 18, bottom: 120 };
const times = { top: 146, bottom: 216 };
// Minimum height of a bar for requests that were not done: a single one among thousands must be visible.
const failedMin = 5;
const height = 236;
// Distance in pixels below which events of the same kind share a name.
const near = 14;
// Maximum number of nodes that the name of an event lists.
const namedMax = 4;
const marks = { down: "bad", restarted: "warn", up: "good" };

let last = null;

// Rounds up to the next number that begins with 1, 2 or 5, followed by zeros.
function round(number) {
  const power = 10 ** Math.floor(Math.log10(number));
  return [1, 2, 5, 10].find((factor) => factor * power >= number) * power;
}

// Splits the points at gaps, during which the node fetched no overviews. Lines do not cross a gap.
function runs(points, step) {
  const found = [];
  for (const point of points) {
    const run = found.at(-1);
    if (run && run.at(-1).age_ms - point.age_ms <= 3 * step) run.push(point);
    else found.push([point]);
  }
  return found;
}

// A line through points and, if `bottom` is given, the area below the line.
function curve(name, points, x, y, bottom) {
  // Draw a single point as a short line: otherwise it would be invisible.
  const begin = points.length === 1 ? `${x(points[0]) - 2} ${y(points[0])}L` : "";
  const line = `M${begin}${points.map((point) => `${x(point)} ${y(point)}`).join("L")}`;
  const made = [drawn("path", { class: `stroke ${name}`, d: line })];
  if (bottom) made.unshift(drawn("path", { class: `area ${name}`, d: `${line}V${bottom}H${x(points[0])}Z` }));
  return made;
}

function grid(width, y, label) {
  return [drawn("path", { class: "base", d: `M0 ${y}H${width}` }), drawn("text", { class: "label", x: 0, y: y - 4 }, label)];
}

// Names the curves at the right end of a chart, each in its colour.
function legend(width, y, ...curves) {
  const words = curves.map(([name, text], at) => drawn("tspan", { class: `of-${name}`, dx: at === 0 ? 0 : 10 }, text));
  return drawn("text", { class: "legend", x: width, y: y - 4 }, ...words);
}

function drawRates(width, x, points, { step_ms: step, kept_ms: kept }, top) {
  const { bottom } = rates;
  const most = round(Math.max(10, ...points.map((point) => Math.max(point.per_second, point.failed_per_second))));
  const y = (rate) => (bottom - ((bottom - top) * rate) / most).toFixed(1);
  const failed = points.filter((point) => point.failed_per_second > 0);
  const bar = (point) => `M${x(point)} ${bottom}V${Math.min(bottom - failedMin, y(point.failed_per_second))}`;
  const curves = [["rate", "requests"], ...(failed.length > 0 ? [["failed", "not done"]] : [])];
  return [
    ...grid(width, top, `${count(most)}/s`),
    legend(width, top, ...curves),
    ...grid(width, bottom, ""),
    ...runs(points, step).flatMap((run) => curve("rate", run, x, (point) => y(point.per_second), bottom)),
    ...failed.map((point) => drawn("path", { class: "failed", d: bar(point), "stroke-width": (0.55 * width * step) / kept })),
  ];
}

// Draws response times on a logarithmic scale, so that one slow second does not flatten all others.
function drawTimes(width, x, points, step) {
  const { top, bottom } = times;
  const measured = points.filter((point) => point.p50_us > 0);
  const least = Math.floor(Math.log10(Math.min(1_000, ...measured.map((point) => point.p50_us))));
  const most = Math.max(least + 2, Math.ceil(Math.log10(Math.max(1, ...measured.map((point) => point.p99_us)))));
  const y = (power) => Number((bottom - ((bottom - top) * (power - least)) / (most - least)).toFixed(1));
  const powers = Array.from({ length: most - least + 1 }, (_, at) => least + at);
  const label = (power) => (power === least ? "" : roundTime(power));
  return [
    legend(width, top, ["p99", "response time p99"], ["p50", "p50"]),
    ...powers.flatMap((power) => grid(width, y(power), label(power))),
    ...["p99", "p50"].flatMap((name) =>
      runs(measured, step).flatMap((run) => curve(name, run, x, (point) => y(Math.log10(point[`${name}_us`])))),
    ),
  ];
}

function roundTime(power) {
  const unit = Math.min(2, Math.floor(power / 3));
  return `${10 ** (power - 3 * unit)}\u00a0${["\u00b5s", "ms", "s"][unit]}`;
}

// Joins events of the same kind that are too close for a name each.
function joined(events, x) {
  const groups = [];
  for (const event of events) {
    const group = groups.at(-1);
    const isClose = group?.what === event.what && x(event) - group.place < near;
    if (!isClose) groups.push({ what: event.what, place: x(event), nodes: [event.node] });
    else if (!group.nodes.includes(event.node)) group.nodes.push(event.node);
  }
  return groups;
}

function drawEvents(width, x, events) {
  const lines = events.map((event) => {
    const line = drawn("path", { class: `event ${marks[event.what]}`, d: `M${x(event)} ${labels.rows * labels.height}V${times.bottom}` });
    line.append(drawn("title", {}, `${event.node} ${event.what}`));
    return line;
  });
  // The newest events get their names first. If there is no room for a name, it is still the tooltip of its line.
  const beginnings = Array(labels.rows).fill(Infinity);
  const texts = joined(events, x).reverse().flatMap(({ what, place, nodes }) => {
    const words = `${nodes.length > namedMax ? `${nodes.length} nodes` : nodes.join(", ")} ${what}`;
    const length = 7.5 * words.length + 12;
    const from = Math.max(0, Math.min(place - 3, width - length));
    const row = beginnings.findIndex((beginning) => from + length < beginning);
    if (row < 0) return [];
    beginnings[row] = from;
    return [drawn("text", { class: `event ${marks[what]}`, x: from, y: row * labels.height + 11 }, words)];
  });
  return [...lines, ...texts];
}

function drawHours(width, x, now, kept) {
  const made = [];
  for (let at = Math.ceil((now - kept) / tickEvery) * tickEvery; at <= now; at += tickEvery) {
    const place = x({ age_ms: now - at });
    made.push(drawn("path", { class: "tick", d: `M${place} ${times.bottom}v4` }));
    made.push(drawn("text", { class: "label hour", x: Math.min(Math.max(place, 17), width - 17), y: height - 4 }, clock.format(at)));
  }
  return made;
}

// Draws the history that a node has returned. `now` is the time of its answer.
export function draw(svg, history, now) {
  last = { history, now };
  const width = svg.clientWidth;
  if (width === 0) return;
  const { points, events, kept_ms: kept, step_ms: step } = history;
  const x = ({ age_ms: age }) => Number((width * (1 - age / kept)).toFixed(1));
  svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
  const made = [
    ...drawRates(width, x, points, history, events.length > 0 ? rates.top : rates.topWithoutEvents),
    ...drawTimes(width, x, points, step),
    ...drawHours(width, x, now, kept),
    ...drawEvents(width, x, events),
  ];
  // Text goes last, so that it is above the curves.
  const isText = (element) => element.tagName === "text";
  svg.replaceChildren(...made.filter((element) => !isText(element)), ...made.filter(isText));
  const said = events.map((event) => `${event.node} ${event.what} at ${clock.format(now - event.age_ms)}`);
  svg.setAttribute("aria-label", ["Requests per second and response times of the last ten minutes", ...said].join("; "));
}

// Draws the last history again, after a change of the size.
export function redraw(svg) {
  if (last !== null) draw(svg, last.history, last.now);
}

// The values of the point that is nearest to the pointer, as text.
export function read(svg, pointerX) {
  if (last === null || last.history.points.length === 0) return "";
  const { history, now } = last;
  const age = history.kept_ms * (1 - pointerX / svg.clientWidth);
  const distance = (point) => Math.abs(point.age_ms - age);
  const point = history.points.reduce((best, other) => (distance(other) < distance(best) ? other : best));
  if (distance(point) > 3 * history.step_ms) return "";
  const failed = point.failed_per_second ? `, ${count(point.failed_per_second)} not done` : "";
  return `${exactClock.format(now - point.age_ms)}: ${count(point.per_second)}/s${failed}, p50 ${time(point.p50_us)}, p99 ${time(point.p99_us)}`;
}
