// The shards, as a grid for each keyspace. They are radio buttons, so that the keyboard reaches all with one stop.
import { bar, byId, element, keyspace, marked, marks, update } from "./dom.js";
import { bytes, counted, share } from "./format.js";

let shown = null;
let chosen = null; // the number of a shard

function copiesInWords(shard) {
  if (shard.coverage === "none") return "not served";
  return shard.coverage === "some" ? `${shard.copies} of ${shard.wanted} copies` : counted(shard.copies, "copy", "copies");
}

function replicaInWords(shard, replica) {
  if (replica.state === "filling") return `filling, ${share(replica.bytes / Math.max(shard.bytes, 1))}`;
  return replica.state === "serving" && shard.leader === replica.controller ? "leader" : replica.state;
}

const sizeInWords = (of) => `${counted(of.items, "item")}, ${bytes(of.bytes)}`;

function settingsInWords(space) {
  return [space.level, space.backend && `backend ${space.backend}`, space.memory < 100 && `${space.memory}\u00a0% of memory`].filter((s) => s).join(", ");
}

function cell(shard, largest) {
  const replicas = shard.replicas.map((r) => `${r.controller} ${replicaInWords(shard, r)}`).join(", ");
  const description = `Shard ${shard.shard}: ${copiesInWords(shard)}; ${sizeInWords(shard)}; ${replicas}`;
  const missing = Math.max(0, shard.wanted - shard.copies - shard.filling.length);
  return element("label", { class: `shard ${shard.kind}`, title: description, "data-id": shard.shard },
    element("input", { type: "radio", name: "shard", value: shard.shard, class: "unseen", "aria-label": description }),
    element("span", {}, shard.kind !== "good" && `${marks[shard.kind]}\u2009`, shard.shard),
    element("span", { class: "copies" }, "●".repeat(shard.copies), "◐".repeat(shard.filling.length), "○".repeat(missing)),
    bar(shard.bytes / largest));
}

function grid(space, { shards, keyspaces }) {
  const own = shards.filter((s) => s.keyspace === space.prefix);
  const largest = Math.max(1, ...own.map((s) => s.bytes));
  // Of many keyspaces, those with one shard share rows, and have their settings in the details of the shard.
  const wide = own.length > 1 || keyspaces.length <= 6;
  const notes = wide ? [settingsInWords(space), sizeInWords(space)] : [bytes(space.bytes)];
  if (space.full > 0) notes.push(`${share(space.full / 100)} full`);
  return element("div", { class: wide ? "keyspace wide" : "keyspace", "data-id": space.prefix },
    element("div", {}, element("h3", {}, keyspaces.length > 1 ? keyspace(space.prefix) : "All keys"), notes.map((text) => element("p", { class: "note" }, text))),
    element("div", { class: "grid" }, own.map((s) => cell(s, largest))));
}

function details(shard, space) {
  const kinds = { serving: "good", filling: "fair", leaving: "fair" };
  return [element("strong", {}, `Shard ${shard.shard}`), shard.keyspace && [" of ", keyspace(shard.keyspace)],
    ` (${settingsInWords(space)}): ${copiesInWords(shard)}; ${sizeInWords(shard)}. `,
    shard.server && `Clients send its keys to ${shard.server}${shard.home ? `, which is ${shard.home}` : ""}. `,
    shard.replicas.map((r) => element("span", { class: "replica" }, `${r.controller} `, marked(kinds[r.state] ?? "bad", replicaInWords(shard, r))))];
}

export function drawShards(cluster) {
  shown = cluster;
  const { shards, keyspaces } = cluster;
  document.body.classList.toggle("has-shards", shards.length > 0);
  if (shards.length === 0) return;
  // The large keyspaces come first, so that the small ones share rows.
  update("shards", [...keyspaces].sort((a, b) => b.shards - a.shards || a.prefix.localeCompare(b.prefix, "en", { numeric: true })).map((k) => grid(k, cluster)));
  const worst = shards.find((s) => s.kind === "bad") ?? shards.find((s) => s.kind === "fair");
  const shard = shards.find((s) => s.shard === chosen) ?? worst ?? shards[0];
  byId("shards").querySelector(`input[value="${shard.shard}"]`).checked = true;
  update("shard", details(shard, keyspaces.find((k) => k.prefix === shard.keyspace)));
}

byId("shards").addEventListener("change", (event) => {
  chosen = Number(event.target.value);
  drawShards(shown);
});
