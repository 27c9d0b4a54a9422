// The top of the page: is all data served, what lacks a copy, and when is that repaired?
// Each answer is {kind, text, detail, help}; help names a runbook.
import { byId, element, guide, marked, marks, update } from "./dom.js";
import { bytes, count, counted, duration, listed, plural, ranges, sentence, share, sum } from "./format.js";

const names = (nodes) => listed(nodes.map((n) => n.name));
const are = (nodes) => `${names(nodes)} ${plural(nodes.length, "is", "are")}`;
const inState = (nodes, word) => nodes.filter((n) => n.state.word === word);
const spaceName = (prefix) => (prefix ? `"${prefix}"` : "the default keyspace");
const nothingToRepair = { kind: "good", text: "Nothing to repair", detail: "" };

function shardsInWords(shards, keyspaces) {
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

function served({ own, members, shards, keyspaces }) {
  const controllers = controllersInWords(members);
  const serving = members.filter((n) => n.state.serves);
  const unserved = shards.filter((s) => s.kind === "bad");
  if (own.health && serving.length > 0) {
    const detail = `${sentence(own.health)} ${are(serving)} ready, and may see more of the cluster.`;
    return { kind: "bad", text: `${own.name} does not serve`, detail, help: "not-ready" };
  }
  if (unserved.length > 0) {
    const text = `${unserved.length} of ${counted(shards.length, "shard")} ${plural(unserved.length, "is", "are")} not served`;
    return { kind: "bad", text, detail: `${shardsInWords(unserved, keyspaces)} ${controllers}`, help: "shard-unavailable" };
  }
  if (own.health) return { kind: "bad", text: "No controller is ready", detail: `${own.name}: ${own.health}.`, help: "not-ready" };
  if (own.unserved) return { kind: "bad", text: "Not all data is served", detail: `At ${own.name}, ${own.unserved}.`, help: "shard-unavailable" };
  return { kind: "good", text: "All data is served", detail: controllers };
}

// quorumInWords tells how many more voters may fail; nothing at the levels without a quorum.
function quorumInWords({ best, members }) {
  if (!best.ordered?.voters) return "";
  const up = members.filter((n) => ["voter", "leader"].includes(n.seen?.role) && n.seen.state !== "failed").length;
  const spare = up - (Math.floor(best.ordered.voters / 2) + 1);
  if (spare < 0) return `${up} of ${best.ordered.voters} voters ${plural(up, "is", "are")} no quorum.`;
  return spare === 0 ? "One more failure costs the quorum." : `${spare} may fail without loss of the quorum.`;
}

// withOneShard judges a cluster in which each controller has all keys.
function withOneShard(cluster) {
  const { members } = cluster;
  const [failed, cutOff] = [inState(members, "failed"), inState(members, "cut off")];
  const lacking = members.filter((n) => !n.state.serves || cutOff.includes(n));
  if (members.length === 1) return [{ kind: "faint", text: "Each key has one copy", detail: "There is no other controller." }, nothingToRepair];
  if (lacking.length === 0) {
    return [{ kind: "good", text: `Each key has ${members.length} copies`, detail: "One is on each controller." }, nothingToRepair];
  }
  // Without a quorum, a controller that runs is not ready, and has its copy all the same.
  const missing = failed.length + cutOff.length > 0 && cluster.own.health ? [...failed, ...cutOff] : lacking;
  const copies = {
    kind: "fair", text: `Each key has ${members.length - missing.length} of ${members.length} copies`,
    detail: `The ${plural(missing.length, "copy", "copies")} on ${are(missing)} missing or behind. ${quorumInWords(cluster)}`,
  };
  if (failed.length > 0) {
    const text = `When ${names(failed)} ${plural(failed.length, "runs", "run")} again`;
    const detail = `Start ${plural(failed.length, "it, or a replacement under its name", "them, or replacements under their names")}. A controller catches up by itself.`;
    return [copies, { kind: "fair", text, detail, help: "member-down" }];
  }
  if (cutOff.length > 0) return [copies, { kind: "fair", text: "When the partition ends", detail: "The copies then catch up by themselves.", help: "partition" }];
  const text = `When ${are(lacking)} ready`;
  return [copies, { kind: "fair", text, detail: `${lacking[0].name}: ${lacking[0].state.why}.`, help: "not-ready" }];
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

function copying(shards, now) {
  const leftOf = (s) => Math.max(0, Math.max(s.wanted - s.copies, s.filling.length) * s.bytes - sum(s.filling.map((r) => r.bytes)));
  const left = sum(shards.map(leftOf));
  const seconds = secondsLeft(now, left);
  const filling = shards.filter((s) => s.filling.length > 0).length;
  return {
    kind: "fair", text: seconds === undefined ? "Copying now" : `Copying: about ${duration(Math.max(seconds, 1))} left`,
    detail: `${counted(filling, "shard is", "shards are")} being copied; ${bytes(left)} remain.`,
  };
}

// waiting tells when the copies of absent controllers are made anew.
function waiting({ own, nodes }, absent) {
  const longest = Math.max(...absent.map((name) => nodes.find((n) => n.name === name)?.state.since ?? 0));
  const wait = own.replace_after - longest;
  const detail = `Copies are made anew after an absence of ${duration(own.replace_after / 1000)} (replace-after), or when ${listed(absent)} ${plural(absent.length, "is", "are")} back.`;
  if (longest === 0) return { kind: "fair", text: `Within ${duration(own.replace_after / 1000)}`, detail };
  return { kind: "fair", text: wait > 0 ? `Begins in about ${duration(wait / 1000)}` : "About to begin", detail };
}

const controllersOf = (shards, state) => [...new Set(shards.flatMap((s) => s[state]))].sort();

// repairOfUnserved tells when shards are served again that wait for absent controllers.
function repairOfUnserved(own, unserved) {
  const continuesAlone = (s) => s.needsLeader && s.replicas.length === 2 && s.absent.length === 1;
  if (own.ordered?.leader && unserved.every(continuesAlone)) {
    return { kind: "bad", text: "In a few seconds", detail: "A shard with two replicas continues with one when the other has been absent for 5 s.", help: "shard-unavailable" };
  }
  const absent = controllersOf(unserved, "absent");
  const emptied = unserved.some((s) => !s.needsLeader) ? ` At causal and eventual it begins anew, empty, after ${duration(own.replace_after / 1000)} (replace-after).` : "";
  const text = `When ${listed(absent)} ${plural(absent.length, "is", "are")} back`;
  return { kind: "bad", text, detail: `A shard is served again when enough of its controllers run.${emptied}`, help: "shard-unavailable" };
}

function repairOfShards(cluster, lacking) {
  const { own, members, shards } = cluster;
  const absent = controllersOf(lacking, "absent");
  const failing = controllersOf(lacking, "failing");
  const live = members.filter((n) => n.seen?.state !== "failed").length;
  const wanted = Math.max(0, ...lacking.map((s) => s.wanted));
  const moving = shards.filter((s) => s.filling.length > 0);
  const failed = inState(members, "failed");
  if (lacking.length === 0 && failed.length > 0) {
    const detail = "No copy needs that, but a controller that is absent counts as partitioned.";
    return { kind: "fair", text: `Start or replace ${names(failed)}`, detail, help: "member-down" };
  }
  if (lacking.length === 0) return { ...nothingToRepair, detail: moving.length > 0 && `${counted(moving.length, "shard is", "shards are")} moving to another controller.` };
  const unserved = lacking.filter((s) => s.kind === "bad" && s.absent.length > 0);
  if (unserved.length > 0) return repairOfUnserved(own, unserved);
  if (lacking.some((s) => s.filling.length > 0)) return copying(lacking, own.now);
  if (own.ordered && !own.ordered.leader) {
    return { kind: "bad", text: "Not before there is a quorum", detail: "The map of shards cannot change. Start the failed controllers.", help: "no-leader" };
  }
  if (live < wanted) {
    const detail = `${wanted} copies need as many controllers, and ${counted(live, "is", "are")} up.`;
    return { kind: "fair", text: "When you start or add a controller", detail, help: "shards-lack-replicas" };
  }
  if (absent.length > 0) return waiting(cluster, absent);
  if (failing.length > 0) {
    return { kind: "fair", text: `When the replicas on ${listed(failing)} serve again`, detail: "They run, but do not serve their level. The events may tell why." };
  }
  return { kind: "fair", text: "About to begin", detail: "Missing copies are made a few at a time. A new controller begins to take its share within a minute." };
}

function withShards(cluster) {
  const { shards } = cluster;
  const lacking = shards.filter((s) => s.kind !== "good");
  const repair = repairOfShards(cluster, lacking);
  if (lacking.length === 0) {
    const wanted = shards.map((s) => s.wanted);
    const [least, most] = [Math.min(...wanted), Math.max(...wanted)];
    const text = least === most ? `Each key has ${counted(most, "copy", "copies")}` : `Each key has ${least} to ${most} copies`;
    const spaces = cluster.keyspaces.length > 1 ? ` in ${cluster.keyspaces.length} keyspaces` : "";
    return [{ kind: most > 1 ? "good" : "faint", text, detail: `${counted(shards.length, "shard")}${spaces}; no copy is missing.` }, repair];
  }
  const single = lacking.filter((s) => s.copies === 1).length;
  const text = `${lacking.length} of ${counted(shards.length, "shard")} ${plural(lacking.length, "lacks", "lack")} a copy`;
  const risk = single > 0 ? ` ${counted(single, "has", "have")} only one, which another failure can take.` : "";
  return [{ kind: "fair", text, detail: `${shardsInWords(lacking, cluster.keyspaces)}${risk}` }, repair];
}

// withBackends judges the values in backends outside the controllers; undefined if none are known to be missing.
function withBackends({ answering }) {
  const down = answering.filter((n) => n.view.stores?.some((s) => s.down));
  const filling = answering.filter((n) => n.view.repairs?.fill_from && n.view.repairs.fill_lacking > 0);
  if (down.length > 0) {
    return [
      { kind: "fair", text: `A backend server of ${names(down)} is down`, detail: "Its values can be read only if a peer has them." },
      { kind: "fair", text: "When that server answers", detail: "It is then used again.", help: "store-down" },
    ];
  }
  if (filling.length === 0) return undefined;
  const total = (name) => sum(filling.map((n) => n.view.repairs[name]));
  return [
    { kind: "fair", text: `The backend of ${names(filling)} lacks values`, detail: `${count(total("fill_lacking"))} were found missing so far.` },
    { kind: "fair", text: "Backfilling now", detail: `${share(Math.min(1, total("fill_looked") / total("fill_of")))} of the items are checked.` },
  ];
}

// warnings lists what else needs attention.
function warnings({ members, answering, best, keyspaces, placement, verdict }) {
  const all = [];
  if (verdict?.status === "degraded") all.push({ kind: "fair", text: `Degraded: ${verdict.degraded.problems.join("; ")}.` });
  const warn = ({ kind, help }, test, text) => {
    const nodes = answering.filter((n) => test(n.view));
    if (nodes.length > 0) all.push({ kind, text: text(names(nodes), nodes[0].view), help });
  };
  warn({ kind: "bad", help: "disk-full" }, (v) => v.disks?.some((d) => d.free < d.reserve), (at) => `A disk is full at ${at}: writes are rejected.`);
  warn({ kind: "bad", help: "commands-fail" }, (v) => v.samples?.failed?.at(-1) > 0, (at) => `Commands fail with SERVER_ERROR at ${at}.`);
  warn({ kind: "fair" }, (v) => v.memory_warning, (at, v) => `Too little memory at ${at}: ${v.memory_warning}.`);
  for (const { name, view } of answering.filter((n) => n.view.copies_warning)) {
    all.push({ kind: "fair", text: `Fewer copies than it seems at ${name}: ${view.copies_warning}.` });
  }
  const silent = members.filter((n) => !n.view && n.state.serves);
  if (silent.length > 0) all.push({ kind: "fair", text: `The figures and charts lack ${names(silent)}. ${silent[0].name}: ${silent[0].error}.` });
  if (best.ordered?.refused) all.push({ kind: "bad", text: `${best.ordered.refused} committed changes did not apply, which is a bug.`, help: "refused-changes" });
  const fallback = keyspaces.filter((k) => k.fallback).map((k) => spaceName(k.prefix));
  if (fallback.length > 0) all.push({ kind: "fair", text: `Reads of ${listed(fallback)} are served without a quorum, and may be stale.` });
  const change = placement?.keyspaces?.last_change;
  if (change?.items > 0 && !change.ended) {
    all.push({ kind: "faint", text: `The keys of ${spaceName(change.prefix)} are being copied for a change: ${count(change.copied + change.skipped)} of ${count(change.items)} items are done.` });
  }
  return all;
}

const detail = (answer) => [answer.detail, answer.help && [" ", guide(answer.help)]];

// drawStatus returns the worst kind among its answers.
export function drawStatus(cluster) {
  const data = served(cluster);
  let [copies, repair] = cluster.shards.length > 0 ? withShards(cluster) : withOneShard(cluster);
  if (copies.kind !== "fair") [copies, repair] = withBackends(cluster) ?? [copies, repair];
  const more = warnings(cluster);
  update("summary", marked(data.kind, data.text));
  update("served", detail(data));
  for (const [id, title, answer] of [["copies", "Copies", copies], ["repair", "Repair", repair]]) {
    update(id, element("h3", {}, title), element("p", { class: "lead" }, marked(answer.kind, answer.text)), element("p", {}, detail(answer)));
  }
  update("warnings", more.map((w) => element("li", {}, element("strong", { class: w.kind }, marks[w.kind]), " ", detail({ detail: w.text, help: w.help }))));
  const kinds = [data, copies, repair, ...more].map((answer) => answer.kind);
  if (cluster.members.some((n) => n.state.kind !== "good")) kinds.push("fair");
  const worst = ["bad", "fair"].find((kind) => kinds.includes(kind)) ?? "good";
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
