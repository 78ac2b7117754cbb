// Loads the nodes' recorded history (SYNOD HISTORY) for the time range in the page's address.
import { Refused, ReplyError, call } from "./api.js";
import { sum } from "./cluster.js";
import { Source, status } from "./poll.js";
import { address, pageName, parameters } from "./route.js";

const DEFAULT_LAST_MS = 86_400_000;
const STEPS_S = [5, 10, 30, 60, 120, 300, 600, 1800, 3600];
const STEPS_MAX = 340;
const YOUNG_MARGIN_MS = 10_000;
const TIMEOUT_MS = 12_000;
const REFRESH_MS_MIN = 5000, REFRESH_MS_MAX = 30_000;
// A browser opens six connections to a node, and the health line needs some of them.
const PARALLEL_REQUESTS = 3;

// Returns {from, to} in Unix ms, or {last} in ms before the node's present.
export function range() {
  const [from, to, last] = ["from", "to", "last"].map((name) => Math.round(Number(parameters().get(name))));
  return from > 0 && to > from ? { from, to } : { last: last > 0 ? last : DEFAULT_LAST_MS };
}

export const selectedNode = () => (pageName() === "node" ? Number(parameters().get("id")) || status.value?.cluster.self : null);
export const withRange = (newRange) => address(pageName(), { id: selectedNode(), ...newRange });

async function fetchReport(id, { from, to, last }) {
  // Asking would only add an error to the history.
  const member = status.value?.nodes.find((node) => node.id === id);
  if (member?.replaced_by)
    return { node: id, failure: new ReplyError(`Node ${member.replaced_by} has replaced it, so its history is gone.`) };
  if (member && !member.up)
    return { node: id, failure: new ReplyError(`Node ${id} is unreachable. Its history returns with it.`) };
  const wanted = (last ?? to - from) / 1000 / STEPS_MAX;
  const step = 1000 * (STEPS_S.find((s) => s >= wanted) ?? Math.ceil(wanted));
  try {
    return JSON.parse(await call(["SYNOD", "HISTORY", "FROM", from ?? -last, "TO", to ?? 0, "STEP", step,
      ...(id ? ["NODE", id] : [])], TIMEOUT_MS));
  } catch (error) {
    if (error instanceof ReplyError || error instanceof Refused) return { node: id, failure: error };
    throw error;
  }
}

// Shifts the arrays of a report to the steps of `base`, which was requested a moment earlier.
function align(report, base) {
  const shift = (base.from_ms - report.from_ms) / base.step_ms;
  for (const table of [report.series, report.errors])
    for (const [name, values] of Object.entries(table))
      table[name] = base.series.covered_ms.map((_, i) => values[i + shift] ?? null);
}

export async function fetchReports(ids, wanted) {
  const all = [];
  for (let at = 0; at < Math.max(ids.length, 1); at += PARALLEL_REQUESTS) {
    const batch = ids.length ? ids.slice(at, at + PARALLEL_REQUESTS) : [null];
    all.push(...await Promise.all(batch.map((id) => fetchReport(id, wanted))));
  }
  const reports = all.filter((report) => !report.failure);
  if (!reports.length) throw all[0].failure;
  for (const report of reports.slice(1)) align(report, reports[0]);
  return { reports, missing: all.filter((report) => report.failure),
    beginsMs: Math.min(...reports.map((report) => Math.min(report.oldest_ms || report.now_ms, report.oldest_event_ms || report.now_ms))) };
}

// The value is {address, reports, missing, beginsMs, isYoung}. `missing` lists the nodes that have
// sent no report. If the records begin late in a recent range, the charts omit the empty part.
const source = new Source(async () => {
  const requested = location.hash, wanted = range();
  const ids = selectedNode() ? [selectedNode()] : status.value?.nodes.map(({ id }) => id) ?? [];
  let value = await fetchReports(ids, wanted);
  const [{ from_ms, now_ms }] = value.reports, isYoung = value.beginsMs > from_ms;
  const recordedMs = Math.max(now_ms - value.beginsMs, 0) + YOUNG_MARGIN_MS;
  if (recordedMs < wanted.last / 2) value = await fetchReports(ids, { last: recordedMs });
  return { ...value, address: requested, isYoung };
});

// Returns the source, without the data of another page or range.
export function history() {
  if (source.value && source.value.address !== location.hash) source.value = undefined;
  return source;
}

// A long range costs a node more to read, and changes less.
export function historySources() {
  const { value, updatedMs } = history();
  const refreshMs = value?.missing.length ? REFRESH_MS_MIN
    : Math.min(Math.max(value?.reports[0].step_ms ?? 0, REFRESH_MS_MIN), REFRESH_MS_MAX);
  const knowsNodes = status.value || status.error;
  return knowsNodes && (!value || Date.now() - updatedMs >= refreshMs) ? [source] : [];
}

// Converts counts per step to counts per second.
export const perSecond = (report, counts) =>
  report.series.covered_ms.map((ms, i) => (ms ? (1000 * (counts?.[i] ?? 0)) / ms : null));

// Adds arrays step by step. A step is null only if it is null in all of them.
export const addUp = (arrays) => arrays[0].map((_, i) =>
  (arrays.some((values) => values[i] !== null) ? sum(arrays, (values) => values[i] ?? 0) : null));

export const overlap = (a, b) => a.from_ms <= b.to_ms && b.from_ms <= a.to_ms;

// Returns the periods of all reports, newest first, each with the `nodes` that recorded it. Several
// nodes see the same outage or lost node, and their periods become one.
export function incidents(reports) {
  const merged = [], latest = new Map();
  const periods = reports.flatMap(({ node, periods: own }) => own.map((period) => ({ ...period, nodes: [node] })));
  for (const period of periods.sort((a, b) => a.from_ms - b.from_ms)) {
    const same = ["outage", "unreachable"].includes(period.kind) && latest.get(period.text);
    if (same && overlap(same, period)) {
      same.to_ms = Math.max(same.to_ms, period.to_ms);
      same.continues ||= period.continues;
      same.nodes = [...new Set([...same.nodes, ...period.nodes])].sort((a, b) => a - b);
    } else {
      merged.push(period);
      latest.set(period.text, period);
    }
  }
  return merged.reverse();
}

// Merges the repetitions among `periods`, which are ordered newest first, unless more than `gapMs`
// lies between them. A row has the text of its latest period, and the `times` and `totalMs` of all.
export function mergeRepetitions(periods, gapMs) {
  const rows = [], earliest = new Map();
  for (const period of periods) {
    const { kind, level, client, cause, nodes, from_ms, to_ms, began_earlier, episodes = 1 } = period;
    const subject = client ? [client.user, client.name, client.library] : ["outage", "unreachable"].includes(kind) ? period.text : nodes;
    const key = JSON.stringify([kind, level, cause, subject]), row = earliest.get(key);
    if (row && row.from_ms - to_ms <= gapMs) {
      // Periods that overlap are one occurrence, which several nodes have recorded.
      if (to_ms < row.from_ms) row.times += episodes;
      row.totalMs += Math.min(to_ms, row.from_ms) - from_ms + Math.max(0, to_ms - row.to_ms);
      Object.assign(row, { from_ms, began_earlier, to_ms: Math.max(row.to_ms, to_ms), continues: row.continues || period.continues,
        nodes: [...new Set([...row.nodes, ...nodes])].sort((a, b) => a - b) });
    } else {
      rows.push({ ...period, times: episodes, totalMs: to_ms - from_ms });
      earliest.set(key, rows.at(-1));
    }
  }
  return rows;
}
