import { drain, undrain } from "../actions.js";
import { h } from "../dom.js";
import { bytes, capitalize, compact, count, duration, plural, visible } from "../format.js";
import { status } from "../poll.js";
import { badge, card, muted, nodeName, show, table } from "../widgets.js";

const TONES = { up: "good", draining: "busy", joining: "busy", down: "bad", dead: "bad", full: "bad" };

function state(node) {
  const tone = TONES[node.status] ?? "warn";
  return [badge(tone, capitalize(node.status)), !node.up && tone !== "bad" && [" ", badge("bad", "Down")]];
}

function action(node) {
  const [text, run] = node.status === "draining" ? ["Stop draining", undrain] : ["Drain", drain];
  return h("button", { "aria-label": `${text} node ${node.id}`, onclick: () => run(node) }, text);
}

// The last report of an unreachable node is out of date, so its figures are left out.
const reported = (cell) => (node) => (node.up ? cell(node) : muted("–"));

export function nodeTable(nodes) {
  return table("Nodes", nodes, (node) => node.id, {
    Node: (node) => [nodeName(node.id), node.witness && muted(" witness")],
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
    ">Action": action,
  });
}

export default {
  title: "Nodes",
  icon: "M3 4h18v6H3zM3 14h18v6H3zM7 7h.01M7 17h.01",
  render: () => card("Members", status.value && plural(status.value.nodes.length, "node"),
    show(status, ({ nodes }) => nodeTable(nodes))),
};
