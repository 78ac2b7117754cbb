// Rate and latency by command, from the difference between the nodes' cumulative counters.
import { sum } from "./cluster.js";
import { h } from "./dom.js";
import { commandName, compact, micros } from "./format.js";
import { percentile } from "./load.js";
import { reportChanges } from "./poll.js";
import { card, coverage, empty, meter, muted, show, table } from "./widgets.js";

const ROWS_MAX = 25;
const UNUSED = { calls: 0, errors: 0, "total-us": 0, "latency-us": [] };

export const commands = reportChanges("COMMANDS");

// Returns one row for each command that has run, the most frequent first.
function rates(nodes) {
  const rows = new Map();
  for (const { before, after, seconds } of nodes.filter((node) => node.before)) {
    const earlier = new Map(before.commands.map((row) => [row.command, row]));
    for (const now of after.commands) {
      const old = earlier.get(now.command) ?? UNUSED, oldBuckets = new Map(old["latency-us"]);
      if (now.calls === old.calls) continue;
      const row = rows.get(now.command) ?? { command: now.command, blocks: now.blocks, rate: 0, errors: 0, us: 0, buckets: [] };
      row.rate += (now.calls - old.calls) / seconds;
      row.errors += (now.errors - old.errors) / seconds;
      row.us += now["total-us"] - old["total-us"];
      row.buckets.push(...now["latency-us"].map(([bound, calls]) => [bound, calls - (oldBuckets.get(bound) ?? 0)]));
      rows.set(now.command, row);
    }
  }
  return [...rows.values()].sort((a, b) => b.rate - a.rate || a.command.localeCompare(b.command));
}

// A command that was rejected before it ran has no latency.
function latency(of) {
  return (row) => {
    const calls = sum(row.buckets, ([, count]) => count);
    return !calls ? muted("–") : of(row, calls) < 1 ? "< 1 µs" : micros(of(row, calls));
  };
}

function commandTable(rows) {
  const total = sum(rows, (row) => row.rate);
  return [table("Commands", rows.slice(0, ROWS_MAX), (row) => row.command, {
    Command: (row) => [h("strong", null, commandName(row.command)), row.blocks && h("small", null, "without time blocked")],
    ">Calls/s": (row) => compact(row.rate),
    "Share of calls": (row) => meter(row.rate / total, "Share of all calls"),
    ">Errors/s": (row) => (row.errors ? h("strong.error", null, compact(row.errors)) : muted("0")),
    ">Mean latency": latency((row, calls) => row.us / calls),
    ">Median": latency((row) => percentile(row.buckets, 0.5)),
    ">p99": latency((row) => percentile(row.buckets, 0.99)),
  }), rows.length > ROWS_MAX && h("p.problem.more", null, `INFO commandstats also lists the ${rows.length - ROWS_MAX} rarer ones.`)];
}

const note = () => `From ${coverage(commands.value?.nodes)}, over the last 10 s`;

export const commandCard = () => card("Commands", note(), show(commands, ({ nodes }) => {
  const rows = rates(nodes);
  return rows.length ? commandTable(rows) : empty(nodes.some((node) => node.before) ? "No command has run." : "Loading…");
}));
