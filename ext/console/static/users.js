// The load by user, from the difference between the nodes' cumulative counters (SYNOD GATHER USERS).
import { sum } from "./cluster.js";
import { compact, count, micros, visible } from "./format.js";
import { Source, WINDOW_MS, gather } from "./poll.js";
import { card, coverage, empty, meter, show, table } from "./widgets.js";

const ROWS_MAX = 25;
const COUNTERS = ["commands", "compute-us", "wait-us"];

// Returns a row for each user with the rates per second between two samples. A node counts only if
// it is in both, and has not restarted in between.
function rates(before, after) {
  const seconds = (after.ms - before.ms) / 1000, users = new Map();
  const earlier = new Map(before.rows.map(({ node, row }) => [`${node} ${row.user}`, row]));
  for (const { node, row } of after.rows) {
    const total = users.get(row.user) ?? { user: row.user, connections: 0, commands: 0, "compute-us": 0, "wait-us": 0 };
    const old = earlier.get(`${node} ${row.user}`) ?? {};
    total.connections += row.connections;
    if (seconds > 0 && before.nodes.includes(node) && !(old.commands > row.commands))
      for (const name of COUNTERS) total[name] += (row[name] - (old[name] ?? 0)) / seconds;
    users.set(row.user, total);
  }
  return [...users.values()].sort((a, b) => b["compute-us"] - a["compute-us"] || b.commands - a.commands);
}

// The value is {samples, rows}. The samples reach back about WINDOW_MS.
export const users = new Source(async (previous) => {
  const latest = { ...await gather("USERS"), ms: performance.now() };
  const samples = [...(previous?.samples ?? []).filter(({ ms }) => latest.ms - ms <= WINDOW_MS), latest];
  return { samples, rows: rates(samples[0], latest) };
});

function userTable({ samples, rows }) {
  const computeUs = sum(rows, (row) => row["compute-us"]);
  const rate = (format, name) => (row) => (samples.length > 1 ? format(row[name]) : "–");
  return table("Users", rows.slice(0, ROWS_MAX), (row) => row.user, {
    User: (row) => visible(row.user, 60),
    ">Connections": (row) => count(row.connections),
    ">Commands/s": rate(compact, "commands"),
    ">CPU time/s": rate(micros, "compute-us"),
    "Share of CPU time": (row) => meter(row["compute-us"] / computeUs, "Share of the CPU time of all commands"),
    ">Waiting/s": rate(micros, "wait-us"),
    ">Mean wait": (row) => (row.commands ? micros(row["wait-us"] / row.commands) : "–"),
  });
}

export const userCard = () => card("Users", `From ${coverage(users.value?.samples.at(-1).nodes)}, over the last 10 s`,
  show(users, (value) => (value.rows.length ? userTable(value) : empty("No user has sent a command."))));
