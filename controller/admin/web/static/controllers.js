// Each controller: its state, its last sample, its backend and disks, and the peers that it reaches.
import { map } from "./charts.js";
import { seenBy } from "./cluster.js";
import { column, element, guide, marked, marks, numbers, table, update } from "./dom.js";
import { bytes, count, duration, latency, percent, share } from "./format.js";

function state({ state: s }) {
  return [marked(s.kind, s.word), s.since > 0 && ` for ${duration(s.since / 1000)}`, s.why && `: ${s.why}.`, s.help && [" ", guide(s.help)]];
}

function memory(view) {
  return view?.memory_limit ? `${bytes(view.memory_used)} of ${bytes(view.memory_limit)}` : bytes(view?.memory_used);
}

// buffers is the memory that memory-limit does not count.
function buffers(view) {
  const large = (view?.buffers ?? []).filter((b) => b.bytes >= 2 ** 20);
  return large.map((b) => `${b.name} ${bytes(b.bytes)}`).join(", ") || "–";
}

function drawStates({ nodes, best, placement, shards }) {
  const zone = (n) => placement.controllers?.find((c) => c.controller === n.name)?.zone ?? "–";
  const columns = [
    column("Name", (n) => n.name),
    column("State", state, "long"),
    column("Role", (n) => n.role),
    placement?.controllers?.some((c) => c.zone) && column("Zone", zone),
    column("Clients at", (n) => n.view?.listen?.join(", ") ?? n.seen?.listen ?? "–"),
    placement && numbers("Shards", (n) => n.shards.length),
    shards.some((s) => s.leader) && numbers("Leads", (n) => n.shards.filter((s) => s.leader === n.name).length),
    numbers("Lag", (n) => seenBy(best, n.name)?.lag || "–"),
    numbers("Items", (n) => count(n.view?.items)),
    numbers("Memory", (n) => memory(n.view)),
    numbers("Up for", (n) => duration(n.view?.uptime)),
  ];
  update("controllers", table("State of each controller", columns.filter((c) => c), nodes,
    { captioned: false, attributes: (n) => ({ "data-node": n.name, "data-state": n.state.word }) }));
}

function drawMap({ nodes, members }) {
  const reaches = (a, b) => {
    const seen = [[a, b], [b, a]].map(([from, to]) => seenBy(nodes.find((n) => n.name === from).view, to)).filter((m) => m);
    return seen.length > 0 ? seen.every((m) => m.state !== "failed") : undefined;
  };
  update("map", members.length > 1 && map(members.map((n) => ({ name: n.name, kind: n.state.kind, mark: marks[n.state.kind] })), reaches));
}

function drawNotes({ best: { ordered, gossip }, answering, placement }) {
  const notes = [];
  if (ordered && placement) notes.push("Role and lag are those in the metadata group, which has the map of shards.");
  if (ordered?.leader) {
    notes.push(`Leader ${ordered.leader}, term ${ordered.term}, ${ordered.voters} voters; log committed to ${ordered.commit}.`);
  } else if (ordered) {
    notes.push(`No leader for ${duration(ordered.leaderless / 1000)}: no quorum; ${placement ? "shards cannot move" : "writes are rejected"}.`);
  }
  if (gossip) {
    notes.push(`Clock skew: the median is ${gossip.skew} ms ahead. Tombstones: ${gossip.tombstones}${gossip.waits ? ` (${gossip.waits})` : ""}.`,
      `Reconciliations: ${gossip.reconciles}; keys that differed in the last one: ${gossip.differing}.`);
  }
  const open = answering.filter((n) => n.view.unprotected).map((n) => `${n.name} (${n.view.unprotected})`);
  if (open.length > 0) notes.push(`Not encrypted, and reachable from other machines: ${open.join("; ")}.`);
  update("notes", notes.join(" "));
}

function drawNewest({ nodes, placement }, hops) {
  const newest = (head, name, format = count) => numbers(head, (n) => format(n.view?.samples?.[name]?.at(-1)));
  const columns = [
    column("Controller", (n) => n.name),
    newest("Reads/s", "reads"), newest("Writes/s", "writes"), newest("Failed/s", "failed"), newest("Hit rate", "hits", percent),
    placement && numbers("Hops", (n) => percent(hops.at(n.name))),
    newest("Read p50", "read_p50", latency), newest("Read p99", "read_p99", latency), newest("Read p99.9", "read_p999", latency),
    newest("Write p50", "write_p50", latency), newest("Write p99", "write_p99", latency), newest("Write p99.9", "write_p999", latency),
    numbers("Clients", (n) => count(n.view?.connections)), newest("Behind", "behind"), newest("Ahead", "ahead"), newest("Differing", "differing"),
  ];
  update("now", table("Last five seconds", columns.filter((c) => c), nodes));
}

function drawReach({ nodes, answering }) {
  const seen = (from, to) => {
    if (from === to) return "itself";
    const { state: word = "unknown", round_trip: nanoseconds } = seenBy(from.view, to.name) ?? {};
    return [marked({ ready: "good", failed: "bad", left: "faint" }[word] ?? "fair", word), nanoseconds > 0 && `, ${latency(nanoseconds / 1e6)}`];
  };
  const columns = [column("Seen by", (n) => n.name), ...nodes.map((to) => column(to.name, (from) => seen(from, to)))];
  update("reach", table("Connectivity", columns, answering, { captioned: false }));
}

function backfill(repairs) {
  if (!repairs) return "–";
  if (repairs.fill_blocked) return `blocked: ${repairs.fill_blocked}`;
  if (!repairs.fill_from) return `no; ${count(repairs.filled)} values so far`;
  const done = Math.min(1, repairs.fill_looked / Math.max(repairs.fill_of, 1));
  return `from ${repairs.fill_from}: ${share(done)} of ${count(repairs.fill_of)}, ${count(repairs.fill_lacking)} lacking`;
}

// drawStores has a row for each server of a backend. What is counted by controller stands in the first.
function drawStores({ answering }) {
  const rows = answering.flatMap(({ name, view }) => (view.stores?.length ? view.stores : [null]).map((store, i) => ({ name, view, store, first: i === 0 })));
  const health = ({ store, view }) => {
    if (!store) return marked("good", view.backend.startsWith("pebble:") ? "local files" : "in memory");
    return store.down ? marked("bad", "down") : marked("good", "up");
  };
  const full = ({ view }) => view.backend_capacity > 0 && `${bytes(view.backend_used)} of ${bytes(view.backend_capacity)}`;
  const ofServers = [numbers("p50", (r) => latency(r.store?.p50)), numbers("p99", (r) => latency(r.store?.p99)), numbers("Errors", (r) => count(r.store?.errors))];
  const ofRepairs = [
    numbers("Repaired", (r) => r.first && count(r.view.repairs?.repaired)),
    numbers("Queued", (r) => r.first && bytes(r.view.repairs?.waiting)),
    column("Backfill", (r) => r.first && backfill(r.view.repairs), "long"),
  ];
  update("stores", table("Backends", [
    column("Controller", (r) => r.name), column("Backend", (r) => r.store?.server ?? r.view.backend), column("State", health),
    ...(rows.some(full) ? [numbers("Used", (r) => r.first && full(r))] : []),
    ...(rows.some((r) => r.store) ? ofServers : []), ...(rows.some((r) => r.view.repairs) ? ofRepairs : []),
    column("Buffers, besides the memory limit", (r) => r.first && buffers(r.view), "long"),
  ], rows));
}

function drawDisks({ answering }) {
  const kindOf = (d) => {
    if (d.free < d.reserve) return "bad";
    return d.free < 4 * d.reserve || d.free < d.total / 20 ? "fair" : "good";
  };
  update("disks", answering.map(({ name, view }) => (view.disks ?? []).map((d) =>
    element("li", {}, `${name}: ${d.dir} has `, marked(kindOf(d), `${bytes(d.free)} free`), ` of ${bytes(d.total)}`))));
}

export function drawControllers(cluster, hops) {
  for (const draw of [drawStates, drawMap, drawNotes, drawNewest, drawStores, drawDisks, drawReach]) draw(cluster, hops);
}
