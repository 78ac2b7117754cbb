// Feeds the charts of throughput and latency.
import { Chart } from "./charts.js";
import { sum } from "./cluster.js";
import { compact, micros } from "./format.js";
import { Source, ask } from "./poll.js";
import { colourOf } from "./widgets.js";

const NODE_LINES_MAX = 5;

export const throughputChart = new Chart("throughput", compact);
export const latencyChart = new Chart("latency", micros);

// The console's own polling would dominate the latency of an idle node.
const POLLED = /^(synod|job|txn|slowlog|latency)\|/;

export const totalRate = (nodes) => sum(nodes.filter((node) => node.up), (node) => node.ops_per_s);

export function sampleThroughput({ nodes }) {
  const lines = nodes.length > 1 && nodes.length <= NODE_LINES_MAX ? nodes : [];
  throughputChart.add([{ label: "Total", colour: "--text", fill: true, value: totalRate(nodes) },
    ...lines.map(({ id, up, ops_per_s }) => ({ label: `Node ${id}`, colour: `--${colourOf(id)}`, value: up ? ops_per_s : null }))]);
}

// Converts the reply of LATENCY HISTOGRAM, whose counts include all lower buckets, to a map from each
// bucket's upper bound to the calls in that bucket alone.
function bucketsOf(histograms) {
  const buckets = new Map();
  for (const [command, { histogram_usec }] of Object.entries(histograms)) {
    if (POLLED.test(command)) continue;
    let below = 0;
    for (const [bound, calls] of Object.entries(histogram_usec)) {
      buckets.set(Number(bound), (buckets.get(Number(bound)) ?? 0) + calls - below);
      below = calls;
    }
  }
  return buckets;
}

// Each bucket spans from half of its upper bound to that bound; this interpolates within it.
function percentile(buckets, fraction) {
  let rank = fraction * sum(buckets, ([, calls]) => calls);
  for (const [bound, calls] of [...buckets].sort(([a], [b]) => a - b)) {
    if (calls && rank <= calls) return (bound / 2) * (1 + rank / calls);
    rank -= calls;
  }
  return null;
}

// The value is {buckets, p99}. There is no percentile without commands, or after a gap or a reset.
export const load = new Source(async (previous) => {
  const buckets = bucketsOf(await ask("LATENCY", "HISTOGRAM"));
  const added = [...buckets].map(([bound, calls]) => [bound, calls - (previous?.buckets.get(bound) ?? 0)]);
  const valid = Date.now() - load.updatedMs < 10_000 && added.every(([, calls]) => calls >= 0);
  const [p50, p99] = [0.5, 0.99].map((fraction) => (valid ? percentile(added, fraction) : null));
  latencyChart.add([{ label: "Median", colour: "--c0", fill: true, value: p50 },
    { label: "99th percentile", colour: "--c4", dash: [5, 3], value: p99 }]);
  return { buckets, p99 };
});
