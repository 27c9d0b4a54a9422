// The top of the page: is all data served, what lacks a copy, and when is that repaired?
// The answers are the verdict of the controller. This file only draws them, and adds figures.
import { byId, element, guide, marked, marks, update } from "./dom.js";
import { bytes, count, duration, listed, plural, ranges, sentence, share, sum } from "./format.js";

const names = (nodes) => listed(nodes.map((n) => n.name));
const inState = (nodes, word) => nodes.filter((n) => n.state.word === word);
const spaceName = (prefix) => (prefix ? `"${prefix}"` : "the default keyspace");

function shardsInWords(shards, keyspaces) {
  if (shards.length === 0) return "";
  const spaces = [...new Set(shards.map((s) => s.keyspace))].map(spaceName);
  return `${plural(shards.length, "Shard")} ${ranges(shards.map((s) => s.shard))}${keyspaces.length > 1 ? `, in ${listed(spaces)}` : ""}.`;
}

// controllersInWords tells which controllers are not ready, or that all are.
function controllersInWords(members) {
  const troubled = members.filter((n) => n.state.kind === "bad" || !n.state.serves);
  if (troubled.length === 0) return members.length === 1 ? "The controller is ready." : `All ${members.length} controllers are ready.`;
  const words = [...new Set(troubled.map((n) => n.state.word))];
  const ready = members.filter((n) => n.state.serves).length;
  return `${words.map((word) => `${names(inState(troubled, word))}: ${word}`).join("; ")}. ${ready} of ${members.length} controllers ${plural(ready, "is", "are")} ready.`;
}

// progress has how many bytes were left to copy in the last half minute, oldest first.
let progress = [];

// secondsLeft extrapolates the progress of copying; undefined until some has been seen.
function secondsLeft(now, left) {
  progress = progress.filter((p) => p.now < now && now - p.now < 30000);
  progress.push({ now, left });
  const copied = progress[0].left - left;
  return copied > 0 ? (left / copied) * ((now - progress[0].now) / 1000) : undefined;
}

function copyingInWords({ shards, own }) {
  const filling = shards.filter((s) => s.filling.length > 0).length;
  if (filling === 0) return "";
  const leftOf = (s) => Math.max(0, Math.max(s.wanted - s.copies, s.filling.length) * s.bytes - sum(s.filling.map((r) => r.bytes)));
  const left = sum(shards.map(leftOf));
  const seconds = secondsLeft(own.now, left);
  const time = seconds === undefined ? "" : `, about ${duration(Math.max(seconds, 1))}`;
  return `Left to copy: ${bytes(left)}${time}.`;
}

function backfillInWords({ answering }) {
  const filling = answering.map((n) => n.view.repairs).filter((r) => r?.fill_from && r.fill_lacking > 0);
  if (filling.length === 0) return "";
  const total = (name) => sum(filling.map((r) => r[name]));
  return `${share(Math.min(1, total("fill_looked") / total("fill_of")))} of the items are checked; ${count(total("fill_lacking"))} values were missing.`;
}

// warnings lists the problems, and what else the controllers report.
function warnings({ members, answering, keyspaces, placement, verdict }) {
  const all = [];
  if (verdict.degraded?.problems) all.push({ kind: "fair", text: `Degraded: ${verdict.degraded.problems.join("; ")}.` });
  for (const { controllers, text, lines } of verdict.warnings ?? []) {
    all.push({ kind: "fair", text: `At ${listed(controllers)}: ${text}.`, lines });
  }
  if (verdict.evicting) all.push({ kind: "faint", text: `Items are evicted to fit ${verdict.evicting}.` });
  const short = answering.filter((n) => n.view.memory_warning);
  if (short.length > 0) all.push({ kind: "fair", text: `Too little memory at ${names(short)}: ${short[0].view.memory_warning}.` });
  for (const { name, view } of answering.filter((n) => n.view.copies_warning)) {
    all.push({ kind: "fair", text: `Fewer copies than it seems at ${name}: ${view.copies_warning}.` });
  }
  const silent = members.filter((n) => !n.view && n.state.serves);
  if (silent.length > 0) all.push({ kind: "fair", text: `The figures and charts lack ${names(silent)}. ${silent[0].name}: ${silent[0].error}.` });
  const fallback = keyspaces.filter((k) => k.fallback).map((k) => spaceName(k.prefix));
  if (fallback.length > 0) all.push({ kind: "fair", text: `Reads of ${listed(fallback)} are served without a quorum, and may be stale.` });
  const change = placement?.keyspaces?.last_change;
  if (change?.items > 0 && !change.ended) {
    all.push({ kind: "faint", text: `The keys of ${spaceName(change.prefix)} are being copied for a change: ${count(change.copied + change.skipped)} of ${count(change.items)} items are done.` });
  }
  return all;
}

function warningItem({ kind, text, lines = [] }) {
  const settings = lines.map((line) => element("div", {}, element("code", {}, line)));
  return element("li", {}, element("strong", { class: kind }, marks[kind]), " ", text, ...settings);
}

const detail = (answer, ...texts) => [texts.flat().filter((t) => t).join(" "), answer.help && [" ", guide(answer.help)]];

function drawAnswer(id, title, answer, ...texts) {
  update(id, element("h3", {}, title), element("p", { class: "lead" }, marked(answer.kind, answer.text)), element("p", {}, detail(answer, ...texts)));
}

// drawStatus returns the worst kind among the answers.
export function drawStatus(cluster) {
  const { status, served, copies, repair, degraded } = cluster.verdict;
  const shards = (selects) => shardsInWords(cluster.shards.filter(selects), cluster.keyspaces);
  const reason = !["ok", "degraded"].includes(status) && `${cluster.own.name}: ${status}.`;
  update("summary", marked(served.kind, served.text));
  update("served", detail(served, reason, shards((s) => s.coverage === "none"), controllersInWords(cluster.members)));
  drawAnswer("copies", "Copies", copies, shards((s) => s.coverage !== "all"), degraded?.data);
  drawAnswer("repair", "Repair", repair, degraded?.next, degraded?.command && `Command: ${degraded.command}`, copyingInWords(cluster), backfillInWords(cluster));
  update("warnings", warnings(cluster).map(warningItem));
  const worst = ["bad", "fair"].find((kind) => [served, copies, repair].some((answer) => answer.kind === kind)) ?? "good";
  byId("status").dataset.kind = worst;
  return worst;
}

// drawUnreachable replaces the status when the controller that serves the page does not answer.
export function drawUnreachable(why) {
  update("summary", marked("bad", "This controller does not answer"));
  update("served", `${sentence(why)} What this page shows is old: open the page of another controller.`);
  for (const id of ["copies", "repair", "warnings"]) update(id);
  byId("status").dataset.kind = "bad";
}
