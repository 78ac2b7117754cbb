// Derives throughput and latency from the nodes' cumulative counters, and feeds the charts.
import { LIVE_S, LiveChart } from "./charts.js";
import { sum } from "./cluster.js";
import { compact, micros } from "./format.js";
import { addUp, fetchReports, perSecond } from "./history.js";
import { Source, ask, status } from "./poll.js";
import { colourOf } from "./widgets.js";

const NODE_LINES_MAX = 5;

export const throughputChart = new LiveChart("throughput", compact);
export const latencyChart = new LiveChart("latency", micros, { logarithmic: true });

// Returns the rate and the latency buckets between two samples of a node, or null after a restart.
function difference(before, after) {
  const elapsedMs = after["uptime-ms"] - before?.["uptime-ms"];
  if (!(elapsedMs > 0) || after.commands < before.commands) return null;
  const earlier = new Map(before["latency-us"]);
  return {
    rate: (1000 * (after.commands - before.commands)) / elapsedMs,
    buckets: after["latency-us"].map(([bound, calls]) => [bound, Math.max(0, calls - (earlier.get(bound) ?? 0))]),
  };
}

// Each bucket spans from half of its upper bound to that bound; this interpolates within it. No
// command has taken longer than `maxUs`.
export function percentile(buckets, fraction, maxUs) {
  const merged = new Map();
  for (const [bound, calls] of buckets) merged.set(bound, (merged.get(bound) ?? 0) + calls);
  let rank = fraction * sum(buckets, ([, calls]) => calls);
  for (const [bound, calls] of [...merged].sort(([a], [b]) => a - b)) {
    if (calls && rank <= calls) return bound / 2 + ((Math.min(bound, maxUs) - bound / 2) * rank) / calls;
    rank -= calls;
  }
  return null;
}

// The value is {counters, rate, p50, p99}. The last three are null until there are two samples.
export const load = new Source(async (previous) => {
  const counters = await ask("SYNOD", "GATHER", "LOAD");
  const recent = Date.now() - load.updatedMs < 10_000 ? previous?.counters : null;
  // An unreachable member keeps its line, with a gap.
  const ids = new Set([...(status.value?.nodes.map(({ id }) => id) ?? []), ...Object.keys(counters).map(Number)]);
  const nodes = [...ids].map((id) => ({ id, ...(counters[id] && difference(recent?.[id], counters[id])) }));
  const measured = nodes.filter((node) => node.buckets), buckets = measured.flatMap((node) => node.buckets);
  const rate = measured.length ? sum(measured, (node) => node.rate) : null;
  const maxUs = Math.max(...Object.values(counters).map((node) => node["max-us"] ?? Infinity));
  const [p50, p99] = [0.5, 0.99].map((fraction) => percentile(buckets, fraction, maxUs));
  const lines = nodes.length > 1 && nodes.length <= NODE_LINES_MAX ? nodes : [];
  throughputChart.add([{ label: "Total", colour: "--text", fill: true, value: rate },
    ...lines.map(({ id, rate: value }) => ({ label: `Node ${id}`, colour: `--${colourOf(id)}`, value }))]);
  latencyChart.add([{ label: "Median", colour: "--c0", fill: true, value: p50 },
    { label: "99th percentile", colour: "--c3", dash: [5, 3], value: p99 }]);
  return { counters, rate, p50, p99 };
});

// The history has percentiles only for each node, so the charts start with those of the slowest.
const recorded = new Source(async () => {
  const askedMs = Date.now();
  const { reports } = await fetchReports(status.value.nodes.map(({ id }) => id), { last: 1000 * LIVE_S });
  const [{ from_ms, now_ms, step_ms }] = reports;
  const rates = reports.map((report) => perSecond(report, report.series.commands)), total = addUp(rates);
  const time = (i) => (Math.min(from_ms + (i + 1) * step_ms - now_ms, 0) + askedMs) / 1000;
  const highest = (name, i) => Math.max(...reports.map(({ series }) => series[name][i])) || null;
  throughputChart.prepend(total.map((Total, i) =>
    [time(i), { Total, ...Object.fromEntries(reports.map(({ node }, k) => [`Node ${node}`, rates[k][i]])) }]));
  latencyChart.prepend(total.map((_, i) =>
    [time(i), { Median: highest("latency_p50_us", i), "99th percentile": highest("latency_p99_us", i) }]));
});

// The history is read once. Without the right to read it, the charts start empty.
export const recordedSources = () => (recorded.updatedMs || recorded.error ? [] : [recorded]);
