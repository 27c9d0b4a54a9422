// The commands that take a hop to a controller with their shard, and the hashing of the clients that would avoid it.
import { get } from "./api.js";
import { byId, element, key, keyspace, marked, update } from "./dom.js";
import { listed, percent, sum } from "./format.js";

// counts has the counters of the controllers in the last ten seconds, oldest first.
let counts = [];

// measureHops returns the shares of commands that have taken a hop lately: of all, and by controller.
// A share is null without commands.
export function measureHops({ own, placement }) {
  const controllers = placement?.controllers ?? [];
  counts = counts.filter((c, i) => own.now - c.now <= 10000 || i === counts.length - 1);
  const before = counts[0]?.controllers ?? [];
  counts.push({ now: own.now, controllers });
  const changes = controllers.flatMap((c) => {
    const old = before.find((b) => b.controller === c.controller);
    // Counters begin anew at a restart, and a controller that does not respond has none.
    if (!(old?.commands > 0 && c.commands > old.commands)) return [];
    return { name: c.controller, commands: c.commands - old.commands, forwarded: Math.max(0, (c.forwarded ?? 0) - (old.forwarded ?? 0)) };
  });
  const shareOf = (some) => (some.length > 0 ? sum(some.map((c) => c.forwarded)) / sum(some.map((c) => c.commands)) : null);
  return { all: shareOf(changes), at: (name) => shareOf(changes.filter((c) => c.name === name)) };
}

export function drawHops({ keyspaces, shards }, hops) {
  const following = keyspaces.filter((k) => k.client_hashing);
  const unmatched = [...new Set(shards.filter((s) => s.server && !s.home).map((s) => s.server))];
  update("hops",
    element("p", {}, hops.all !== null && [element("strong", {}, percent(hops.all)), " of the commands take a hop, as their controller has no copy of their shard. "],
      following.length === 0 && "The setting client-hashing places shards where clients send their keys."),
    following.map((k) => element("p", {}, "Client hashing", keyspaces.length > 1 && [" of ", keyspace(k.prefix)], " is ", key(k.client_hashing))),
    unmatched.length > 0 && element("p", {}, marked("fair", `No controller matches ${listed(unmatched)} in the list of servers.`)));
}

// Trying the known hashings on a sample of keys costs each controller CPU, so it is done on request only.
byId("find-fit").addEventListener("click", async () => {
  update("fit", "Comparing a sample of keys with the known hashings ...");
  try {
    const { fit } = await get("shards?fit=1");
    update("fit", fit.summary);
  } catch (error) {
    update("fit", marked("bad", `The comparison failed: ${error.message}`));
  }
});
