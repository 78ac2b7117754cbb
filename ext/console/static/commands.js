// Rate and latency by command, from the difference between the nodes' cumulative counters.
import { sum } from "./cluster.js";
import { h } from "./dom.js";
import { commandName, compact, micros } from "./format.js";
import { percentile } from "./load.js";
import { reportChanges } from "./poll.js";
import { card, coverage, empty, loading, meter, muted, show, table } from "./widgets.js";

const ROWS_MAX = 25;
const UNUSED = { calls: 0, errors: 0, "total-us": 0, "latency-us": [] };

const ORDERS = {
  "Calls/s": (row) => row.rate,
  "Errors/s": (row) => row.errors,
  "Mean latency": (row) => row.us / sum(row.buckets, ([, count]) => count) || 0,
  p99: (row) => percentile(row.buckets, 0.99, row.maxUs) ?? 0,
};

let order = "Calls/s";

export const commands = reportChanges("COMMANDS");

// Returns one row for each command that has run, in the chosen order.
function rates(nodes) {
  const rows = new Map();
  for (const { before, after, seconds } of nodes.filter((node) => node.before)) {
    const earlier = new Map(before.commands.map((row) => [row.command, row]));
    for (const now of after.commands) {
      const old = earlier.get(now.command) ?? UNUSED, oldBuckets = new Map(old["latency-us"]);
      if (now.calls === old.calls) continue;
      const row = rows.get(now.command) ?? { command: now.command, blocks: now.blocks, rate: 0, errors: 0, us: 0, maxUs: 0, buckets: [] };
      row.rate += (now.calls - old.calls) / seconds;
      row.errors += (now.errors - old.errors) / seconds;
      row.us += now["total-us"] - old["total-us"];
      row.maxUs = Math.max(row.maxUs, now["max-us"] ?? Infinity);
      row.buckets.push(...now["latency-us"].map(([bound, calls]) => [bound, calls - (oldBuckets.get(bound) ?? 0)]));
      rows.set(now.command, row);
    }
  }
  return [...rows.values()].sort((a, b) => ORDERS[order](b) - ORDERS[order](a) || a.command.localeCompare(b.command));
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
    ">Median": latency((row) => percentile(row.buckets, 0.5, row.maxUs)),
    ">p99": latency((row) => percentile(row.buckets, 0.99, row.maxUs)),
  }), rows.length > ROWS_MAX && h("p.problem.more", null, `INFO commandstats also lists the ${rows.length - ROWS_MAX} others.`)];
}

function note(refresh) {
  const onchange = (event) => {
    order = event.target.value;
    refresh();
  };
  return h("label.inline", null, `From ${coverage(commands.value?.nodes)}, over the last 10 s. Sort by`,
    h("select", { onchange }, Object.keys(ORDERS).map((name) => h("option", { "data-key": name, selected: name === order }, name))));
}

export const commandCard = (refresh) => card("Commands", note(refresh), show(commands, ({ nodes }) => {
  const rows = rates(nodes);
  return rows.length ? commandTable(rows) : nodes.some((node) => node.before) ? empty("No command has run.") : loading();
}));
