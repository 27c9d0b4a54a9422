// The logs of all controllers, in which lines about the same thing are one event.
import { byId, column, element, marked, table, update } from "./dom.js";
import { clock, counted, listed, ranges } from "./format.js";

// Lines belong together if at most this many milliseconds lie between them.
const together = 30000;
const fewEvents = 12;
const manyEvents = 200;
const linesOfEvent = 20;

const levels = { info: { rank: 0, kind: "faint", word: "info" }, warn: { rank: 1, kind: "fair", word: "warning" } };

// lineOf reads an event of a controller.
function lineOf(event, node) {
  const [, message] = /^(.*?); shard \d+(?:;|$)/s.exec(event.text) ?? [];
  return {
    ...event, controller: node.name, message: message ?? event.text, shards: event.shards ?? [],
    until: Date.parse(event.time) - node.ahead, since: Date.parse(event.since ?? event.time) - node.ahead,
  };
}

function eventOf(lines) {
  const { level, message, text, since } = lines[0];
  const shards = [...new Set(lines.flatMap((l) => l.shards))];
  const alike = lines.every((l) => l.text === text) && shards.length <= 1;
  const times = Math.max(...lines.map((l) => l.times));
  let title = times > 1 ? `${text} (${times} times)` : text;
  if (!alike) title = `${message}; ${shards.length > 1 ? `${shards.length} shards:` : "shard"} ${ranges(shards)}`;
  return {
    ...(levels[level] ?? { rank: 2, kind: "bad", word: level }), id: `${since} ${message}`, title, since,
    until: Math.max(...lines.map((l) => l.until)), controllers: [...new Set(lines.map((l) => l.controller))].sort(), lines: alike ? [] : lines,
  };
}

// groupEvents returns the events of the cluster, newest first. Lines with the same message are one event, whichever
// controller has logged them and whichever shard they are about.
export function groupEvents({ nodes }) {
  const lines = nodes.flatMap((n) => (n.history?.events ?? []).map((e) => lineOf(e, n))).sort((a, b) => a.since - b.since);
  const groups = [];
  const newest = new Map();
  for (const line of lines) {
    const subject = `${line.level} ${line.shards.length > 0} ${line.message}`;
    let group = newest.get(subject);
    if (!group || line.since - group.until > together) {
      group = { lines: [], until: line.until };
      groups.push(group);
      newest.set(subject, group);
    }
    group.lines.push(line);
    group.until = Math.max(group.until, line.until);
  }
  return groups.map((g) => eventOf(g.lines)).sort((a, b) => b.until - a.until);
}

function described(event) {
  if (event.lines.length === 0) return event.title;
  const others = (l) => l.shards.length > 1 && ` (the last of ${l.times} lines, for shards ${ranges(l.shards)})`;
  return element("details", {}, element("summary", {}, event.title),
    element("ul", {}, event.lines.slice(-linesOfEvent).reverse().map((l) => element("li", {}, `${l.controller}: ${l.text}`, others(l)))));
}

const columns = [
  column("Time", (e) => element("time", { datetime: new Date(e.until).toISOString() }, clock(e.until))),
  column("Level", (e) => (e.rank > 0 ? marked(e.kind, e.word) : element("span", { class: "faint" }, e.word))),
  column("Controllers", (e) => listed(e.controllers)),
  column("Event", described, "long"),
];

let shown = [];
let showsOlder = false;

export function drawEvents(events) {
  shown = events.slice(0, manyEvents);
  // Routine events do not push the newest warnings out of the short list.
  const warnings = shown.filter((e) => e.rank > 0).slice(0, fewEvents / 2);
  const few = shown.filter((e, i) => i < fewEvents || warnings.includes(e));
  update("events", table("Events, newest first", columns, showsOlder ? shown : few, { captioned: false, attributes: (e) => ({ "data-id": e.id }) }));
  byId("older").hidden = few.length === shown.length;
  update("older", showsOlder ? "Show fewer events" : `Show ${counted(shown.length - few.length, "more event")}`);
}

byId("older").addEventListener("click", () => {
  showsOlder = !showsOlder;
  drawEvents(shown);
});
