import { h } from "../dom.js";
import { compact, micros } from "../format.js";
import { addUp, historySources, perSecond } from "../history.js";
import { chart, errorCard, errorChart, eventCard, incidentCard, picker } from "../history_cards.js";
import { colourOf } from "../widgets.js";

const NODE_LINES_MAX = 5;

// Returns a line for each node, or only the highest value of each step if there are too many.
function nodeLines(reports, valuesOf) {
  const lines = reports.map((report) => ({ label: `Node ${report.node}`, colour: `--${colourOf(report.node)}`, values: valuesOf(report) }));
  if (lines.length <= NODE_LINES_MAX) return lines;
  const highest = (_, i) => lines.reduce((most, { values }) => (values[i] === null ? most : Math.max(most, values[i])), null);
  return [{ label: "Highest node", colour: "--c0", values: lines[0].values.map(highest) }];
}

const commands = (report) => perSecond(report, report.series.commands);

const CHARTS = [
  errorChart,
  chart("Commands", "Per second, including those that failed", compact, (reports) => [
    { label: "Total", colour: "--text", fill: true, values: addUp(reports.map(commands)) },
    ...(reports.length > 1 ? nodeLines(reports, commands) : [])]),
  chart("Slowest replies", "99th percentile of the latency", micros,
    (reports) => nodeLines(reports, ({ series }) => series.latency_p99_us.map((us) => us || null)), { logarithmic: true }),
  chart("Groups without a leader", "As each node saw them", compact,
    (reports) => nodeLines(reports, ({ series }) => series.groups_without_leader)),
];

export default {
  title: "History",
  icon: "M3 12a9 9 0 1 0 3-6.7L3 8M3 3v5h5M12 8v4l3 2",
  sources: historySources,
  render: (refresh) => [
    picker(), incidentCard(), h("div.columns", null, CHARTS.map(({ card }) => card())), errorCard(), eventCard(refresh),
  ],
  draw: () => CHARTS.forEach(({ draw }) => draw()),
};
