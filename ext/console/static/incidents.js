// The incidents that applications cause: their names, their clients, and the card of the open ones.
import { h } from "./dom.js";
import { capitalize, moment, visible } from "./format.js";
import { openIncidents } from "./poll.js";
import { badge, card, empty, muted, nodeName, show, table } from "./widgets.js";

const NAMES = {
  connections: "Connections", reconnects: "Reconnects", "lock-holder": "Lock holder", maxmemory: "Maxmemory",
  "hot-key": "Hot key", "slow-script": "Slow script", "keys-loop": "KEYS in a loop", "slow-reader": "Slow reader",
  "growing-queue": "Growing queue",
};
const TONES = { critical: "bad", warning: "warn", advice: "plain" }; // the most urgent first

export const applicationKind = ({ kind, level }) => ({ tone: TONES[level] ?? "warn", name: NAMES[kind] ?? visible(kind) });

export function clientLine({ address, name, user, library }) {
  const part = (label, value) => value !== "" && [muted(`${label} `), h("strong", null, visible(value)), " "];
  return address !== "" && h("span.wrap", null,
    part("Client", name), part(name ? "at" : "Client at", address), part("user", user), part("library", library));
}

function openTable(rows) {
  const urgency = ({ row }) => Object.keys(TONES).indexOf(row.level);
  return table("Open incidents", [...rows].sort((a, b) => urgency(a) - urgency(b)), ({ node, row }) => `${node} ${row.kind} ${row["from-ms"]}`, {
    Incident: ({ row }) => badge(applicationKind(row).tone, applicationKind(row).name),
    Start: ({ row }) => h("time", null, moment(row["from-ms"])),
    Node: ({ node }) => nodeName(node),
    Description: ({ row }) => [h("span.wrap.wide", null, `${capitalize(visible(row.text, 300))}.`), clientLine(row)],
  });
}

export const openIncidentCard = () => card("Open incidents", h("a", { href: "#history" }, "Past incidents"),
  show(openIncidents, ({ rows }) => (rows.length ? openTable(rows) : empty("No incident is open."))));
