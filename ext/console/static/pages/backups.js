import { createBackup } from "../actions.js";
import { ReplyError } from "../api.js";
import { h } from "../dom.js";
import { bytes, capitalize, count, duration, moment, visible } from "../format.js";
import { Source, ask } from "../poll.js";
import { badge, card, empty, muted, show, stat, symbol, table } from "../widgets.js";

const ROWS_MAX = 20;
const LATE_MS = 10_000;
const TICKS = [0, 0.25, 0.5, 0.75];

// The fields of INFO backup, without their prefix.
const state = new Source(async () => Object.fromEntries([...(await ask("INFO", "backup")).matchAll(/^backup_(\w+):(.*)$/gm)]
  .map(([, name, value]) => [name, /^\d+$/.test(value) && !/_ids?$/.test(name) ? Number(value) : value])));

// Only the coordinator knows the ranges.
const history = new Source(async () => {
  const [report] = Object.values(await ask("SYNOD", "GATHER", "BACKUP")).filter(Boolean).sort((a, b) => b["now-ms"] - a["now-ms"]);
  if (!report) throw new ReplyError("No node has the backup's index at the moment. synod backup list reads it from the target.");
  return report;
});

const KINDS = {
  restorable: ["good", "Restorable"], damaged: ["warn", "Failed its check"],
  gap: ["bad", "Gap"], late: ["warn", "Not backed up yet"],
};

// Returns the periods for which the target has received restore points, oldest first.
function writtenPeriods({ ranges, damaged = [] }) {
  const named = (kind, list) => list.map(([from, to]) => ({ kind, from, to }));
  return [...named("restorable", ranges), ...named("damaged", damaged)].sort((a, b) => a.from - b.from);
}

// Returns the periods {kind, from, to} from the oldest restore point until now.
function periods(report, { damaged, state: name, last_error }) {
  const now = report["now-ms"], written = writtenPeriods(report);
  if (damaged) written.at(-1).kind = "damaged"; // The coordinator may not have recorded it yet.
  const all = written.flatMap((period, i) => [
    ...(i && period.from > written[i - 1].to + 1 ? [{ kind: "gap", from: written[i - 1].to + 1, to: period.from - 1 }] : []), period]);
  const from = written.at(-1).to + 1;
  // A backup that is starting although it has restore points has lost some log.
  if (name === "starting") all.push({ kind: "gap", from, to: now, isOpen: true });
  else if (last_error && now - from > LATE_MS) all.push({ kind: "late", from, to: now, isOpen: true });
  return all;
}

function timeline(report, info) {
  const all = periods(report, info), start = all[0].from, span = Math.max(report["now-ms"] - start, 1);
  const at = (ms) => Math.min(Math.max((100 * (ms - start)) / span, 0), 100).toFixed(2);
  const bar = ({ kind, from, to }) => h(`span.period.${kind}.${KINDS[kind][0]}`,
    { style: `left: ${at(from)}%; width: ${at(to) - at(from)}%`, title: `${KINDS[kind][1]}: ${moment(from)} to ${moment(to)}` });
  const mark = (kind, name, ms) => h(`span.moment.${kind}`, { style: `left: ${at(ms)}%`, title: `${name}: ${moment(ms)}` });
  const key = (classes, text) => h("li", null, h(`span.${classes}`), text);
  return h("div.body.restorable-times", null,
    h("div.periods", { role: "img", "aria-label": "Timeline of the restore points, which the table below lists" },
      all.map(bar), report.fulls.map((full) => mark("full", "Full backup", full["began-ms"])),
      info.last_check_ms > 0 && mark("check", "Last check", info.last_check_ms)),
    h("div.ticks", null, TICKS.map((part) => h("time", null, moment(start + part * span))), h("time", null, "now")),
    h("ul.keys", null, [...new Set(all.map(({ kind }) => kind))].map((kind) => key(`period.${kind}.${KINDS[kind][0]}`, KINDS[kind][1])),
      key("moment.full", "Full backup"), info.last_check_ms > 0 && key("moment.check", "Last check of the newest restore point")));
}

// The times have the form that `synod restore --to` takes.
function periodTable(all) {
  const time = (ms) => h("code", null, new Date(ms).toISOString());
  return [table("Periods", all.toReversed().slice(0, ROWS_MAX), ({ from }) => from, {
    Period: ({ kind }) => badge(...KINDS[kind]),
    "From (UTC)": ({ from }) => time(from),
    "To (UTC)": ({ to, isOpen }) => (isOpen ? muted("continues") : time(to)),
    ">Length": ({ from, to }) => duration(Math.max(to - from, 0)),
  }), all.length > ROWS_MAX && h("p.problem.more", null, `synod backup list shows ${all.length - ROWS_MAX} older ones.`)];
}

function fullTable({ fulls }) {
  return table("Full backups", fulls.toReversed().slice(0, ROWS_MAX), (full) => full.id, {
    Backup: (full) => [h("strong", null, full.id), !full.restorable && muted(" provides no restore point")],
    Began: (full) => h("time", null, moment(full["began-ms"])),
    ">Took": (full) => duration(Math.max(full["completed-ms"] - full["began-ms"], 0)),
    ">Log after it": (full) => bytes(full["log-bytes"]),
    ">Size": (full) => bytes(full.bytes),
  });
}

const seconds = (s) => (s < 10 ? `${s || "< 1"} s` : duration(1000 * s));

function stats(info) {
  const report = history.error ? null : history.value;
  const ago = (ms) => (report ? [duration(Math.max(report["now-ms"] - ms, 0)), muted(" ago")] : muted(moment(ms)));
  const newest = info.last_point_ms ? [seconds(info.last_point_age_seconds), muted(" ago")]
    : info.damaged ? h("strong.error", null, "Unusable") : muted(info.state === "starting" && info.known !== 0 ? "none yet" : "unknown");
  return h("dl.card.stats", null,
    stat("Newest restore point", newest),
    stat("Oldest restore point", report?.ranges.length ? ago(report.ranges[0][0]) : "–"),
    stat("Gaps", report?.ranges.length ? count(periods(report, info).filter(({ kind }) => kind === "gap").length) : "–"),
    stat("Last full backup", info.full_in_progress ? [`${info.full_percent}%`, muted(" running")] : info.last_full_ms ? ago(info.last_full_ms) : "–"),
    stat("Last check", info.damaged ? h("strong.error", null, "Failed") : info.last_check_ms ? ago(info.last_check_ms) : muted(info.known === 0 ? "unknown" : "none yet")));
}

function problems(info) {
  const banner = (tone, headline, text) => h(`div.banner.${tone}`, { "data-key": headline }, symbol(tone),
    h("p", null, h("strong", null, headline), " ", text));
  return [
    info.last_error && banner(info.failing ? "bad" : "warn", info.failing ? "The backup is failing" : "Warning", `${capitalize(visible(info.last_error, 400))}.`),
    info.state === "starting" && banner("busy", "Starting", "New restore points wait for a full backup."),
    info.check_behind > 0 && banner("warn", "The check is behind", "Damage may go unnoticed. Raise backup-check-rate."),
    info.known === 0 && banner("warn", "The restore points are unknown", "No node has read the target since this one started. Run synod backup list."),
  ];
}

const offCard = () => card("Backups are off", null, h("div.body", null,
  h("p", null, "Replication does not protect against FLUSHALL, a bug in an application or the loss of a site."),
  h("p", null, "Give every node a ", h("code", null, "backup-target"), ", and restart them one at a time (docs/how-to/back-up.md).")));

function page(info) {
  const create = h("button", { onclick: createBackup }, "Take a full backup");
  return [problems(info), stats(info),
    card("Restore points", `${info.failing ? "As last read from the target · " : ""}Backup id ${visible(info.cluster_id)}`, show(history, (report) => (writtenPeriods(report).length
      ? [timeline(report, info), periodTable(periods(report, info))] : empty("There is no restore point yet.")))),
    info.known !== 0 && history.value?.fulls.length > 0 && card("Full backups", [muted(`${count(info.fulls)} kept `), create], fullTable(history.value))];
}

export default {
  title: "Backups",
  icon: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  sources: () => (state.value?.enabled === 0 ? [state] : [state, history]),
  render() {
    if (!state.value) return card("Restore points", null, show(state));
    return show(state, (info) => (info.enabled ? page(info) : offCard()));
  },
};
