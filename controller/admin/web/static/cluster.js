// What the response of api/cluster means: the state of each controller and shard. Nothing here draws.
import { sum } from "./format.js";

// Views are taken within a second of each other. A greater difference is that of the clocks.
const sameMoment = 2000;

export const seenBy = (view, name) => view?.members?.find((m) => m.name === name);

// stateOf judges a controller by its gossip state and by its own view. now is the clock
// of the controller that saw the gossip state.
function stateOf(node, now) {
  const seen = node.seen;
  const since = seen?.since ? now - seen.since : 0;
  if (seen?.missed) return { kind: "bad", word: "stopped", why: "it was shut down, and is expected back", since, help: "member-down" };
  if (seen?.state === "left") return { kind: "faint", word: "left", why: "stopped by its operator", since };
  if (!node.view) {
    if (seen?.state === "failed") return { kind: "bad", word: "failed", why: node.error, since, help: "member-down" };
    if (seen?.state === "ready") return { kind: "fair", word: "ready, without figures", why: node.error, serves: true };
    return { kind: "fair", word: "not ready", why: node.error };
  }
  const { health, health_since: at, now: then } = node.view;
  if (health) return { kind: "bad", word: "not ready", why: health, since: at ? then - at : 0, help: "not-ready" };
  return { kind: "good", word: "ready", serves: true };
}

function roleOf(node, best) {
  const role = (seenBy(best, node.name) ?? node.seen)?.role;
  const own = node.view?.ordered?.role;
  if (own === "follower" && role === "voter") return "follower, votes";
  return own ?? (role === "self" ? "asked" : role) ?? "alone";
}

const kindOfCoverage = { all: "good", some: "fair", none: "bad" };

// interpret returns the cluster as the rest of the page uses it.
export function interpret(response) {
  const own = response.nodes.find((n) => n.name === response.asked).view;
  // Gossip forgets a member that the engine still counts.
  const forgotten = (own.members ?? []).filter((m) => !response.nodes.some((n) => n.name === m.name));
  const nodes = [...response.nodes, ...forgotten.map((m) => ({ name: m.name, error: "its address is not known" }))];
  const answering = nodes.filter((n) => n.view);
  // Only a leader knows how far the others are.
  const best = answering.find((n) => n.view.ordered?.role === "leader")?.view ?? own;
  nodes.forEach((n, index) => {
    n.index = index;
    n.seen = seenBy(own, n.name);
    n.state = stateOf(n, own.now);
    n.role = roleOf(n, best);
    n.history = n.view ?? n.last; // a failed controller as it last answered
    const ahead = n.view ? n.view.now - own.now : 0;
    n.ahead = Math.abs(ahead) > sameMoment ? ahead : 0;
  });
  const members = nodes.filter((n) => n.state.word !== "left");
  const placement = response.shards;
  const shards = placement?.shards ?? [];
  const keyspaces = placement?.keyspaces?.all ?? [];
  for (const shard of shards) {
    shard.replicas ??= [];
    shard.filling = shard.replicas.filter((r) => r.state === "filling");
    shard.kind = kindOfCoverage[shard.coverage];
  }
  const weight = (some) => sum(some.map((s) => s.items + 1)); // empty shards count, too
  for (const n of nodes) {
    n.shards = shards.filter((s) => s.replicas.some((r) => r.controller === n.name));
    n.holds = shards.length > 0 ? weight(n.shards) / weight(shards) : 1; // its share of all items
  }
  return { own, best, nodes, members, answering, placement, shards, keyspaces, verdict: response.verdict, needsToken: response.keys_need_token };
}

// stored returns the items and bytes of the cluster, each counted once.
export function stored({ shards, answering }) {
  if (shards.length === 0) {
    const most = (name) => Math.max(...answering.map((n) => n.view[name]));
    return { items: most("items"), bytes: most("backend_used") || most("memory_used") };
  }
  return { items: sum(shards.map((s) => s.items)), bytes: sum(shards.map((s) => s.bytes)) };
}
