// The applications and their proxies, as the proxies have reported them. The section is hidden without any, and while the page lacks the token.
import { access, getPrivate, locked } from "./api.js";
import { byId, column, marked, numbers, table, update } from "./dom.js";
import { bytes, count, counted, duration, latency, percent } from "./format.js";

// The page lists so many proxies: those with failures and debts first.
const maxListed = 200;

const failed = numbers("Failed", (row) => (row.failed > 0 ? marked("bad", count(row.failed)) : "0"));
const commands = numbers("Commands/s", (row) => count(row.commands_per_second));
const p99 = numbers("p99", (row) => latency(row.p99_seconds && 1000 * row.p99_seconds));
const owed = numbers("Owed", (row) => count(row.owed));

const applicationColumns = [
  column("Application", (a) => a.name),
  numbers("Proxies", (a) => count(a.proxies)),
  commands,
  numbers("Hits", (a) => percent(a.hit_ratio)),
  failed,
  p99,
  numbers("Memory", (a) => bytes(a.memory_bytes)),
];

const proxyColumns = [
  column("Machine", (p) => p.machine || "–"),
  column("Address", (p) => p.address || "local"),
  column("Listen", (p) => p.listen),
  column("Application", (p) => p.application),
  column("Version", (p) => p.version || "–"),
  column("Login of", (p) => p.login_issued?.slice(0, 10) ?? "–"),
  numbers("Last report", (p) => `${duration(p.report_age_ms / 1000)} ago`),
  commands,
  failed,
  p99,
  numbers("Cached", (p) => percent(p.cached_ratio)),
  owed,
];

function draw({ applications, proxies, unlisted_proxies: unlisted = 0 }) {
  document.body.classList.toggle("has-applications", applications.length > 0);
  const listed = [...proxies].sort((a, b) => b.failed - a.failed || b.owed - a.owed).slice(0, maxListed);
  const all = proxies.length + unlisted;
  update("applications", table("Applications", applicationColumns, applications, { captioned: false }));
  update("proxy-count", counted(all, "proxy", "proxies"), all > listed.length && `, of which ${listed.length} are listed; see attune show proxies`);
  update("proxies", table("Proxies", proxyColumns, listed, { captioned: false }));
}

export async function refreshApplications() {
  try {
    const reported = locked() ? undefined : await getPrivate("api/applications", 5000);
    draw(reported ?? { applications: [], proxies: [] });
    byId("applications-problem").hidden = true;
  } catch (error) {
    update("applications-problem", `These figures are old: ${error.message}`);
    byId("applications-problem").hidden = false;
  }
}

access.addEventListener("change", refreshApplications);
