import { h } from "../dom.js";
import { compact, duration, micros, moment, visible } from "../format.js";
import { hotKeys, slowLog, status, transactions } from "../poll.js";
import { card, code, empty, meter, muted, nodeName, show, table } from "../widgets.js";

const ROWS_MAX = 25;

// Shows the rows with the highest `rank`, and says how many nodes and rows they cover.
function section(title, source, rank, none, render) {
  const { nodes, rows } = source.value ?? {};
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
    ">Commands": ({ row: [, , commands] }) => `≈ ${compact(commands)}`,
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

function slowLogTable(rows) {
  return table("Slow log", rows, ({ node, row: [id] }) => `${node} ${id}`, {
    Time: ({ row: [, seconds] }) => h("time", null, moment(seconds * 1000)),
    Command: ({ row: [, , , command] }) => code(command.join(" "), 160),
    Node: ({ node }) => nodeName(node),
    Client: ({ row: [, , , , address, name] }) => visible(`${address} ${name}`, 80),
    ">Duration": ({ row: [, , us] }) => micros(us),
  });
}

export default {
  title: "Activity",
  icon: "M3 12h4l3-8 4 16 3-8h4",
  sources: () => [hotKeys, transactions, slowLog],
  render: () => [
    section("Hot keys", hotKeys, ([, , commands]) => commands, "No key stands out.", hotKeyTable),
    section("Open transactions", transactions, transactionRank, "No transaction is open.", transactionTable),
    section("Slow log", slowLog, ([, seconds]) => seconds, "No command has been slow.", slowLogTable),
  ],
};
