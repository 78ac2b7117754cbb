import { commandCard, commands } from "../commands.js";
import { h } from "../dom.js";
import { commandName, compact, duration, micros, moment, visible } from "../format.js";
import { openIncidentCard } from "../incidents.js";
import { hotKeys, openIncidents, slowLog, status, transactions } from "../poll.js";
import { userCard, users } from "../users.js";
import { card, code, empty, meter, muted, nodeName, show, table } from "../widgets.js";

const ROWS_MAX = 25;

// Shows the rows with the highest `rank`, and says how many nodes and rows they cover.
function section(title, source, rank, none, render, merge = (rows) => rows) {
  const nodes = source.value?.nodes;
  const rows = nodes && merge(source.value.rows);
  const note = nodes && `${rows.length > ROWS_MAX ? `${ROWS_MAX} of ${rows.length}, from` : "From"} ` +
    `${nodes.length} of ${status.value?.nodes.length ?? "the"} nodes`;
  return card(title, note, show(source, () => rows.length === 0 ? empty(none)
    : render([...rows].sort((a, b) => rank(b.row) - rank(a.row)).slice(0, ROWS_MAX))));
}

function hotKeyTable(rows) {
  const busiest = rows[0].row[2];
  return table("Hot keys", rows, ({ node, row: [key, database] }) => `${node} ${database} ${key}`, {
    Key: ({ row: [key] }) => code(key),
    Leader: ({ node }) => nodeName(node),
    Database: ({ row: [, database] }) => database,
    "Relative load": ({ row: [, , commands] }) => meter(commands / busiest, "Load relative to the busiest key"),
    ">Commands in 10 to 20 s": ({ row: [, , commands] }) => `≈ ${compact(commands)}`,
  });
}

// Blocked requests come first, so that many participants cannot hide them.
const transactionRank = (row) => row["age-ms"] + (row.role === "waiter" ? 2 ** 40 : 0);

function transactionTable(rows) {
  return table("Open transactions", rows, (_, index) => index, {
    Transaction: ({ row }) => (row.id ? code(row.id) : muted("Single command")),
    Node: ({ node, row }) => [nodeName(node), muted(` ${row.role}`)],
    State: ({ row }) => row.state,
    "Waits for": ({ row }) => (row["waits-for"] ? h("span.wrap", null, visible(row["waits-for"])) : muted("–")),
    Groups: ({ row }) => visible(row.groups.join(", "), 40),
    Client: ({ row }) => (row.client ? visible(row.client.replace(/ name=$/, ""), 80) : muted("–")),
    ">Age": ({ row }) => duration(row["age-ms"]),
  });
}

// Adds up the totals that each node keeps for a command, and picks its slowest call.
function byCommand(rows) {
  const groups = new Map();
  for (const { node, row } of rows) {
    const sum = groups.get(row.command) ?? { command: row.command, count: 0, compute: 0, wait: 0, lastMs: 0 };
    const [, seconds, us, args, address, name] = row.slowest;
    sum.count += row.count;
    sum.compute += row["compute-us"];
    sum.wait += row["wait-us"];
    sum.lastMs = Math.max(sum.lastMs, row["last-ms"]);
    if (!sum.slowest || us > sum.slowest.us)
      sum.slowest = { node, seconds, us, args, client: `${address} ${name}`.trim(), compute: row["slowest-compute-us"] };
    groups.set(row.command, sum);
  }
  return [...groups.values()].map((row) => ({ row }));
}

const slowestCall = ({ node, seconds, us, args, client, compute }) => [
  h("div", null, code(args.join(" "), 60)),
  muted(`${micros(compute)} of ${micros(us)} computing · ${moment(seconds * 1000)} · ` +
    `node ${node} · ${visible(client, 60)}`),
];

function slowLogTable(rows) {
  return table("Slow log", rows, ({ row }) => row.command, {
    Command: ({ row }) => h("strong", null, commandName(row.command)),
    ">Calls": ({ row }) => compact(row.count),
    ">Mean computing": ({ row }) => micros(row.compute / row.count),
    ">Mean waiting": ({ row }) => micros(row.wait / row.count),
    "Slowest call": ({ row }) => slowestCall(row.slowest),
    Latest: ({ row }) => h("time", null, moment(row.lastMs)),
  });
}

export default {
  title: "Activity",
  icon: "M3 12h4l3-8 4 16 3-8h4",
  sources: () => [openIncidents, commands, users, hotKeys, transactions, slowLog],
  render: (refresh) => [
    openIncidentCard(),
    commandCard(refresh),
    userCard(),
    section("Hot keys", hotKeys, ([, , commands]) => commands, "No key stands out.", hotKeyTable),
    section("Open transactions", transactions, transactionRank, "No transaction is open.", transactionTable),
    // A command that computes delays the others, so causes come before the commands that only waited.
    section("Slow log", slowLog, (row) => row.compute, "No command has been slow.", slowLogTable, byCommand),
  ],
};
