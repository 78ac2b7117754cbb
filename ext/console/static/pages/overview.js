import { changeOf, sum } from "../cluster.js";
import { h } from "../dom.js";
import { findingCard, problems } from "../findings.js";
import { bytes, compact, count, duration, micros } from "../format.js";
import { latencyChart, load, throughputChart } from "../load.js";
import { events, sites, status } from "../poll.js";
import { ring } from "../ring.js";
import { databases, surveySources } from "../survey_cards.js";
import { card, muted, show, stat, table } from "../widgets.js";
import { eventList } from "./events.js";
import { nodeTable } from "./nodes.js";

const NODES_MAX = 7;
const EVENTS_MAX = 6;
const SITES_MAX = 20;
const SITE_LAG_MS_MAX = 60000;

function restorePoint(backup) {
  if (!backup) return muted("backup is off");
  const age = backup.last_point_ms ? [duration(backup.last_point_age_ms), muted(" ago")] : muted(backup.known === false ? "unknown" : "none yet");
  return [age, backup.state === "failing" && muted(", failing")];
}

function standbyLag({ role, lag_ms, failing }) {
  return role === "standby" ? [duration(lag_ms), muted(failing ? " behind, failing" : " behind")] : role;
}

function stats({ cluster, nodes, groups }) {
  const share = (rows, test) => [count(rows.filter(test).length), muted(` of ${count(rows.length)}`)];
  const measured = (name, format) => {
    const value = load.error ? null : load.value?.[name];
    return typeof value === "number" ? format(value) : "–";
  };
  return h("dl.card.stats", null,
    stat("Nodes up", share(nodes.filter((node) => node.up || node.problem), (node) => node.up)),
    stat("Groups with a leader", share(groups, (group) => group.leader)),
    stat("Moves and splits", count(groups.filter(changeOf).length)),
    stat("Keys", compact(sum(groups, (group) => group.keys))),
    stat(h("a.quiet", { href: "#storage" }, "Data"), databases.value && !databases.error ? bytes(sum(databases.value, (one) => one.bytes)) : "–"),
    stat("Commands/s", measured("rate", compact)),
    stat("p99 latency", measured("p99", micros)),
    stat(h("a.quiet", { href: "#backups" }, "Last restore point"), restorePoint(cluster.backup)),
    cluster.standby && stat("Standby", standbyLag(cluster.standby)));
}

// Nodes with a problem come first if not all nodes fit.
function someNodes({ nodes }) {
  if (nodes.length <= NODES_MAX) return nodeTable(nodes);
  return nodeTable([...nodes].sort((a, b) => (a.status === "up") - (b.status === "up")).slice(0, NODES_MAX));
}

const isLate = ({ lagMs, delayMs }) => lagMs < 0 || lagMs - delayMs > SITE_LAG_MS_MAX;

// Sites with a problem come first.
function sitesCard(all) {
  const rank = (site) => (site.error ? 2 : Number(isLate(site)));
  const age = (ms) => (ms < 0 ? muted("unknown") : duration(ms));
  const rows = [...all].sort((a, b) => rank(b) - rank(a) || b.gaps - a.gaps || a.name.localeCompare(b.name));
  return card("Sites", `${count(all.filter(rank).length)} of ${count(all.length)} links need attention`,
    table("Sites", rows.slice(0, SITES_MAX), (site) => `${site.db} ${site.name}`, {
      Link: (site) => [site.name, site.db > 0 && muted(` in database ${site.db}`)],
      State: (site) => (site.error ? `stopped: ${site.error}` : isLate(site) && site.state === "following" ? "lagging" : site.state),
      ">Last contact": (site) => age(site.silentMs),
      ">Lag": (site) => age(site.lagMs),
      ">Backlog": (site) => count(site.pending),
      ">Gaps": (site) => count(site.gaps),
      ">Lost entries": (site) => count(site.lost),
    }));
}

const link = (page, text) => h("a", { href: `#${page}` }, text);
const eventCard = () => card("Recent events", [link("events", "All events"), " · ", link("history", "Past incidents")], eventList(EVENTS_MAX));

export default {
  title: "Overview",
  icon: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  sources: () => [events, sites, ...surveySources()],
  render: () => [
    status.value && stats(status.value),
    problems().length > 0 && findingCard(),
    h("div.columns", null,
      card("Throughput", "Commands per second", show(load, () => throughputChart.placeholder())),
      card("Latency", "From arrival to reply, all nodes", show(load, () => latencyChart.placeholder()))),
    status.value?.groups.length > 1
      ? h("div.columns.uneven", null, card("Slot ring", link("groups", "All groups"), show(status, ring)), eventCard())
      : eventCard(),
    card("Nodes", link("nodes", status.value?.nodes.length > NODES_MAX ? `All ${status.value.nodes.length} nodes` : "All nodes"), show(status, someNodes)),
    sites.value?.length > 0 && sitesCard(sites.value),
    status.value && problems().length === 0 && findingCard(),
  ],
  draw() {
    throughputChart.draw();
    latencyChart.draw();
  },
};
