// The page of one node, which the tables of nodes link to.
import { h } from "../dom.js";
import { bytes, compact, micros, percent } from "../format.js";
import { historySources, perSecond, range, selectedNode } from "../history.js";
import { chart, errorCard, errorChart, eventCard, incidentCard, picker } from "../history_cards.js";
import { status } from "../poll.js";
import { address, consoleOf } from "../route.js";
import { card, empty, show } from "../widgets.js";
import nodes, { nodeTable } from "./nodes.js";

const COLOURS = ["--c0", "--c3", "--c1", "--c6"];

const gauge = (name) => ({ series }) => series[name];
const rate = (name, factor = 1) => (report) => perSecond(report, report.series[name]).map((value) => value && value * factor);
const latency = (name) => ({ series }) => series[name].map((us) => us || null);
const meanSync = ({ series }) => series.syncs.map((syncs, i) => (syncs && series.sync_us[i] / syncs) || null);

// `lines` maps each label to a function from the report to the line's values.
function nodeChart(title, note, format, lines, options) {
  return chart(title, note, format, ([report]) => Object.entries(lines).map(([label, valuesOf], i, all) =>
    ({ label, colour: COLOURS[i], fill: all.length === 1, values: valuesOf(report) })), options);
}

const CHARTS = [
  nodeChart("CPU", "Of the synod process; 100% is one core", percent, { Used: rate("cpu_us", 100 / 1e6) }),
  nodeChart("Memory", "Of the synod process", bytes, { Resident: gauge("memory_bytes") }),
  nodeChart("Disk space", "Data and write-ahead log", bytes, { Used: gauge("disk_used_bytes") }),
  nodeChart("Free disk space", "Of the data directory's file system", bytes, { Free: gauge("disk_free_bytes") }, { extreme: "min" }),
  nodeChart("Disk writes", "Bytes per second to the write-ahead log", bytes, { Written: rate("wal_written_bytes") }),
  nodeChart("Disk latency", "A durable write to the write-ahead log", micros,
    { Mean: meanSync, "99th percentile": latency("sync_p99_us") }, { logarithmic: true }),
  nodeChart("Network", "Bytes per second", bytes, {
    "From clients": rate("client_in_bytes"), "To clients": rate("client_out_bytes"),
    "From nodes": rate("peer_in_bytes"), "To nodes": rate("peer_out_bytes") }),
  nodeChart("Clients", "Open connections", compact, { Connections: gauge("clients") }),
  nodeChart("Commands", "Per second, from this node's clients", compact, { Commands: rate("commands") }),
  errorChart,
];

function present() {
  const node = status.value?.nodes.find(({ id }) => id === selectedNode());
  const links = [h("a", { href: address("history", range()) }, "History of all nodes"),
    node?.up && consoleOf(node) && [" · ", h("a", { href: consoleOf(node) }, "Its own console")]];
  return card("Now", links, show(status, () => (node ? nodeTable([node]) : empty("The cluster has no such node."))));
}

export default {
  get title() {
    return `Node ${selectedNode() ?? ""}`;
  },
  parent: nodes,
  sources: historySources,
  render: (refresh) => [
    present(), picker(), incidentCard(), h("div.columns", null, CHARTS.map((one) => one.card())), errorCard(), eventCard(refresh),
  ],
  draw: () => CHARTS.forEach(({ draw }) => draw()),
};
