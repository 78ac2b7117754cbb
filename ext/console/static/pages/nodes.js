import { canRemove, drain, explainRecovery, remove, undrain } from "../actions.js";
import { h } from "../dom.js";
import { bytes, capitalize, compact, count, duration, micros, plural, visible } from "../format.js";
import { status } from "../poll.js";
import { badge, card, muted, nodeLink, show, table } from "../widgets.js";

const TONES = { up: "good", draining: "busy", joining: "busy", down: "bad", dead: "bad", full: "bad", stalled: "bad" };

function state(node) {
  if (node.status === "dead" && !node.problem) return [badge("plain", "Dead"), muted(" no replicas")];
  const tone = TONES[node.status] ?? "warn";
  return [badge(tone, capitalize(node.status)), !node.up && tone !== "bad" && [" ", badge("bad", "Down")]];
}

// Only a running node can be drained.
function actions(node) {
  const offered = [
    !node.up && ["Recover", explainRecovery],
    node.status === "draining" ? ["Stop draining", undrain] : node.up && ["Drain", drain],
    canRemove(node, status.value) && ["Remove", remove],
  ].filter(Boolean);
  return offered.map(([text, run]) => h("button", { "data-key": text, "aria-label": `${text} node ${node.id}`, onclick: () => run(node) }, text));
}

// The last report of an unreachable node is out of date, so its figures are left out.
const reported = (cell) => (node) => (node.up ? cell(node) : muted("–"));

export function nodeTable(nodes) {
  return table("Nodes", nodes, (node) => node.id, {
    Node: (node) => [nodeLink(node.id), node.witness && muted(" witness")],
    State: state,
    Address: (node) => visible(node.address, 300),
    Zone: (node) => visible(node.zone),
    ">Leads": reported((node) => count(node.leads)),
    ">Follows": reported((node) => count(node.follows)),
    ">Keys": reported((node) => compact(node.keys)),
    ">Memory": reported((node) => bytes(node.memory_bytes)),
    ">Disk": reported((node) => bytes(node.disk_bytes + node.wal_bytes)),
    ">Free": reported((node) => bytes(node.disk_free_bytes)),
    ">Uptime": reported((node) => duration(node.uptime_s * 1000)),
    ">Action": actions,
  });
}

// One row per zone. The last columns form the matrix of round-trip times.
function zoneTable({ list, leader_order: [leaderZone] }) {
  const roundTrips = list.map(({ name }, to) => [`>RTT to ${visible(name)}`,
    (zone) => (zone.rtt_us[to] < 0 ? muted("–") : micros(zone.rtt_us[to]))]);
  return table("Zones", list, (zone) => `zone ${zone.name}`, {
    Zone: (zone) => [visible(zone.name), zone.name === leaderZone && muted(" preferred for leaders")],
    ">Nodes up": (zone) => `${zone.nodes_up} of ${zone.nodes}`,
    ">Leads": (zone) => count(zone.leads),
    ">Groups at risk": (zone) => count(zone.groups_at_risk),
    ...Object.fromEntries(roundTrips),
  });
}

function zoneCard(zones) {
  const verdict = zones.survives_zone_loss ? badge("good", "Survives the loss of a zone")
    : [badge(zones.list.length > 1 ? "warn" : "plain", "Does not survive the loss of a zone"), " ",
      visible(capitalize(zones.reason), 300)];
  return card("Zones", `survive ${zones.survive}, leader-zones ${visible(zones.leader_zones, 200)}`,
    h("p.problem", null, verdict), zoneTable(zones));
}

export default {
  title: "Nodes",
  icon: "M3 4h18v6H3zM3 14h18v6H3zM7 7h.01M7 17h.01",
  render: () => [
    card("Members", status.value && plural(status.value.nodes.length, "node"),
      show(status, ({ nodes }) => nodeTable(nodes))),
    status.value?.cluster.zones && zoneCard(status.value.cluster.zones),
  ],
};
