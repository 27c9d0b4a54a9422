// The page of one controller: every two seconds it asks for the cluster, as this controller reaches it,
// and for the report on keys, and updates what it shows.
import { get, requireToken } from "./api.js";
import { refreshApplications } from "./applications.js";
import { interpret } from "./cluster.js";
import { drawControllers } from "./controllers.js";
import { byId, marks, update } from "./dom.js";
import { drawEvents, groupEvents } from "./events.js";
import { drawCharts, drawFigures } from "./figures.js";
import { drawHops, measureHops } from "./hops.js";
import "./lookup.js";
import { drawShards } from "./shards.js";
import { drawStatus, drawUnreachable } from "./status.js";
import { offerControllers, refreshTop } from "./top.js";

const every = 2000;
const timeout = 5000;

let paused = false;

function draw(cluster) {
  const { own } = cluster;
  const id = own.cluster ? ` cluster ${own.cluster.slice(0, 8)}` : "";
  const events = groupEvents(cluster);
  const hops = measureHops(cluster);
  const kind = drawStatus(cluster);
  document.title = `${marks[kind]} attune ${own.level}${id}`;
  update("level", `${own.level}${id}, seen from ${own.name}`);
  drawFigures(cluster, hops);
  drawCharts(cluster, events);
  drawShards(cluster);
  drawHops(cluster, hops);
  drawControllers(cluster, hops);
  drawEvents(events);
  offerControllers(cluster);
  update("foot", `attune ${own.version}; data of ${new Date(own.now).toISOString()}. For programs: api/cluster, api/node, api/applications, top, metrics.`);
  byId("all").hidden = false;
  requireToken(Boolean(cluster.needsToken));
}

async function refreshCluster() {
  let response;
  try {
    response = await get("api/cluster", { timeout });
  } catch (error) {
    drawUnreachable(error.name === "TimeoutError" ? `no response within ${timeout / 1000} s` : error.message);
    document.title = `${marks.bad} attune does not answer`;
    document.body.classList.add("stale");
    return;
  }
  document.body.classList.remove("stale");
  draw(interpret(response));
}

// repeat calls refresh from now on, two seconds after the last call has ended, if wanted is true then.
async function repeat(refresh, wanted) {
  try {
    if (!paused && wanted()) await refresh();
  } finally {
    setTimeout(repeat, every, refresh, wanted);
  }
}

byId("pause").addEventListener("click", () => {
  paused = !paused;
  update("pause", paused ? "Resume" : "Pause");
  document.body.classList.toggle("paused", paused);
});

// The title of a tab in the background shows the status. The report on keys would only cost.
await repeat(refreshCluster, () => true);
repeat(refreshTop, () => !document.hidden && !byId("all").hidden);
repeat(refreshApplications, () => !document.hidden && !byId("all").hidden);
