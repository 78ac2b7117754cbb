import { h } from "../dom.js";
import { compact, duration, micros, moment, visible } from "../format.js";
import { hotKeys, slowLog, transactions } from "../poll.js";
import { card, code, empty, meter, muted, show, table } from "../widgets.js";

const ROWS_MAX = 25;

// Shows the rows with the highest `rank`. Each list covers only the node that serves the page.
function section(title, source, rank, none, render) {
  const total = source.value?.length;
  const note = `${total > ROWS_MAX ? `${ROWS_MAX} of ${total}, on` : "On"} this node only`;
  return card(title, note, show(source, (rows) => rows.length === 0 ? empty(none)
    : render([...rows].sort((a, b) => rank(b) - rank(a)).slice(0, ROWS_MAX))));
}

// What a transaction waits for follows from its state (src/node/coordinator/txn_list.c).
const WAITS = {
  locking: "Locks on its keys", queued: "Earlier transactions on its keys", batched: "The rest of its batch",
  validating: "Its groups to confirm the locks", voting: "Its groups to prepare", deciding: "The decision to be chosen",
  applying: "Its writes to be applied", finishing: "Its groups to apply the decision", prepared: "The coordinator's decision",
  decided: "The other groups to finish", open: "Its next command",
};

function hotKeyTable(rows) {
  const busiest = rows[0][2];
  return table("Hot keys", rows, ([key, database]) => `${database} ${key}`, {
    Key: ([key]) => code(key),
    ">Database": ([, database]) => database,
    ">Recent commands (estimate)": ([, , commands]) => compact(commands),
    "Relative load": ([, , commands]) => meter(commands / busiest, "Load relative to the busiest key"),
  });
}

function transactionTable(rows) {
  return table("Open transactions", rows, (row) => `${row.id} ${row.role} ${row.groups[0]}`, {
    Transaction: (row) => code(row.id),
    Role: (row) => row.role,
    State: (row) => row.state,
    "Waits for": (row) => WAITS[row.state] ?? muted("–"),
    Groups: (row) => visible(row.groups.join(", "), 40),
    Client: (row) => visible(row.client, 80),
    ">Age": (row) => duration(row["age-ms"]),
  });
}

function slowLogTable(rows) {
  return table("Slow log", rows, ([id]) => `${id}`, {
    Time: ([, seconds]) => h("time", null, moment(seconds * 1000)),
    Command: ([, , , command]) => code(command.join(" "), 160),
    Client: ([, , , , address, name]) => visible(`${address} ${name}`, 80),
    ">Duration": ([, , us]) => micros(us),
  });
}

export default {
  title: "Activity",
  icon: "M3 12h4l3-8 4 16 3-8h4",
  sources: () => [hotKeys, transactions, slowLog],
  render: () => [
    section("Hot keys", hotKeys, ([, , commands]) => commands, "No key stands out.", hotKeyTable),
    section("Open transactions", transactions, (row) => row["age-ms"], "No transaction is open.", transactionTable),
    section("Slow log", slowLog, ([, seconds]) => seconds, "No command has been slow.", slowLogTable),
  ],
};
