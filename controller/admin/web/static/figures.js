// The figures of the whole cluster: now, and as charts of the last minutes.
import { dot, horizontal, label, line, lineClass, plot, roundUp, vertical } from "./charts.js";
import { stored } from "./cluster.js";
import { bar, byId, element, keyspace, svg, update } from "./dom.js";
import { bytes, clock, count, duration, latency, listed, percent, share, sum } from "./format.js";

const minute = 60000;
// A controller takes a sample every five seconds; a busy one may be late.
const step = 5000;
const overdue = 3 * step;

// These combine the figure of that name in samples of the same moment, one of each controller.
const total = (name, samples) => sum(samples.map((s) => s(name)));
const highest = (name, samples) => Math.max(...samples.map((s) => s(name)));
const byKeysRead = (name, samples) => {
  const weight = (s) => s("keys_read");
  const all = sum(samples.map(weight));
  return all > 0 ? sum(samples.map((s) => s(name) * weight(s))) / all : null;
};
// Each replica counts the eviction of an item, so the total is divided by the copies that these controllers have together.
const perCopy = (name, samples) => total(name, samples) / (total("holds", samples) || 1);

const roundUpBytes = (v) => 2 ** Math.ceil(Math.log2(Math.max(v, 1024)));
const slowest = { combine: highest, format: latency, ofCluster: "slowest controller" };

const figures = {
  reads: { title: "Reads", unit: "per second" },
  writes: { title: "Writes", unit: "per second" },
  hits: { title: "Hit rate", combine: byKeysRead, format: percent, axis: share, round: () => 1 },
  failed: { title: "Failed", unit: "per second" },
  memory: { title: "Memory", combine: highest, format: bytes, round: roundUpBytes, ofCluster: "fullest controller" },
  evicted: { title: "Evictions", unit: "per second", combine: perCopy },
  read_p99: { title: "Read p99", ...slowest },
  write_p99: { title: "Write p99", ...slowest },

  backend: { title: "Backend", combine: highest, format: bytes, round: roundUpBytes, ofCluster: "fullest controller" },
  misses: { title: "Misses", unit: "per second" },
  connections: { title: "Connections" },
  read_p50: { title: "Read p50", ...slowest },
  write_p50: { title: "Write p50", ...slowest },
  behind: { title: "Behind", unit: "changes", combine: highest },
  ahead: { title: "Ahead", unit: "changes", combine: highest },
  differing: { title: "Differing", unit: "members", combine: highest },
};
const mainCharts = Object.keys(figures).slice(0, 8);
const moreCharts = Object.keys(figures).slice(8);

// sampleAt returns the sample of a controller that was current at a time of the asked controller's
// clock, as a function from the name of a figure to its value; undefined if there was none. The figure
// "holds" is its present share of all items.
function sampleAt(node, time) {
  const times = node.history?.sampled_at ?? [];
  const i = times.findLastIndex((at) => at - node.ahead <= time);
  const ended = !node.view && i === times.length - 1;
  if (i < 0 || time - (times[i] - node.ahead) > (ended ? step : overdue)) return undefined;
  return (name) => (name === "holds" ? node.holds : node.history.samples[name]?.[i] ?? null);
}

const samplesAt = (nodes, time) => nodes.map((n) => sampleAt(n, time)).filter((s) => s);

// combined returns a figure of the cluster; null if no controller has it.
function combined(name, samples) {
  const known = samples.filter((s) => s(name) !== null);
  return known.length > 0 ? (figures[name].combine ?? total)(name, known) : null;
}

function tile(id, title, value, detail, kind) {
  return element("div", { id: `figure-${id}` }, element("dt", {}, title), element("dd", { class: kind }, value), element("dd", { class: "note" }, detail));
}

const filled = (l) => l.used / (l.limit || Infinity);

// limitsOf returns the limits of the controllers. The first is nearest to being reached, and so the first to evict.
function limitsOf(views) {
  const limits = views.flatMap((v) => [
    { name: v.name, figure: "memory", used: v.memory_used, limit: v.memory_limit },
    ...(v.backend_capacity ? [{ name: v.name, figure: "backend", used: v.backend_used, limit: v.backend_capacity }] : []),
  ]);
  return limits.sort((a, b) => filled(b) - filled(a) || b.used - a.used);
}

function memoryTile(views, keyspaces) {
  const [fullest] = limitsOf(views);
  const space = keyspaces.length > 1 && keyspaces.reduce((a, b) => (b.full > a.full ? b : a));
  if (space && space.full / 100 > filled(fullest)) {
    return tile("memory", "Memory", [share(space.full / 100), bar(space.full / 100)], ["of the room for ", keyspace(space.prefix)]);
  }
  const at = views.length > 1 ? ` at ${fullest.name}` : "";
  if (!fullest.limit) return tile("memory", "Memory", bytes(fullest.used), `no limit${at}`);
  return tile("memory", figures[fullest.figure].title, [share(filled(fullest)), bar(filled(fullest))], `of ${bytes(fullest.limit)}${at}`);
}

// unusedStay tells how long an unused item stays in a full cache, at the controller where that is shortest.
function unusedStay(views) {
  const ms = Math.min(...views.map((v) => v.unused_stay || Infinity));
  if (ms === Infinity) return "";
  return `; unused items stay ${ms < 1000 ? latency(ms) : duration(ms / 1000)}`;
}

export function drawFigures(cluster, hops) {
  const views = cluster.answering.map((n) => n.view);
  const samples = cluster.answering.map((n) => sampleAt(n, n.view.now - n.ahead)).filter((s) => s);
  const data = stored(cluster);
  const now = (name) => combined(name, samples);
  const commands = samples.length > 0 ? now("reads") + now("writes") : null;
  update("figures",
    tile("commands", "Commands/s", count(commands), commands > 0 && `${share(now("reads") / commands)} are reads`),
    tile("hits", "Hit rate", percent(now("hits")), `${count(now("misses"))} misses/s`),
    tile("latency", "Read p99", latency(now("read_p99")), `writes ${latency(now("write_p99"))}`),
    memoryTile(views, cluster.keyspaces),
    tile("items", "Items", count(data.items), bytes(data.bytes)),
    tile("evicted", "Evictions", count(now("evicted")), `per second${unusedStay(views)}`),
    tile("failed", "Failed", count(now("failed")), "per second", now("failed") > 0 ? "bad" : undefined),
    cluster.shards.length > 0 && tile("hops", "Hops", percent(hops.all), "of commands"),
    tile("connections", "Connections", count(sum(views.map((v) => v.connections))), "of clients"));
}

// shown is what the charts were last drawn of, and pointed the time that the user has chosen in them, or null.
let shown = null;
let pointed = null;

// timeAxis is as long as there is history, in minutes that divide by three.
function timeAxis({ own, nodes }) {
  const oldest = Math.min(...nodes.map((n) => (n.history?.sampled_at?.[0] ?? Infinity) - n.ahead));
  const minutes = [3, 6].find((m) => own.now - oldest <= m * minute) ?? 15;
  const [from, to] = [own.now - minutes * minute, own.now];
  const times = [];
  for (let time = Math.ceil(from / step) * step; time <= to; time += step) times.push(time);
  return { minutes, from, to, times, x: (time) => (time - from) / (to - from) };
}

// linesOf returns what has a line in each chart. valuesAt returns its figures at a time.
function linesOf(cluster, axis) {
  const nodes = cluster.nodes.filter((n) => n.history);
  const ofCluster = (time) => {
    const samples = samplesAt(nodes, time);
    return (name) => combined(name, samples);
  };
  const lines = byId("lines").value === "cluster"
    ? [{ name: "", index: 0, valuesAt: ofCluster }]
    : nodes.map((n) => ({ name: n.name, index: n.index, state: !n.view && n.state.word, valuesAt: (time) => sampleAt(n, time) ?? (() => null) }));
  return lines.map((l) => ({ ...l, values: axis.times.map(l.valuesAt) }));
}

// eventMarks has one mark for the events of each sixtieth of the axis, of the worst kind among them.
function eventMarks(events, axis) {
  const slots = new Map();
  for (const e of events.filter((e) => e.since >= axis.from).reverse()) {
    const slot = Math.floor(e.since / ((axis.to - axis.from) / 60));
    if (!(slots.get(slot)?.rank >= e.rank)) slots.set(slot, e);
  }
  // The worst are drawn last, on top of their neighbours.
  return [...slots.values()].sort((a, b) => a.rank - b.rank).map((e) => ({ x: Math.min(axis.x(e.since), 1), kind: e.kind }));
}

function chart(name, { axis, lines, marks, limits, several }) {
  const { title, unit, ofCluster, format = count, axis: axisFormat = format, round = roundUp } = figures[name];
  const values = lines.flatMap((l) => l.values.map((v) => v(name))).filter((v) => v !== null);
  if (values.length === 0 && !mainCharts.includes(name)) return null;
  const most = Math.max(0, ...values);
  const drawnLimits = [...new Set(limits.filter((l) => l.figure === name && l.limit > 0).map((l) => l.limit))].sort((a, b) => a - b);
  if (name === "backend" && most === 0 && drawnLimits.length === 0) return null;
  const limit = Math.max(0, ...drawnLimits);
  // A full cache exceeds its limit by a little, for which there is room above the plot.
  const top = limit > 0 && most <= 1.1 * limit ? limit : round(most);
  // The highest come first, as a caption has room for a few.
  const reading = lines.map((l) => ({ of: l.name, value: l.valuesAt(pointed ?? axis.to)(name) })).sort((a, b) => b.value - a.value)
    .map(({ of, value }) => `${of} ${format(value)}`.trim()).join(", ");
  const whole = lines.length === 1;
  const limitText = `limit ${listed([...new Set(drawnLimits.map(bytes))])}`;
  return element("figure", { id: `chart-${name}` },
    element("figcaption", {}, element("strong", {}, title), " ", (whole || pointed !== null) && element("span", { class: "reading", title: reading }, reading), " ",
      element("span", { class: "faint" }, unit ?? (whole && several && ofCluster))),
    plot(`${title}: ${reading}; at most ${format(most)}${limit > 0 ? `; ${limitText}` : ""}`, top, axisFormat,
      [`−${axis.minutes} min`, `−${(2 * axis.minutes) / 3}`, `−${axis.minutes / 3}`, "now"].map((text, i) => label(i / 3, 0, 17, text)),
      svg("g", {}, marks.map((m) => [m.kind !== "faint" && vertical(m.x, `event ${m.kind}`), dot(m.x, 0, `event ${m.kind}`)])),
      lines.map((l) => line(l.values.map((v, i) => [axis.x(axis.times[i]), v(name) === null ? null : v(name) / top]), lineClass(l.index))),
      limit > 0 && [drawnLimits.map((l) => horizontal(l / top, "limit")), label(0, limit / top, -4, limitText, "limit")],
      pointed !== null && vertical(axis.x(pointed), "pointer")));
}

// momentInWords tells the events near the chosen time, or else how to choose one.
function momentInWords({ cluster, events }, axis) {
  if (!cluster.own.sampled_at?.length) return "The first sample is taken five seconds after the start.";
  if (pointed === null) {
    const longest = Math.min(60 * axis.minutes, Math.max(...cluster.answering.map((n) => n.view.uptime)));
    const late = cluster.answering.filter((n) => n.view.uptime < longest - 30);
    const gap = late.length > 0 ? ` The history of ${listed(late.map((n) => n.name))} begins later, at its start.` : "";
    return `Dots on the time axis are events. Point at a chart, or use the arrow keys, to read a moment.${gap}`;
  }
  const near = events.filter((e) => Math.abs(e.since - pointed) <= Math.max(step, (axis.to - axis.from) / 60));
  const texts = near.sort((a, b) => b.rank - a.rank).map((e) => e.title);
  const rest = texts.length > 2 ? ` · and ${texts.length - 2} more` : "";
  return `${clock(pointed)}: ${texts.slice(0, 2).join(" · ") || "no events"}${rest}`;
}

function redraw() {
  const { cluster, events } = shown;
  const axis = timeAxis(cluster);
  if (pointed !== null) pointed = Math.min(Math.max(pointed, axis.from), axis.to);
  const limits = limitsOf(cluster.answering.map((n) => n.view));
  // The main chart shows the same limit as the tile above it.
  const swapped = limits[0].figure === "backend" ? { memory: "backend", backend: "memory" } : {};
  const drawing = { axis, limits, several: cluster.members.length > 1, lines: linesOf(cluster, axis), marks: eventMarks(events, axis) };
  update("h-charts", `Last ${axis.minutes} minutes`);
  update("legend", drawing.lines.filter((l) => l.name).map((l) => element("li", {},
    svg("svg", { viewBox: "0 0 28 8", "aria-hidden": "true" }, svg("path", { class: lineClass(l.index), d: "M0 4h28" })), ` ${l.name}`, l.state && ` (${l.state})`)));
  update("charts", mainCharts.map((name) => chart(swapped[name] ?? name, drawing)));
  update("more-charts", byId("more").open && moreCharts.map((name) => chart(swapped[name] ?? name, drawing)));
  update("moment", momentInWords(shown, axis));
}

export function drawCharts(cluster, events) {
  shown = { cluster, events };
  byId("lines").hidden = cluster.nodes.length === 1;
  redraw();
}

function point(time) {
  const rounded = time === null ? null : Math.round(time / step) * step;
  if (rounded === pointed) return;
  pointed = rounded;
  redraw();
}

function pointAt(event) {
  const area = event.target.closest(".plot")?.querySelector(".area").getBoundingClientRect();
  const { from, to } = timeAxis(shown.cluster);
  point(area ? from + ((to - from) * (event.clientX - area.left)) / area.width : null);
}

const history = byId("history");
history.addEventListener("pointermove", pointAt);
history.addEventListener("pointerdown", pointAt);
history.addEventListener("pointerleave", (event) => {
  if (event.pointerType === "mouse") point(null); // a finger leaves as soon as it is lifted
});
history.addEventListener("blur", () => point(null));
history.addEventListener("keydown", (event) => {
  const steps = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (event.key === "Escape") point(null);
  if (!steps || event.altKey || event.metaKey) return;
  event.preventDefault();
  point((pointed ?? shown.cluster.own.now) + steps * step);
});
byId("lines").addEventListener("change", redraw);
byId("more").addEventListener("toggle", redraw);
