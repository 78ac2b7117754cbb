// The cards that the History page and the page of a node share.
import { HistoryChart } from "./charts.js";
import { sum } from "./cluster.js";
import { h } from "./dom.js";
import { capitalize, compact, count, duration, list, moment, plural, visible } from "./format.js";
import { addUp, history, incidents, mergeRepetitions, overlap, perSecond, range, withRange } from "./history.js";
import { applicationKind, clientLine } from "./incidents.js";
import { status } from "./poll.js";
import { badge, card, empty, eventItem, muted, nodeLink, show, table, toast } from "./widgets.js";

const MINUTE = 60_000, HOUR = 60 * MINUTE;
const PRESETS = { "15 min": 15 * MINUTE, "1 hour": HOUR, "6 hours": 6 * HOUR, "24 hours": 24 * HOUR, "7 days": 168 * HOUR };
const INCIDENTS_MAX = 100;
const EVENTS_MAX = 200;
const ERROR_LINES_MAX = 7;

// `cause` completes a sentence about the nodes that had this trouble during an outage. `band` is
// the colour behind the charts.
const KINDS = {
  outage: { tone: "bad", name: "Outage", band: "--bad" },
  crashed: { tone: "bad", name: "Crashed", band: "--muted", cause: "had crashed or been killed" },
  "disk-full": { tone: "bad", name: "Disk full", band: "--bad", cause: "had a full disk" },
  stopped: { tone: "plain", name: "Stopped", band: "--muted", cause: "had been shut down" },
  paused: { tone: "warn", name: "Paused", band: "--muted", cause: "did not run" },
  "slow-disk": { tone: "warn", name: "Slow disk", cause: "had a slow disk" },
  unreachable: { tone: "warn", name: "Node lost" },
};
const kindOf = (period) => KINDS[period.kind] ?? applicationKind(period);

const MEANINGS = {
  CLUSTERDOWN: "A group had no leader. The command did not run.",
  UNKNOWN: "The leader was lost during a write, which may have run.",
  TRYAGAIN: "A node was busy, or a key was locked. The command did not run.",
  TXNABORT: "A transaction could not commit.",
  OOM: "A disk, the node's memory or maxmemory was full.",
  IOERR: "A node could not read its data.",
  NOAUTH: "A client had not logged in.",
  WRONGPASS: "A client sent a wrong password.",
  NOPERM: "A user lacked a permission.",
  READONLY: "The cluster accepted no writes.",
  ERR: "A mistake in a client's command, or a connection beyond maxclients.",
  other: "Rare codes, and codes that scripts define.",
};

const go = (newRange) => (location.hash = withRange(newRange));

// ---- the time picker ----

// Formats a time for <input type="datetime-local">, which has no time zone.
const localTime = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * MINUTE).toJSON()?.slice(0, 19);

function pickRange(event) {
  event.preventDefault();
  const [from, to] = ["from", "to"].map((name) => new Date(event.target.elements[name].value).getTime());
  if (from > 0 && to > from) go({ from, to });
  else toast("The start must be earlier than the end.");
}

export function picker() {
  const { last, from = Date.now() - last, to = Date.now() } = range();
  const field = (label, name, ms) => h("label", null, label,
    h("input", { type: "datetime-local", name, step: 1, required: true, value: localTime(ms) }));
  return h("section.card.picker", { "data-key": "picker", "aria-label": "Time range" },
    h("div.presets", null, Object.entries(PRESETS).map(([name, ms]) =>
      h("a", { href: withRange({ last: ms }), "aria-current": ms === last && "true" }, name))),
    h("form", { onsubmit: pickRange, "data-keep": true },
      field("From", "from", from), field("To", "to", to), h("button", null, "Show")),
    h("p.note", null, `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}. `,
      "Drag across a chart to zoom in. Red marks an outage or a full disk, and grey a node that was down."));
}

// ---- incidents ----

const nodesText = (ids) => `${ids.length === 1 ? "node" : "nodes"} ${list(ids)}`;

// Explains an outage with what the nodes recorded about themselves at the same time.
// A crash starts at the node's last record, so it can touch the end of an outage that it followed.
function causeOf(outage, all, { reports, missing }) {
  const during = all.filter((other) => overlap(other, outage) && other.from_ms < outage.to_ms);
  const causes = Object.entries(KINDS).filter(([, { cause }]) => cause).flatMap(([kind, { cause }]) => {
    const ids = new Set(during.filter((other) => other.kind === kind).flatMap(({ nodes }) => nodes));
    return ids.size ? [`${nodesText([...ids].sort((a, b) => a - b))} ${cause}`] : [];
  });
  if (causes.length) return `At that time, ${causes.join(", and ")}.`;
  const lost = outage.text.match(/while (.*)/)?.[1].replace(/\d+ more/, "").match(/\d+/g)?.map(Number) ?? [];
  const gone = lost.filter((id) => status.value?.nodes.every((node) => node.id !== id || node.replaced_by));
  if (gone.length) return `The cause is unknown, because ${nodesText(gone)} ${gone.length === 1 ? "was" : "were"} replaced or removed since.`;
  const allRan = reports.length > 1 && !missing.length && outage.text.includes("unreachable");
  return allRan && "No node recorded a stop at that time, so check the network.";
}

// The range has a margin, because the cause of an incident precedes it.
function around({ from_ms, to_ms }) {
  const margin = Math.max(MINUTE, Math.round((to_ms - from_ms) / 2));
  return withRange({ from: from_ms - margin, to: to_ms + margin });
}

function incidentTable(value) {
  const periods = incidents(value.reports), { last, from, to } = range();
  for (const period of periods) period.cause = period.kind === "outage" && causeOf(period, periods, value);
  // The gap shrinks with the range, so that zooming separates the repetitions.
  const all = mergeRepetitions(periods, (last ?? to - from) / 10);
  if (!all.length) return empty("No outage, stopped node, disk trouble or incident of an application was recorded in this time.");
  return [table("Incidents", all.slice(0, INCIDENTS_MAX), (row) => `${row.kind} ${row.nodes[0]} ${row.from_ms}`, {
    Incident: (row) => [badge(kindOf(row).tone, kindOf(row).name), row.times > 1 && h("div.muted", null, `${count(row.times)} times`)],
    Start: (row) => [row.began_earlier && muted("before "), h("time", null, moment(row.from_ms))],
    End: (row) => (row.continues ? muted("continues") : h("time", null, moment(row.to_ms))),
    ">Duration": (row) => duration(row.totalMs),
    "Recorded by": (row) => (row.nodes.length > 2 ? plural(row.nodes.length, "node")
      : row.nodes.map((id) => h("div", null, nodeLink(id, range())))),
    Description: (row) => h("span.wrap.wide", null, `${capitalize(visible(row.text, 300))}. `,
      row.cause && h("strong", null, row.cause), row.client && clientLine(row.client)),
    ">Range": (row) => h("a", { href: around(row), "aria-label": `Zoom to the incident at ${moment(row.from_ms)}` }, "Zoom"),
  }), omitted(Math.max(0, all.length - INCIDENTS_MAX) + sum(value.reports, (report) => report.periods_omitted))];
}

const omitted = (rows) => rows > 0 && h("p.problem.more", null, `${count(rows)} more are older. Choose a shorter range to see them.`);

// Lists what the data lacks, so that an empty list is not mistaken for a quiet night.
function limits({ reports, missing, beginsMs, isYoung }) {
  const line = (tone, label, text) => h("p.problem", null, badge(tone, label), " ", text);
  return [
    missing.map(({ node, failure }) => line("warn", `No data from node ${node}`, capitalize(visible(failure.message.replace(/^[A-Z]+ /, ""))))),
    reports.filter(({ error }) => error).map(({ node, error }) =>
      line("warn", `Node ${node} cannot write its history`, `${visible(error)}. A restart loses its latest records.`)),
    isYoung && h("p.problem", null, `The records begin at ${moment(beginsMs)}.`),
  ];
}

export const incidentCard = () =>
  card("Incidents", "Newest first", show(history(), (value) => [limits(value), incidentTable(value)]));

// ---- charts ----

// Returns {card, draw} for a chart whose lines `linesOf(reports)` computes.
export function chart(title, note, format, linesOf, options) {
  const plot = new HistoryChart(title.toLowerCase().replaceAll(" ", "-"), format, { ...options, onzoom: go });
  return {
    card: () => history().value && card(title, note, plot.placeholder()),
    draw() {
      const reports = history().value?.reports;
      if (!reports) return;
      const bands = reports.flatMap(({ periods }) => periods)
        .map((period) => ({ ...period, colour: kindOf(period).band })).filter(({ colour }) => colour);
      plot.show(reports[0], linesOf(reports), bands);
    },
  };
}

// Returns one row per error code, the most frequent first.
function errorRows(reports) {
  const { from_ms, step_ms } = reports[0];
  return [...new Set(reports.flatMap(({ errors }) => Object.keys(errors)))].map((code) => {
    const values = addUp(reports.map((report) => perSecond(report, report.errors[code])));
    return { code, values, total: sum(reports.flatMap(({ errors }) => errors[code] ?? []), (n) => n ?? 0),
      from_ms: from_ms + step_ms * values.findIndex(Boolean), to_ms: from_ms + step_ms * (values.findLastIndex(Boolean) + 1) };
  }).filter(({ total }) => total).sort((a, b) => b.total - a.total);
}

const ERROR_COLOURS = ["--bad", "--c0", "--c1", "--c2", "--c6", "--c4", "--c5"];

export const errorChart = chart("Error rate", "Error replies per second, by code", compact, (reports) => {
  const lines = errorRows(reports).slice(0, ERROR_LINES_MAX).map(({ code, values }, i) => ({ label: code, colour: ERROR_COLOURS[i], values }));
  return lines.length ? lines : [{ label: "No errors", colour: "--good", values: addUp(reports.map((report) => perSecond(report))) }];
});

export function errorCard() {
  const rows = history().value && errorRows(history().value.reports);
  return rows?.length > 0 && card("Errors by code", null, table("Errors", rows, (row) => row.code, {
    Code: (row) => h("strong", null, visible(row.code)),
    ">Replies": (row) => count(row.total),
    Between: (row) => h("time", null, `${moment(row.from_ms)} and ${moment(row.to_ms)}`),
    Meaning: (row) => h("span.wrap", null, MEANINGS[row.code]),
  }));
}

// ---- events ----

const ROUTINE = ["leader", "move", "resize"];
let showsRoutine = false;

function eventList({ reports }, refresh) {
  const all = reports.flatMap(({ node, events }) => events.map((event) => ({ ...event, node })))
    .filter(({ kind, text }) => showsRoutine || !ROUTINE.includes(kind) || text.includes("available again"))
    .sort((a, b) => a.time_ms - b.time_ms).reverse();
  const onchange = (event) => {
    showsRoutine = event.target.checked;
    refresh();
  };
  return [
    h("div.toolbar", null, h("label", null, h("input", { type: "checkbox", checked: showsRoutine, onchange }), "Show elections, moves and splits")),
    all.length === 0 ? empty("No event was recorded in this time.") : h("ol.events.long", { tabindex: 0, "aria-label": "Events" }, all.slice(0, EVENTS_MAX).map((event) =>
      eventItem(`${event.node} ${event.time_ms}`, event.time_ms, event, reports.length > 1 && nodeLink(event.node, range())))),
    omitted(Math.max(0, all.length - EVENTS_MAX) + sum(reports, (report) => report.events_omitted)),
  ];
}

export const eventCard = (refresh) =>
  history().value && card("Recorded events", "Newest first", eventList(history().value, refresh));
