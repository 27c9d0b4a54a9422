// What the application does with the cache: the report of attune top.
import { access, getPrivate, locked } from "./api.js";
import { dot, label, line, lineClass, plot, roundUp } from "./charts.js";
import { bar, byId, column, element, key, keyspace, numbers, table, update } from "./dom.js";
import { bytes, clock, count, counted, duration, latency, listed, percent, sentence, share } from "./format.js";

// A key with a smaller share of the commands is not called hot.
const hotShare = 0.01;
const idle = "No commands were sampled.";

const parts = ["answers", "window", "hottest", "heaviest", "largest", "prefixes", "curve", "curves", "misses", "clients", "slowest"];

let shown = null;
let chosen = null; // the prefix of the keyspace whose curve is drawn; null is the whole cluster

const lookup = (text) => element("button", { type: "button", class: "lookup", title: `Look up ${text}` }, key(text));
const prefixName = (p) => (p.prefix ? key(p.prefix) : "other keys");
const shares = (head, of, format = share) => column(head, (row) => element("div", {}, element("span", {}, format(of(row))), bar(of(row))), "share");

function answer(id, question, section, lead, detail) {
  return element("div", { id: `answer-${id}` }, element("h3", {}, element("a", { href: `#h-${section}` }, question)),
    element("p", { class: "lead" }, lead), element("p", {}, detail));
}

function hotKey([hottest]) {
  if (!hottest) return ["None", idle];
  const figures = `${percent(hottest.share)} of all commands, ${count(hottest.commands_per_second)} per second.`;
  return hottest.share >= hotShare ? [lookup(hottest.key), figures] : ["No key stands out", `The busiest has ${figures}`];
}

function filler([largest]) {
  if (!largest?.memory_bytes) return ["Nothing", "No items were sampled."];
  const unread = largest.never_read_share > 0 && `; ${share(largest.never_read_share)} were never read`;
  return [largest.prefix ? ["Prefix ", key(largest.prefix)] : "Keys without a common prefix",
    [`${share(largest.memory_share)} of the memory in use: ${bytes(largest.memory_bytes)} in ${counted(largest.items, "item")}`, unread, "."]];
}

function moreMemory({ curve, misses }) {
  return [sentence(curve.summary), misses.per_second > 0 && `${share(misses.evicted)} of the misses are of evicted items.`];
}

function drawKeys(report) {
  const name = column("Key", (k) => lookup(k.key), "name");
  const size = numbers("Value", (k) => bytes(k.value_bytes || null));
  const keys = (caption, columns, rows) => table(caption, [name, ...columns], rows, { empty: idle });
  update("hottest", keys("Hottest by commands",
    [shares("Share", (k) => k.share, percent), numbers("Per second", (k) => count(k.commands_per_second)), numbers("Hits", (k) => share(k.hit_ratio))], report.hottest_by_commands));
  update("heaviest", keys("Hottest by bytes", [shares("Share", (k) => k.share, percent), numbers("Per second", (k) => bytes(k.bytes_per_second))], report.hottest_by_bytes));
  update("largest", keys("Largest", [size], report.largest));
}

function drawPrefixes(prefixes) {
  update("prefixes", table("Prefixes, by memory", [
    column("Prefix", prefixName, "name"), shares("Share of memory", (p) => p.memory_share), numbers("Memory", (p) => bytes(p.memory_bytes)),
    numbers("Items", (p) => count(p.items)), numbers("Never read", (p) => share(p.never_read_share)),
    numbers("Commands/s", (p) => count(p.commands_per_second)), numbers("Hit rate", (p) => share(p.hit_ratio)),
    numbers("Evictions/s", (p) => count(p.evictions_per_second)),
    numbers("Median TTL", (p) => duration(p.ttl_median_seconds)), numbers("Without TTL", (p) => share(p.no_ttl_share)),
  ], prefixes, { captioned: false, empty: "No items were sampled." }));
}

const factors = new Map([[0.25, "¼×"], [0.5, "½×"], [1, "now"], [2, "2×"], [4, "4×"]]);

// curveChart has the memory on a logarithmic axis, from a quarter to four times the limit.
function curveChart({ points }) {
  const top = Math.min(1, roundUp(1.1 * Math.max(0.01, ...points.map((p) => p.miss_ratio))));
  const x = (p) => 0.5 + Math.log2(p.factor) / 4.8;
  const y = (p) => p.miss_ratio / top;
  const named = points.filter((p) => factors.has(p.factor));
  const description = `Gets that miss, by memory: ${named.map((p) => `${percent(p.miss_ratio)} at ${bytes(p.bytes)}`).join(", ")}`;
  return plot(description, top, (v) => `${count(100 * v)}\u00a0%`, line(points.map((p) => [x(p), y(p)]), lineClass(0)),
    named.map((p) => [dot(x(p), y(p), p.factor === 1 ? "point present" : "point"), label(x(p), y(p), -9, percent(p.miss_ratio), "value"),
      label(x(p), 0, 17, factors.get(p.factor), "value"), label(x(p), 0, 31, bytes(p.bytes))]));
}

function drawMisses(misses) {
  const causes = [
    ["evicted", "Evicted", "more memory helps"], ["expired", "Expired", "longer TTLs help"],
    ["deleted", "Deleted"], ["never_stored", "Never stored"],
  ];
  update("misses", table(`Why gets miss: ${count(misses.per_second)} per second`, [
    column("The item was", ([, word, hint]) => [word, hint && element("span", { class: "faint" }, `: ${hint}`)]), shares("Share of misses", ([name]) => misses[name]),
  ], misses.per_second > 0 ? causes : [], { empty: "No get has missed." }));
}

function drawMemory(report) {
  const all = [{ keyspace: null, curve: report.curve, misses: report.misses }, ...report.keyspaces];
  const drawn = all.find((k) => k.keyspace === chosen) ?? all[0];
  const name = (k) => (k.keyspace === null ? "whole cluster" : keyspace(k.keyspace));
  update("curve", element("p", { class: "lead" }, all.length > 1 && drawn !== all[0] && [name(drawn), " – "], sentence(drawn.curve.summary)),
    drawn.curve.points.length > 0 && [
      element("p", { class: "note" }, `Gets that miss, by ${drawn.curve.resource === "disk" ? "size on disk" : `${drawn.curve.resource} limit`} of each controller; estimated for eviction = ${drawn.curve.policy}.`), curveChart(drawn.curve)]);
  drawMisses(drawn.misses);
  const choice = (k) => element("button", { type: "button", class: "choice", "data-keyspace": k.keyspace ?? undefined, "aria-pressed": k === drawn }, name(k));
  const missesAt = ([factor, head]) => numbers(head, (k) => percent(k.curve.points.find((p) => p.factor === factor)?.miss_ratio));
  update("curves", all.length > 1 && table("Gets that miss, by keyspace and memory", [column("Keyspace", choice, "name"), ...[...factors].map(missesAt)], all));
}

function drawClients({ clients, slowest }) {
  update("clients", table("Clients", [
    column("Address", (c) => c.address), clients.some((c) => c.user) && column("User", (c) => (c.user ? key(c.user) : "–"), "name"),
    shares("Share", (c) => c.share), numbers("Commands/s", (c) => count(c.commands_per_second)),
    numbers("Bytes/s", (c) => bytes(c.bytes_per_second)), numbers("Hits", (c) => share(c.hit_ratio)),
  ].filter((c) => c), clients, { empty: idle }));
  const phases = (c) => [...c.phases].sort((a, b) => b.seconds - a.seconds).map((p) => `${p.name}\u00a0${latency(1000 * p.seconds)}`).join(", ");
  const origin = (c) => [`${clock(c.time)} at ${c.controller}, from ${c.client}`, c.user && [" as ", key(c.user)], c.commands > 1 && `, in a batch of ${c.commands}`];
  update("slowest", table("Slowest commands", [
    column("Command", (c) => [element("div", { class: "row" }, c.command, " ", c.key && lookup(c.key)), element("div", { class: "note" }, origin(c))], "name"),
    numbers("Took", (c) => latency(1000 * c.seconds)), column("Where the time went", phases, "long"),
  ], slowest, { empty: idle }));
}

// gaps tells which controllers are not in the report, or not with their items, and why.
function gaps({ controllers }) {
  const reason = (c) => c.missing ?? c.items;
  const reasons = [...new Set(controllers.map(reason).filter((why) => why))];
  return reasons.map((why) => {
    const names = controllers.filter((c) => reason(c) === why).map((c) => c.name);
    return `${names.length > 1 ? "each of " : ""}${listed(names)} ${why}`;
  }).join("; ");
}

// clear removes all keys from the page, and says why.
function clear(why) {
  shown = null;
  document.body.classList.remove("has-report");
  for (const id of parts) update(id);
  update("top-problem", why);
}

function draw(report, of) {
  if (report.controllers.every((c) => c.missing) && !of) {
    clear(`Keys, prefixes and clients are not sampled: ${gaps(report)}.`);
    return;
  }
  shown = report;
  document.body.classList.add("has-report");
  update("top-problem", of && `Keys, prefixes and clients are those of ${of} only. `, gaps(report) && `These answers are incomplete: ${gaps(report)}.`);
  update("window", `Estimated from samples of the last ${duration(report.window_seconds)}. Choose a key to look it up.`);
  update("answers",
    answer("key", "Which key is hot?", "keys", ...hotKey(report.hottest_by_commands)),
    answer("prefix", "What fills the cache?", "prefixes", ...filler(report.prefixes)),
    answer("memory", "Do I need more memory?", "curve", ...moreMemory(report)));
  drawKeys(report);
  drawPrefixes(report.prefixes);
  drawMemory(report);
  drawClients(report);
}

// offerControllers lists the controllers whose report can be chosen.
export function offerControllers({ members }) {
  byId("of").hidden = members.length === 1;
  update("of", element("option", { value: "", "data-id": "" }, "Whole cluster"), members.map((n) => element("option", { value: n.name, "data-id": n.name }, n.name)));
}

export async function refreshTop() {
  if (locked()) {
    clear("");
    return;
  }
  const of = byId("of").value;
  try {
    const report = await getPrivate(of ? `top?of=${encodeURIComponent(of)}` : "top");
    if (report && of === byId("of").value) draw(report, of);
  } catch (error) {
    update("top-problem", `${shown ? "Keys, prefixes and clients are out of date" : "Keys, prefixes and clients are not available"}: ${error.message}`);
  }
}

access.addEventListener("change", refreshTop);
byId("of").addEventListener("change", refreshTop);
byId("curves").addEventListener("click", (event) => {
  const button = event.target.closest("button");
  if (!button) return;
  chosen = button.dataset.keyspace ?? null;
  drawMemory(shown);
});
